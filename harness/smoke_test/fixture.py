"""What the steps of a trial share: a cluster, clients whose errors are told with their place, and how a step ends."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from splitbrain.checkers.history import Event
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.systems.base import System, place_of
from splitbrain.harness.systems.client import Client, Definite, Indefinite, Versioned
from splitbrain.harness.systems.cluster import Cluster
from splitbrain.harness.test import Test

CALL_S = 3.0
"""How long a call may take here. A run allows less, which a step of its own tells."""

_FIRST_KEY = 1_000_000
"""The keys before it are left to the clients that compete."""


class Change(Exception):  # noqa: N818 - a finding
    """Something is wrong: the message says what, and what would be right."""


class Untried(Exception):  # noqa: N818 - a finding
    """The step could not be made, so nobody knows."""


class Absent(Exception):  # noqa: N818 - a finding
    """The adapter does not have what the step is about, and need not."""


class Bench:
    """A cluster with a client for each node. `compete` has several clients work at once, and returns what they saw."""

    def __init__(
        self, test: Test, environment: Environment, system: System, compete: Callable[[], Awaitable[Sequence[Event]]]
    ) -> None:
        self.test = test
        self.environment = environment
        self.system = system
        self.cluster = Cluster(environment, system)
        self.compete = compete
        self.served_ns = 0
        """When the cluster began to serve."""
        self.versions: list[object] = []
        """Those that updates of one key returned, in their order."""
        self.last_written: tuple[int, object] | None = None
        self.examples: dict[str, Event] = {}
        """An invocation of each kind that the workload has made."""
        self._clients: dict[Node, Client] = {}
        origin = environment.origin
        self._key = _FIRST_KEY + (origin.wall_ns // 1_000_000 if environment.is_formed and origin else 0)
        self.began_s = origin.wall_ns / 1e9 if origin else 0.0
        """When the trial began, as files have it."""

    def new_key(self) -> int:
        """Return a key that nobody has used."""
        self._key += 1
        return self._key

    async def call(self, node: Node, method: str, *arguments: object) -> object:
        """Return what the node's client returns. Raises `Change` if it raises."""
        try:
            return await self.attempt(node, method, *arguments)
        except (Definite, Indefinite, UsageError) as error:
            raise Change(f"`{method}` {self.told(error)}") from error

    async def attempt(self, node: Node, method: str, *arguments: object) -> object:
        """Return what the node's client returns, or raise what it raises."""
        return await (await self.client(node)).call(method, *arguments)

    async def client(self, node: Node) -> Client:
        if node not in self._clients:
            self._clients[node] = self.system.open_client(self.environment, node, CALL_S)
            await self._clients[node].open()
        return self._clients[node]

    def close(self) -> None:
        for client in self._clients.values():
            client.close()
        self._clients.clear()

    def told(self, error: Exception, limit_s: float = CALL_S) -> str:
        """Return how a call failed, with the line of the user's code."""
        if isinstance(error, UsageError):
            return f"failed: {error}"
        if error.__cause__ is not None and str(error).startswith("returned"):
            return f"{error}: return values as they were written"
        if str(error) == "timed out":
            return f"did not return within {limit_s:g} s: give its connections timeouts"
        return f"raised {error}{self.place(error)}"

    def place(self, error: BaseException) -> str:
        """Return the line of the user's code where a call failed, in parentheses."""
        return place_of(error.__cause__ or error, type(self.system))


def bare(answer: object) -> object:
    """Return the value of an answer that may have a version."""
    return answer.value if isinstance(answer, Versioned) else answer


def shown(value: object) -> str:
    return short(repr(value), 60)
