"""Read every key through every node that serves it, since damage to one replica may show only there.

The workload's check judges the replies. This module decides only what that cannot: whether a node that may lag has
caught up in time, and whether one that has served every key still does.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, count

from splitbrain.checkers.history import Key
from splitbrain.checkers.history.display import format_key, format_value, format_values
from splitbrain.harness.checks.coverage import describe_last_error
from splitbrain.harness.checks.findings import FailedAudit, Findings, Lag, report_unconfirmed
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.recovery.attempts import Attempt
from splitbrain.harness.run.recovery.clock import Timer
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.safety.escape import short
from splitbrain.harness.workloads.auditable import Missing, NoSuccess

_MAX_THREADS_PER_NODE = 4

_MAX_REFUSED_KEYS = 20
"""A node that has refused this many keys, and served none, counts as a follower that serves no reads."""

_LATE_TRIES = 5
"""How often a key is read after the recovery timeout. Other keys may have used up the time."""


class ReplicaReads:
    """The reads of the keys in the subject's scope through each node, and the answers that they have had."""

    def __init__(self, subject: Subject, attempt: Attempt) -> None:
        workload = subject.audited
        self._subject = subject
        self._attempt = attempt
        self._workload = workload
        self._clients = subject.clients
        self._nodes = attempt.present_nodes
        self._events = subject.keys.list_events()
        self._keys = sorted(workload.keys(self._events), key=lambda key: (type(key).__name__, key))
        self._find_missing = workload.expect_updates(self._events)
        self._required = [node for node in subject.cluster.list_required() if node in self._nodes]
        self._states = defaultdict[Key, dict[Node, object]](dict)
        """The last answer of each node."""
        self._errors = defaultdict[Key, dict[Node, str]](dict)
        """The error of each node whose last read has failed."""
        self._serving: set[Node] = set()
        self._behind: set[Node] = set()
        """The nodes that still lag, but are not to blame."""
        self._left_out: set[Key] = set()
        self._lag: Lag | None = None
        self._failure: FailedAudit | None = None

    async def read_through_every_node(self, has_failed: bool) -> Findings:
        """Read every key through every node, unless that would change the key.

        Reads that lag are repeated. So are reads that fail, if every node has served any key before, and no earlier
        stage `has_failed`.
        """
        subject = self._subject
        read_kind = self._workload.read_kind
        if read_kind is not None:
            self._serving.update(subject.successes.list_nodes(read_kind, self._attempt.first_index))
            await self._clients.on_all(self._nodes, self._read_through)
            await self._settle(requires_answers=subject.successes.is_replicated and not has_failed)
        findings = Findings(
            failures=() if self._failure is None else (self._failure,),
            lag=self._lag,
            left_out=frozenset(self._left_out),
            end_ns=subject.now_ns(),
        )
        return findings + self._report_unconfirmed()

    async def _settle(self, requires_answers: bool) -> None:
        """Repeat the reads that lag and, with `requires_answers`, the reads that failed, until the recovery timeout."""
        timer = self._attempt.clock.start_replica_timer()
        for key in self._keys:
            if self._find_missing is not None and not self._states[key]:
                await self._read_anywhere(key, self._nodes)  # or an earlier read that lags would be the last
            if not await self._settle_key(key, timer, requires_answers and self._failure is None):
                return
            if lagging := self._find_lagging(key):  # these nodes are excused, or have stopped answering
                self._behind.update(lagging)
                await self._read_anywhere(key, [node for node in self._states[key] if node not in lagging])

    def _report_unconfirmed(self) -> Findings:
        """Report what may be damage, although the rules allow it."""
        findings = Findings()
        if behind := ", ".join(sorted(self._behind)):
            findings += report_unconfirmed(f"{behind} had not caught up, but did not have to serve")
        if self._failure is not None:
            return findings
        for node in sorted(self._serving):
            if keys := self._list_abandoned_keys(node):
                problem = f"{node} did not read {len(keys)} of the keys that it had served before"
                example = f"{self._name(keys[0])} ({short(self._errors[keys[0]][node])})"
                findings += report_unconfirmed(f"{problem}, such as {example}")
        return findings

    def _list_abandoned_keys(self, node: Node) -> list[Key]:
        """Return the keys that the node has served, and now refuses. They are damaged, unless a shard has moved."""
        refused = [key for key in self._keys if node in self._errors[key]]
        if not refused:
            return []
        served: set[Key] = set()
        for event in self._events:
            if event.type == "ok" and self._subject.test.find_node(event.process) == node:
                served.update(self._workload.find_keys(event))
        return [key for key in refused if key in served]

    def compare(self) -> Findings:
        """Report which nodes have what, for the earliest key on which they differ."""
        for key in self._keys:
            states = self._states[key]
            contents = {node: self._workload.extract_content(states[node]) for node in self._nodes if node in states}
            if difference := describe_contents(contents):
                return Findings(replica_difference=f"The replicas differ on {self._name(key)}: {difference}.")
        return Findings()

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
        timer = self._attempt.clock.start_replica_timer()
        # Faults harm the newest keys, and compaction the oldest. So a lack of time leaves out those in between.
        remaining = deque(_alternate_ends(self._keys))
        refused: list[Key] = []

        def is_silent() -> bool:
            has_timed_out = timer.elapsed_s >= self._subject.test.operation_timeout_s
            return node not in self._serving and bool(refused) and (has_timed_out or len(refused) >= _MAX_REFUSED_KEYS)

        async def read_on(thread: int) -> None:
            has_reconnected = False
            while remaining and not is_silent() and not timer.has_expired:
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
            self._left_out.update(remaining)

    # -- retries

    async def _settle_key(self, key: Key, timer: Timer, requires_answers: bool) -> bool:
        """Read the key again where that is needed. Return False if there is no point in going on to other keys."""
        clients = self._clients
        key_began_s = clients.now_s()
        unsettled: list[Node] = []
        late_tries = 0
        late_answers: set[Node] = set()
        for number in count():
            previous = unsettled
            unsettled = self._list_unsettled(key, requires_answers)
            if not unsettled:
                return True
            if unsettled != previous:  # the last read of the key must come from a node that is at fault
                late_tries = 0
                late_answers.clear()
            if late_tries == _LATE_TRIES:
                break

            is_late = timer.has_expired
            if number > 0:
                if await self._attempt.is_interrupted():
                    return False
                await clients.back_off(clients.now_s() if is_late else key_began_s)
            late_tries += is_late
            for node in unsettled:
                clients.prepare_try(node, number)
                if await self._read(key, clients.find_thread(node)) and is_late:
                    late_answers.add(node)

        if late_answers:
            self._record_lag(key, [node for node in unsettled if node in late_answers])
            return self._lag is not None and not self._lag.is_certain
        if requires_answers:
            self._failure = self._describe_unserved(key, unsettled)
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
        if self._lag is None or is_certain:
            alike = ", ".join(node for node in nodes if lagging[node] == missing)
            message = f"acknowledged data is missing: at {alike}, {self._name(key)} still lacks {missing.description}"
            self._lag = Lag(short(message, 300), is_certain, self._workload.checks_last_read)

    def _describe_unserved(self, key: Key, nodes: Sequence[Node]) -> FailedAudit:
        last_error = describe_last_error(short(self._errors[key][nodes[0]]), self._subject.test.operation_timeout_s)
        message = f"{', '.join(nodes)} cannot read {self._name(key)}, although all nodes read any key before"
        return FailedAudit(f"{message}; {last_error}", "a node no longer serves a key")

    # -- single reads

    async def _read_anywhere(self, key: Key, nodes: Sequence[Node]) -> None:
        for node in nodes:
            if node in self._serving and await self._read(key, self._clients.find_thread(node)):
                return

    async def _read(self, key: Key, thread: int) -> bool:
        """Note what the thread's node says about the key. Return whether it has answered."""
        node = self._subject.test.find_node(thread)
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
