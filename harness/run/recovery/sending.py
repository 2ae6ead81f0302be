"""Carry out one try of a duty at one node, with the workload's probes. This module never repeats a try."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from splitbrain.checkers.history import NEMESIS, Event, Key
from splitbrain.checkers.models.properties import FINAL_READ
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.cluster.ledger import list_wrong_clocks
from splitbrain.harness.environments.base import Node
from splitbrain.harness.generator import Template
from splitbrain.harness.run.recovery.duties import Action, Answer, Duty
from splitbrain.harness.run.recovery.subject import Subject
from splitbrain.harness.workloads.auditable import Missing, NoSuccess


class Sender:
    """The tries of one audit, and what they have shown about each key."""

    def __init__(self, subject: Subject) -> None:
        self.subject = subject
        self.changed: dict[Key, None] = {}
        """The keys that an update may have changed since the last look at them."""
        self.servers = defaultdict[tuple[str, Key], list[Node]](list)
        """The nodes that have served a kind on a key, the latest last."""
        self._workload = subject.audited
        self._first_index = len(subject.recorder)
        self._states = defaultdict[Key, dict[Node, object]](dict)
        """What each node has last shown of each key, the latest last."""
        self._events = defaultdict[Key, list[Event]](list)
        self._faults: list[Event] = []
        self._event_count: int | None = None

    async def send(self, duty: Duty, key: Key, thread: int, preparers: Sequence[Node], pause_s: float) -> Answer:
        """Return the answer of the thread's node. If it refuses to prepare the key, the `preparers` are asked to.

        The probe pauses after each of its updates, since a key may accept only so many in a second.
        """
        probe = _Probe(self, duty, key, thread, preparers, pause_s)
        asked = probe.node, key, probe.began_s
        try:
            content, missing = await self._carry_out(duty, probe)
        except NoSuccess as failure:
            # After a mismatch the node has made its comparison, and the check of the history judges the result.
            if failure.completion.error != "mismatch":
                waited_s = self.subject.clients.now_s() - probe.began_s - probe.paused_s
                is_slow = waited_s >= self.subject.test.operation_timeout_s / 2
                return Answer(*asked, str(failure), probe.last_kind, is_timeout=is_slow)
            content = missing = None
        return Answer(*asked, content=content, missing=missing)

    async def _carry_out(self, duty: Duty, probe: _Probe) -> tuple[object, Missing | None]:
        workload = self._workload
        key = probe.key
        states = self._states[key]
        if duty.group is not None:
            await probe.perform(duty.group.build(probe.new_value))
        elif duty.action is Action.FINAL_READ:
            await probe.perform(Template(FINAL_READ, key))
        elif duty.action is Action.UPDATE:
            known = () if key in self.changed else states.values()
            await workload.probe_key(probe, next(reversed([*known]), None))
        else:
            state = await workload.look(probe, states.get(probe.node))
            states.pop(probe.node, None)
            states[probe.node] = state
            if duty.action is Action.LOOK:
                self.changed.pop(key, None)
                return workload.extract_content(state), self._find_missing(key, state)
        return None, None

    def _find_missing(self, key: Key, state: object) -> Missing | None:
        """Return the update that a lagging read lacks. Reads that have never shown anything are not expected to."""
        subject = self.subject
        workload = self._workload
        if not workload.reads_may_lag or workload.look_kind not in subject.successes.kinds:
            return None
        events = self._list_key_events(key)
        find_missing = workload.expect_updates(events)
        missing = None if find_missing is None else find_missing(key, state)
        if missing is None and not list_wrong_clocks(subject.cluster.ledger.excuses):
            own = [event for event in events if event.index >= self._first_index]
            if workload.expect_last_updates(own).get(key, state) != state:
                missing = Missing("its last update", is_certain=False)
        is_allowed = missing is not None and not missing.is_certain and subject.cluster.system.last_write_wins is False
        return None if is_allowed else missing

    def _list_key_events(self, key: Key) -> list[Event]:
        recorder = self.subject.recorder
        count = self._event_count
        new_events = self.subject.keys.list_events() if count is None else recorder.peek(count)
        for event in new_events:
            if event.process == NEMESIS:
                self._faults.append(event)
                continue
            for own in dict.fromkeys(self._workload.find_keys(event)):
                self._events[own].append(event)
        self._event_count = len(recorder)
        return self._events[key]

    def list_events(self, key: Key) -> list[Event]:
        """Return the events of the key, and then those of the faults."""
        return [*self._list_key_events(key), *self._faults]

    def new_value(self, size: int | None) -> int:
        """Return a value that no update has had: a small one, or else one of that size."""
        values = self.subject.keys.probe_values
        if size is None:
            return next(filter(self._workload.is_small, values))
        return next(value for value in values if self._workload.has_size(value, size))


class _Probe:
    """One try, as `workloads.auditable.Probe` describes it."""

    def __init__(
        self, sender: Sender, duty: Duty, key: Key, thread: int, preparers: Sequence[Node], pause_s: float
    ) -> None:
        subject = sender.subject
        self.kind = self.last_kind = duty.kind
        self.key = key
        self.thread = thread
        self.thread_count = subject.test.concurrency
        self.node = subject.test.find_node(thread)
        self.began_s = subject.clients.now_s()
        self.paused_s = 0.0
        self._sender = sender
        self._subject = subject
        self._size = duty.size
        self._preparers = preparers
        self._pause_s = pause_s
        self._has_just_updated = False

    async def perform(self, operation: Template) -> Event:
        if self._has_just_updated and self._pause_s:
            await self._subject.cluster.environment.sleep(self._pause_s)
            self.paused_s += self._pause_s
        self.last_kind = self._subject.audited.find_kind(operation)
        if self.last_kind == self.kind:
            return await self._perform_at(self.node, operation)

        # The operation only prepares the key, and the node that serves the probe's kind need not serve this kind.
        servers = self._sender.servers[self.last_kind, self.key]
        first = self.node if self.node in servers or not servers else servers[-1]
        refusals = []
        for node in dict.fromkeys([first, self.node, *self._preparers]):
            try:
                return await self._perform_at(node, operation)
            except NoSuccess as failure:
                if failure.completion.type != "fail" or is_answer(failure.completion):
                    raise
                refusals.append(failure)
        raise refusals[0]

    async def _perform_at(self, node: Node, operation: Template) -> Event:
        workload = self._subject.audited
        clients = self._subject.clients
        thread = self.thread if node == self.node else clients.find_thread(node)
        try:
            completion = await clients.perform(thread, operation)
        except NoSuccess as failure:
            if failure.completion.type != "fail" or is_answer(failure.completion):
                self._note_change(failure.completion, operation)
            raise
        self._note_change(completion, operation)
        servers = self._sender.servers[workload.find_kind(operation), self.key]
        servers[:] = [*(other for other in servers if other != node), node]
        return completion

    def _note_change(self, completion: Event, operation: Template) -> None:
        workload = self._subject.audited
        self._has_just_updated = workload.is_update(completion)
        if self._has_just_updated:
            self._sender.changed.update(dict.fromkeys(workload.find_keys(operation)))

    def new_value(self) -> int:
        return self._sender.new_value(self._size)

    def list_events(self) -> Sequence[Event]:
        return self._sender.list_events(self.key)

    async def wait(self) -> bool:
        clients = self._subject.clients
        await clients.back_off(self.began_s)
        return clients.now_s() - self.began_s < self._subject.test.operation_timeout_s
