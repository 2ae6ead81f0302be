"""The cluster and clients that the smoke test's steps share."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from splitbrain.checkers.history import Event
from splitbrain.harness.clients.base import Client, Definite, Indefinite, Versioned
from splitbrain.harness.clients.padding import PaddedClient
from splitbrain.harness.clients.wrapper import UnrecordableResult
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.run.operations.data import create_workload, get_padding
from splitbrain.harness.run.operations.quota import KeyQuota
from splitbrain.harness.smoke_test.adapter import DiagnosedClient, get_cause
from splitbrain.harness.smoke_test.competition import Competition
from splitbrain.harness.smoke_test.errors import NotApplicable, StepFailed
from splitbrain.harness.workloads.auditable import Auditable

_CALL_MARGIN_S = 2.0
"""How much longer than in a run a call may take, so that the `write` step can say how slow it is."""

_POLL_S = 0.05

_FIRST_KEY = 1_000_000
"""Lower keys are reserved for the `compete` step."""


class Fixture:
    """A cluster with one client per node, and the state that steps pass on to later steps.

    `competition` runs the workload briefly. It shares the `quota` of keys with the other steps.
    """

    def __init__(
        self,
        test: Test,
        cluster: Cluster,
        competition: Competition,
        began_s: float,
        quota: KeyQuota | None = None,
    ) -> None:
        self.test = test
        self.cluster = cluster
        self.system = cluster.system
        self.environment = environment = cluster.environment
        self.competition = competition
        self.call_timeout_s = test.operation_timeout_s + _CALL_MARGIN_S
        self.workload = create_workload(test, self.system)
        self.padding = get_padding(self.workload)
        self.may_lag = isinstance(self.workload, Auditable) and self.workload.reads_may_lag
        """Whether the workload allows stale reads."""
        self.deletes: set[str] = set()
        """The client's methods that a run would call to delete."""
        self.ready_ns = 0
        """When the cluster began to serve."""
        self.versions: list[object] = []
        """The versions returned by successive updates of one key."""
        self.last_written: tuple[int, object] | None = None
        self.examples: dict[str, Event] = {}
        """One invocation of each operation type that the workload performed."""
        self._clients: dict[Node, Client] = {}
        origin = environment.origin
        self._key = _FIRST_KEY + (origin.wall_ns // 1_000_000 if environment.may_have_old_data and origin else 0)
        self._quota = quota
        self._shared_key = None if quota is None else self._take_key()  # now, or `compete` would take it
        self.began_s = began_s
        """The wall-clock time at which the smoke test began, for comparison with file modification times."""

    async def mark_files(self) -> None:
        """Have the step `data` consider only the files that the nodes change from now on."""
        if (search := self.environment.stray_data) is not None and not self.environment.is_formed:
            await self.environment.on_all(self.environment.nodes, search.mark)

    def new_key(self) -> int:
        """Return an unused key. Raises `NotApplicable`."""
        return _require_key(self._take_key())

    def scratch_key(self) -> int:
        """Return a key whose value no later step needs. Under a quota, it never changes. Raises `NotApplicable`."""
        return self.new_key() if self._quota is None else _require_key(self._shared_key)

    def _take_key(self) -> int | None:
        self._key += 1
        return self._key if self._quota is None or self._quota.set_aside(self._key) else None

    async def call(self, node: Node, method: str, *arguments: object) -> object:
        """Call a method of the node's client and return the result. Converts its errors to `StepFailed`."""
        try:
            return await self.call_unchecked(node, method, *arguments)
        except (Definite, Indefinite, UsageError) as error:
            raise StepFailed(f"`{method}` {self.describe_error(error)}") from error

    async def read_until(self, node: Node, method: str, key: int, is_expected: Callable[[object], bool]) -> object:
        """Return the answer to a read. If that may be stale, repeat it for as long as a run would."""
        limit_s = max(self.test.recovery_limit_s, self.system.convergence_s) if self.may_lag else 0
        deadline_ns = self.environment.now_ns() + int(limit_s * 1e9)
        while True:
            answer = await self.call(node, method, key)
            if is_expected(without_version(answer)) or self.environment.now_ns() >= deadline_ns:
                return answer
            await self.environment.sleep(_POLL_S)

    async def read_register(self, node: Node, key: int, expected: object) -> object:
        """Return the answer of `read`, once the node has had the time to get the expected value."""
        # Waiting does not help a value of the wrong type.
        return await self.read_until(node, "read", key, lambda value: value == expected or not _could_be_stale(value))

    async def read_value(self, node: Node, key: int, expected: object) -> object:
        """Like `read_register`, but without the version."""
        return without_version(await self.read_register(node, key, expected))

    async def call_unchecked(self, node: Node, method: str, *arguments: object) -> object:
        """Call a method of the node's client, and let its errors propagate."""
        return await (await self.client(node)).call(method, *arguments)

    async def client(self, node: Node) -> Client:
        """Return the node's client, opening it on first use."""
        if node not in self._clients:
            self._clients[node] = self.create_client(node, self.call_timeout_s)
            await self._clients[node].open()
        return self._clients[node]

    def create_client(self, node: Node, timeout_s: float) -> Client:
        """Return a new, unopened client, whose errors `describe_error` can explain."""
        client = self.environment.create_client(partial(DiagnosedClient, self.system), node, timeout_s)
        return client if self.padding is None else PaddedClient(client, self.padding)

    def close(self) -> None:
        """Close all open clients."""
        for client in self._clients.values():
            client.close()
        self._clients.clear()

    def describe_error(self, error: Exception, limit_s: float | None = None) -> str:
        """Describe how a call failed, to follow the method's name in a message, with the line in the user's code."""
        if isinstance(error, UsageError):
            return f"failed: {error}"
        if isinstance(error, UnrecordableResult):
            return f"{error}; return values exactly as they were written"
        if get_cause(error).is_timeout:
            hint = f"set timeouts on its connections, or raise {describe_setting('operation_timeout')}"
            return f"did not return within {limit_s or self.call_timeout_s:g} s; {hint}"
        return f"raised {error}{get_cause(error).location}"


def _require_key(key: int | None) -> int:
    if key is None:
        raise NotApplicable("`max_keys` leaves no key for this step")
    return key


def _could_be_stale(value: object) -> bool:
    return value is None or type(value) is int


def without_version(answer: object) -> object:
    """Return the value of an answer that may have a version."""
    return answer.value if isinstance(answer, Versioned) else answer
