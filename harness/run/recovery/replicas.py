"""Read every key through every node that serves it, since damage to one replica may show only there.

The workload's check judges the replies. This module decides only what that cannot: whether a node that may lag has
caught up in time, and whether one that has served every key still does.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, count

from splitbrain.checkers.history import Event, Key
from splitbrain.checkers.history.display import format_key, format_value, format_values
from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.harness.checks.coverage import describe_last_error
from splitbrain.harness.checks.liveness import AuditProblem
from splitbrain.harness.checks.observations import Lag
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.operations.clients import NodeClients
from splitbrain.harness.run.session import Session
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import Problem
from splitbrain.harness.workloads.auditable import Auditable, Missing, NoSuccess

_MAX_THREADS_PER_NODE = 4

_MAX_REFUSED_KEYS = 20
"""A node that has refused this many keys, and served none, counts as a follower that serves no reads."""

_LATE_ATTEMPTS = 5
"""How often a key is read after the recovery timeout. Other keys may have used up the time."""


class ReplicaReads:
    """The reads of the keys of these `events` through these `nodes`, and what they have shown."""

    def __init__(
        self,
        session: Session,
        workload: Auditable,
        clients: NodeClients,
        nodes: Sequence[Node],
        events: Sequence[Event],
    ) -> None:
        self.left_out: set[Key] = set()
        """The keys for which some node had no time."""
        self.lag: Lag | None = None
        self.problem: Problem | None = None
        self._session = session
        self._workload = workload
        self._clients = clients
        self._nodes = nodes
        self._events = events
        self._keys = sorted(workload.keys(events), key=lambda key: (type(key).__name__, key))
        self._find_missing = workload.expect_updates(events)
        self._required = [node for node in session.cluster.list_required() if node in nodes]
        self._states = defaultdict[Key, dict[Node, object]](dict)
        """The last answer of each node."""
        self._errors = defaultdict[Key, dict[Node, str]](dict)
        """The error of each node whose last read has failed."""
        self._serving: set[Node] = set()
        self._behind: set[Node] = set()
        """The nodes that still lag, but are not to blame."""
        self.limit_s = session.test.recovery_limit_s
        if session.test.consistency == EVENTUAL:
            self.limit_s = max(self.limit_s, session.system.convergence_s)

    async def read_all(self, serving: Sequence[Node]) -> None:
        """Ask each node for each key, for at most the recovery timeout. The `serving` nodes have answered already."""
        self._serving.update(serving)
        await self._clients.on_all(self._nodes, self._read_through)

    async def settle(self, requires_answers: bool, has_exit: Callable[[], Awaitable[bool]]) -> None:
        """Repeat the reads that lag and, with `requires_answers`, those that failed, until the recovery timeout."""
        began_s = self._clients.now_s()
        for key in self._keys:
            if self._find_missing is not None and not self._states[key]:
                await self._read_anywhere(key, self._nodes)  # or an earlier read that lags would be the last
            if not await self._settle_key(key, began_s, requires_answers and self.problem is None, has_exit):
                return
            if lagging := self._find_lagging(key):  # these nodes are excused, or have stopped answering
                self._behind.update(lagging)
                await self._read_anywhere(key, [node for node in self._states[key] if node not in lagging])

    def list_unconfirmed(self) -> list[str]:
        """Return what may be damage, although the rules allow it."""
        gaps = []
        if self._behind:
            gaps.append(f"{', '.join(sorted(self._behind))} had not caught up, but did not have to serve")
        if self.problem is not None:
            return gaps
        for node in sorted(self._serving):
            if keys := self._list_abandoned_keys(node):
                example = f"{self._name(keys[0])} ({short(self._errors[keys[0]][node])})"
                gaps.append(f"{node} did not read {len(keys)} of the keys that it had served before, such as {example}")
        return gaps

    def _list_abandoned_keys(self, node: Node) -> list[Key]:
        """Return the keys that the node has served, and now refuses. They are damaged, unless a shard has moved."""
        refused = [key for key in self._keys if node in self._errors[key]]
        if not refused:
            return []
        served: set[Key] = set()
        for event in self._events:
            if event.type == "ok" and self._session.test.find_node(event.process) == node:
                served.update(self._workload.find_keys(event))
        return [key for key in refused if key in served]

    def describe_difference(self) -> str | None:
        """Return which nodes have what, for the earliest key on which they differ."""
        for key in self._keys:
            states = self._states[key]
            contents = {node: self._workload.extract_content(states[node]) for node in self._nodes if node in states}
            if difference := describe_contents(contents):
                return f"The replicas differ on {self._name(key)}: {difference}."
        return None

    def list_answers(self) -> Iterator[tuple[Node, Key, object]]:
        """Yield the last answer of each node for each key."""
        for key in self._keys:
            for node, state in self._states[key].items():
                yield node, key, state

    def list_disputed_keys(self) -> list[Key]:
        """Return the keys on which the nodes that have to serve differ."""
        disputed = []
        for key in self._keys:
            states = self._states[key]
            contents = [self._workload.extract_content(states[node]) for node in self._required if node in states]
            if any(content != contents[0] for content in contents):
                disputed.append(key)
        return disputed

    async def read_again(self, keys: Sequence[Key], deadline_s: float) -> None:
        """Ask each node once more for those of the keys that it has served."""

        async def read_through(node: Node) -> None:
            thread = self._clients.find_thread(node)
            for key in keys:
                is_due = node in self._states[key] and self._clients.now_s() < deadline_s
                if is_due and not await self._read(key, thread):
                    self._clients.reconnect(thread)

        await self._clients.on_all(self._nodes, read_through)

    # -- the first pass

    async def _read_through(self, node: Node) -> None:
        clients = self._clients
        began_s = clients.now_s()
        # Faults harm the newest keys, and compaction the oldest. So a lack of time leaves out those in between.
        remaining = deque(_alternate_ends(self._keys))
        refused: list[Key] = []

        def is_silent() -> bool:
            has_timed_out = clients.now_s() - began_s >= self._session.test.operation_timeout_s
            return node not in self._serving and bool(refused) and (has_timed_out or len(refused) >= _MAX_REFUSED_KEYS)

        async def read_on(thread: int) -> None:
            has_reconnected = False
            while remaining and not is_silent() and clients.now_s() - began_s < self.limit_s:
                key = remaining.popleft()
                if await self._read(key, thread):
                    continue
                refused.append(key)
                if not has_reconnected:
                    clients.reconnect(thread)
                    has_reconnected = True
                if not is_silent():
                    await self._read(key, thread)

        await clients.on_all(clients.list_threads(node)[:_MAX_THREADS_PER_NODE], read_on)
        if not is_silent():
            self.left_out.update(remaining)

    # -- retries

    async def _settle_key(
        self, key: Key, began_s: float, requires_answers: bool, has_exit: Callable[[], Awaitable[bool]]
    ) -> bool:
        """Read the key again where that is needed. Return False if there is no point in going on to other keys."""
        clients = self._clients
        key_began_s = clients.now_s()
        unsettled: list[Node] = []
        late_attempts = 0
        late_answers: set[Node] = set()
        for attempt in count():
            previous = unsettled
            unsettled = self._list_unsettled(key, requires_answers)
            if not unsettled:
                return True
            if unsettled != previous:  # the last read of the key must come from a node that is at fault
                late_attempts = 0
                late_answers.clear()
            if late_attempts == _LATE_ATTEMPTS:
                break

            is_late = clients.now_s() - began_s >= self.limit_s
            if attempt > 0:
                if await has_exit():
                    return False
                await clients.back_off(clients.now_s() if is_late else key_began_s)
            late_attempts += is_late
            for node in unsettled:
                clients.prepare_attempt(node, attempt)
                if await self._read(key, clients.find_thread(node)) and is_late:
                    late_answers.add(node)

        if late_answers:
            self._record_lag(key, [node for node in unsettled if node in late_answers])
            return self.lag is not None and not self.lag.is_certain
        if requires_answers:
            self.problem = self._describe_unserved(key, unsettled)
        self._required = [node for node in self._required if node not in unsettled]
        return True

    def _list_unsettled(self, key: Key, requires_answers: bool) -> list[Node]:
        lagging = self._find_lagging(key)
        failing = self._errors[key] if requires_answers else {}
        return [node for node in self._required if node in lagging or node in failing]

    def _find_lagging(self, key: Key) -> dict[Node, Missing]:
        if self._find_missing is None:
            return {}
        missing = {node: self._find_missing(key, state) for node, state in self._states[key].items()}
        return {node: update for node, update in missing.items() if update is not None}

    def _record_lag(self, key: Key, nodes: Sequence[Node]) -> None:
        lagging = self._find_lagging(key)
        missing = lagging[nodes[0]]
        # Whichever update is the last, replicas that still disagree have not converged.
        is_certain = missing.is_certain or len(lagging) < len(self._states[key])
        if self.lag is None or is_certain:
            alike = ", ".join(node for node in nodes if lagging[node] == missing)
            message = f"acknowledged data is missing: at {alike}, {self._name(key)} still lacks {missing.description}"
            self.lag = Lag(short(message, 300), is_certain, self._workload.checks_last_read)

    def _describe_unserved(self, key: Key, nodes: Sequence[Node]) -> Problem:
        last_error = describe_last_error(short(self._errors[key][nodes[0]]), self._session.test.operation_timeout_s)
        message = f"{', '.join(nodes)} cannot read {self._name(key)}, although all nodes read any key before"
        return AuditProblem(f"{message}; {last_error}", "a node no longer serves a key")

    # -- single reads

    async def _read_anywhere(self, key: Key, nodes: Sequence[Node]) -> None:
        for node in nodes:
            if node in self._serving and await self._read(key, self._clients.find_thread(node)):
                return

    async def _read(self, key: Key, thread: int) -> bool:
        """Note what the thread's node says about the key. Return whether it has answered."""
        node = self._session.test.find_node(thread)
        states = self._states[key]
        perform = partial(self._clients.perform, thread)
        try:
            states[node] = await self._workload.read_state(key, perform, states.get(node))
        except NoSuccess as failure:
            self._errors[key][node] = str(failure)
            return False
        self._errors[key].pop(node, None)
        self._serving.add(node)
        return True

    def _name(self, key: Key) -> str:
        return f"the {self._workload.unit}" if key is None else f"key {format_key(key)}"


def _alternate_ends(keys: Sequence[Key]) -> list[Key]:
    """Return the last key, the first, the last but one, the second, and so on."""
    pairs = zip(reversed(keys), keys, strict=True)
    return list(chain.from_iterable(pairs))[: len(keys)]


def describe_contents(contents: Mapping[Node, object]) -> str | None:
    """Return which nodes have what, unless all have the same. Of lists, only the elements that differ are named."""
    values = list(contents.values())
    if all(value == values[0] for value in values):
        return None
    disputed = _list_disputed(values)
    nodes_by_text = defaultdict[str, list[Node]](list)
    for node, content in contents.items():
        nodes_by_text[_describe_content(content, disputed)].append(node)
    return "; ".join(
        f"{', '.join(nodes)} {'has' if len(nodes) == 1 else 'have'} {text}" for text, nodes in nodes_by_text.items()
    )


def _list_disputed(values: Sequence[object]) -> list[object]:
    """Return the elements that only some of these lists have. There are none unless all values are lists."""
    lists = [value for value in values if isinstance(value, list)]
    if len(lists) < len(values):
        return []
    elements = {repr(element): element for element in chain.from_iterable(lists)}
    common = set(elements).intersection(*(map(repr, own) for own in lists))
    return [element for text, element in elements.items() if text not in common]


def _describe_content(content: object, disputed: Sequence[object]) -> str:
    if not disputed or not isinstance(content, list) or not content:
        return format_value(content)
    lacking = [element for element in disputed if element not in content]
    size = "1 element" if len(content) == 1 else f"{len(content)} elements"
    return f"{size}, without {format_values(lacking)}" if lacking else f"{size}, including {format_values(disputed)}"
