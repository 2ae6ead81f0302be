"""Probe each kind of operation: before the faults to learn where it works, and afterwards to see that it still does.

A probe works on a fresh key that it prepares, so a correct system has no reason to refuse it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count

from msgspec import Struct

from splitbrain.checkers.history import Event
from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.harness.checks.coverage import describe_last_error
from splitbrain.harness.checks.liveness import DEAF_NODE_RULE, AuditProblem
from splitbrain.harness.cluster.ledger import RECOVERY
from splitbrain.harness.environments.base import Node
from splitbrain.harness.generator import Template
from splitbrain.harness.run.operations.clients import NodeClients
from splitbrain.harness.run.session import Session
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import Problem
from splitbrain.harness.workloads.auditable import Auditable, NoSuccess
from splitbrain.harness.workloads.base import HasStreamReads
from splitbrain.harness.workloads.deletion import Deleting
from splitbrain.harness.workloads.pace import find_first_value

_SURVEY_LIMIT_S = 1.0
_MAX_IDLE_PASSES = 5
"""The survey ends after this many passes without news. A node that serves only its shard needs several keys."""

_MIN_ATTEMPTS = 4
"""How often a probe is retried even if the time is over. That covers both ways to prepare it, and a new client."""


class _FreshKey(Struct, frozen=True):
    """A key, with values that it has never had."""

    number: int
    values: Iterator[int]


class _Probe(Struct):
    """See `workloads.auditable.Probe`."""

    kind: str
    key: int
    thread: int
    values: Iterator[int]
    clients: NodeClients
    choose_thread: Callable[[Template], int]
    began_s: float
    patience_s: float

    async def perform(self, operation: Template) -> Event:
        return await self.clients.perform(self.choose_thread(operation), operation)

    def new_value(self) -> int:
        return next(self.values)

    async def wait(self) -> bool:
        if self.clients.now_s() - self.began_s >= self.patience_s:
            return False
        await self.clients.back_off(self.began_s)
        return True


class Probes:
    """One series of probes at these `nodes`. Their operations are part of the history, and are checked like others."""

    def __init__(self, session: Session, workload: Auditable, clients: NodeClients, nodes: Sequence[Node]) -> None:
        self.unconfirmed: list[str] = []
        """Why kinds of operation were neither seen to work nor to fail."""
        self._session = session
        self._workload = workload
        self._clients = clients
        self._nodes = nodes
        self._stream_reads = workload.stream_reads if isinstance(workload, HasStreamReads) else ()
        self._delete_kind = workload.delete_kind if isinstance(workload, Deleting) and workload.may_delete else None
        self._keys = session.generate_unused_keys()
        self._first_index = len(session.recorder)
        self._reads_since_index = self._first_index
        self._healed_ns = session.environment.now_ns()

    # -- before the faults

    async def survey(self) -> None:
        """Let the table of successes learn which kinds every node serves. The first fault may come too soon."""
        self._session.successes.note_calm()
        deadline_s = self._clients.now_s() + _SURVEY_LIMIT_S
        idle_passes = 0
        for attempt in count():
            table = self._session.successes
            kinds = [kind for kind in self._workload.list_kinds() if kind not in table.shared_kinds]
            if not kinds or idle_passes == _MAX_IDLE_PASSES or self._clients.now_s() >= deadline_s:
                return
            known = self._count_known()
            await self._probe_at_once(dict.fromkeys(self._nodes, kinds), prepares_itself=attempt % 2 == 0)
            idle_passes = idle_passes + 1 if self._count_known() == known else 0

    def _count_known(self) -> int:
        table = self._session.successes
        return len(table.shared_kinds) + sum(len(table.list_nodes(kind)) for kind in table.kinds)

    # -- after the faults

    async def confirm(self, healed_index: int, has_exit: Callable[[], Awaitable[bool]]) -> Problem | None:
        """Return the problem if a kind of operation no longer succeeds where it must. Gives up if a node exits.

        The reads since `healed_index` count as well, since they needed no preparation.
        """
        self._reads_since_index = healed_index
        since_healed = self._session.recorder.peek(healed_index)
        self._healed_ns = min((event.time for event in since_healed), default=self._healed_ns)
        kinds = self._workload.list_kinds()
        plan: dict[Node, list[str]] = {node: [] for node in self._nodes}
        for kind in kinds:
            owing = self._list_owing(kind)
            if not self._list_required(kind):
                owing = owing[:1]
            for node in owing:
                plan[node].append(kind)
        await self._probe_at_once(plan, prepares_itself=False)

        for kind in kinds:
            if kind == self._delete_kind:
                await self._seek_first_success(kind)
            if kind not in self._session.successes.kinds:
                self.unconfirmed.append(f"{kind} has never succeeded, so its recovery is not confirmed")
                continue
            errors = await self._retry(kind, has_exit)
            if errors is None:
                return None
            if problem := self._judge(kind, errors):
                return problem
        return None

    async def _seek_first_success(self, kind: str) -> None:
        """Try a kind twice at each node, unless it has succeeded. Deletes are so rare that all may fail by chance."""
        for node in self._nodes:
            for attempt in range(2):
                if kind in self._session.successes.kinds:
                    return
                self._clients.prepare_attempt(node, attempt)
                with suppress(NoSuccess):
                    await self._probe(kind, node, self._create_key(), prepares_itself=True)

    async def find_impaired(self) -> list[Node]:
        """Return the nodes that are excused from recovering, and at which a kind fails that all others serve."""
        excused = [node for node in self._session.cluster.ledger.list_excused(RECOVERY) if node in self._nodes]
        shared = [kind for kind in self._workload.list_kinds() if kind in self._session.successes.shared_kinds]

        def find_lacking() -> dict[Node, list[str]]:
            kinds = {node: [kind for kind in shared if node not in self._list_succeeded(kind)] for node in excused}
            return {node: own for node, own in kinds.items() if own}

        # No verdict depends on these nodes, so they do not get the whole recovery timeout.
        for attempt in range(_MIN_ATTEMPTS):
            for node, kinds in find_lacking().items():
                self._clients.prepare_attempt(node, attempt)
                await self._probe_at_once({node: kinds}, prepares_itself=attempt % 2 == 1)
        return list(find_lacking())

    async def _retry(self, kind: str, has_exit: Callable[[], Awaitable[bool]]) -> dict[Node, str] | None:
        """Probe one node at a time, until the recovery timeout. Return their last errors, or None if a node exits."""
        clients = self._clients
        began_s = clients.now_s()
        errors: dict[Node, str] = {}
        for attempt in count():
            waited_s = clients.now_s() - began_s
            prepares_itself = attempt % 2 == 1
            for node in self._list_owing(kind):
                if not self._list_owing(kind):  # one node was enough
                    break
                clients.prepare_attempt(node, attempt)
                try:
                    await self._probe(kind, node, self._create_key(), prepares_itself, waited_s)
                except NoSuccess as failure:
                    if self._workload.find_kind(failure.completion) == kind:
                        errors[node] = str(failure)

            is_over = waited_s >= self._session.test.recovery_limit_s and attempt + 1 >= _MIN_ATTEMPTS
            if is_over or not self._list_owing(kind):
                break
            if await has_exit():
                return None
            await clients.back_off(began_s)
        return errors

    def _judge(self, kind: str, errors: Mapping[Node, str]) -> Problem | None:
        """Return the problem if the kind has failed for good. It is only unconfirmed if its key was never prepared."""
        owing = sorted(self._list_owing(kind), key=self._nodes.index)
        if not owing:
            return None
        failed = [node for node in owing if node in errors]
        if not failed or (failed != owing and not self._list_required(kind)):
            untried = ", ".join(node for node in owing if node not in errors)
            self.unconfirmed.append(f"{kind} was not tried at {untried}, since no key could be prepared for it")
            return None

        # Followers may only say that they do not lead, so quote the node that served last.
        witness = next(node for node in self._list_owing(kind) if node in errors)
        last_error = describe_last_error(short(errors[witness]), self._session.test.operation_timeout_s)
        message = f"{kind} no longer succeeds at {', '.join(failed)}; {last_error}"
        served_ns = self._session.cluster.served_ns
        is_deaf = all(served_ns.get(node, -1) < self._healed_ns for node in failed)
        if is_deaf:  # baselines know this failure from `run.recovery.unaudited`
            message = f"the clients of {', '.join(failed)} succeeded before the faults, but no longer do; {last_error}"
            return Problem(message, DEAF_NODE_RULE)
        if self._list_succeeded(kind):
            return AuditProblem(message, f"{kind} no longer succeeds at a node")
        if not self._has_any_update():
            message = f"it accepts no updates: {message}"
        return AuditProblem(message, f"{kind} no longer succeeds")

    def _has_any_update(self) -> bool:
        workload = self._workload
        return any(self._list_succeeded(kind) for kind in workload.list_kinds() if kind not in workload.reads)

    def _list_succeeded(self, kind: str) -> list[Node]:
        since_index = self._reads_since_index if self._is_plain_read(kind) else self._first_index
        return self._session.successes.list_nodes(kind, since_index)

    def _is_plain_read(self, kind: str) -> bool:
        """Return whether the kind reads any key without preparation. A stream has to deliver something new."""
        return kind == self._workload.read_kind and kind not in self._stream_reads

    def _list_required(self, kind: str) -> list[Node]:
        """Return the nodes at each of which the kind must succeed. There are none if any one node suffices."""
        if kind not in self._session.successes.shared_kinds:
            return []
        return [node for node in self._session.cluster.list_required() if node in self._nodes]

    def _list_owing(self, kind: str) -> list[Node]:
        """Return the nodes at which the kind still has to be probed, beginning with the likeliest to succeed."""
        succeeded = self._list_succeeded(kind)
        if required := self._list_required(kind):
            return [node for node in required if node not in succeeded]
        return [] if succeeded else self._rank_nodes(kind)

    def _rank_nodes(self, kind: str) -> list[Node]:
        """Return the nodes by how recently the kind has succeeded there."""
        ranked = dict.fromkeys([*self._session.successes.list_nodes(kind), *self._nodes])
        return [node for node in ranked if node in self._nodes]

    # -- single probes

    async def _probe_at_once(self, plan: Mapping[Node, Sequence[str]], prepares_itself: bool) -> None:
        """Probe these kinds once, at all nodes concurrently. That is fast, but a failure may be due to contention."""
        first_index = len(self._session.recorder)
        deadline_s = self._clients.now_s() + self._session.test.operation_timeout_s
        read_key = self._create_key()  # if all nodes read one key, the table learns that they are no shards

        async def probe_node(node: Node) -> None:
            key = self._create_key()
            for kind in reversed(plan[node]):  # the preparation of a later kind may do for an earlier one
                is_read = kind == self._workload.read_kind
                is_done = node in self._session.successes.list_nodes(kind, first_index)
                if is_read and self._delete_kind in plan[node]:
                    is_done = False  # that probe has read only its own key
                if is_done or self._clients.now_s() >= deadline_s:
                    continue
                try:
                    await self._probe(kind, node, read_key if is_read else key, prepares_itself)
                except NoSuccess:
                    key = self._create_key()

        await self._clients.on_all(list(plan), probe_node)

    async def _probe(self, kind: str, node: Node, key: _FreshKey, prepares_itself: bool, waited_s: float = 0) -> None:
        """Probe the kind at the node. Raises `NoSuccess`.

        The key of a shard can be prepared only by the node itself, and that of a follower only by the leader. The
        longer the retries have `waited_s`, the longer this one waits for a delivery.
        """
        clients = self._clients
        test = self._session.test
        if kind == self._delete_kind and test.consistency == EVENTUAL:
            prepares_itself = True  # a node need delete only what it has seen

        def choose_thread(operation: Template) -> int:
            own_kind = self._workload.find_kind(operation)
            stays_here = prepares_itself or own_kind == kind or own_kind in self._session.successes.shared_kinds
            return clients.find_thread(node if stays_here else self._rank_nodes(own_kind)[0])

        patience_s = max(test.operation_timeout_s, min(waited_s, test.recovery_limit_s))
        thread = clients.find_thread(node)
        probe = _Probe(kind, key.number, thread, key.values, clients, choose_thread, clients.now_s(), patience_s)
        await self._workload.run_probe(probe)

    def _create_key(self) -> _FreshKey:
        number = next(self._keys)
        return _FreshKey(number, count(find_first_value(number) + 1))
