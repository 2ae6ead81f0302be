"""Hypothesis against the log, the storage and whole clusters: it chooses every step, and shrinks what fails."""

import random

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from splitbrain.raft_impl.log import Log
from splitbrain.raft_impl.storage.memory import MemoryFiles
from splitbrain.raft_impl.storage.wal import Wal
from splitbrain.raft_impl.types import Configuration, Entry, HardState, Snapshot, State


def entries_from(first, term, data):
    return [Entry(term, index, one) for index, one in enumerate(data, first)]


class LogMachine(RuleBasedStateMachine):
    """The log against a dictionary."""

    def __init__(self):
        super().__init__()
        self.log, self.model, self.base, self.term = Log(), {}, 0, 1

    @rule(data=st.lists(st.binary(max_size=3), max_size=4))
    def append(self, data):
        new = entries_from(self.log.last_index + 1, self.term, data)
        self.log.append(new)
        self.model |= {entry.index: entry for entry in new}

    @rule(back=st.integers(0, 3))
    def truncate(self, back):
        first = self.log.last_index - back
        if first > self.base:
            self.log.truncate_from(first)
            self.model = {index: entry for index, entry in self.model.items() if index < first}
            self.term += 1

    @rule(share=st.floats(0, 1))
    def compact(self, share):
        index = self.base + int(share * (self.log.last_index - self.base))
        self.log.compact(index)
        self.base = index

    @rule(ahead=st.integers(1, 5))
    def restore(self, ahead):
        self.base = self.log.last_index + ahead
        self.term += 1
        assert self.log.restore(self.base, self.term)
        self.model[self.base] = Entry(self.term, self.base, b"")

    @rule()
    def take(self):
        taken = self.log.take_unsaved()
        assert list(taken) == [self.model[entry.index] for entry in taken]
        assert not self.log.has_unsaved

    @invariant()
    def agrees(self):
        held = [self.model[index] for index in sorted(self.model) if index > self.base]
        assert list(self.log.between(self.base + 1, self.log.last_index)) == held
        assert self.log.base_index == self.base <= self.log.persisted <= self.log.last_index
        assert self.log.term_at(self.base - 1) is self.log.term_at(self.log.last_index + 1) is None


class WalMachine(RuleBasedStateMachine):
    """Storage against every state that it was ever asked to save; a crash may lead back to any since the last sync."""

    @initialize(segment_bytes=st.integers(60, 600))
    def open(self, segment_bytes):
        self.files, self.segment_bytes = MemoryFiles(), segment_bytes
        self.term, self.entries, self.snapshot = 0, [], 0
        self.reopen()

    def reopen(self):
        self.wal = Wal(self.files, "n1", self.segment_bytes)
        self.states = [(self.term, list(self.entries))]

    @rule(data=st.lists(st.binary(max_size=90), max_size=4), back=st.integers(0, 3), is_newer=st.booleans())
    def append(self, data, back, is_newer):
        self.term += is_newer
        first = max(self.snapshot + 1, len(self.entries) + 1 - (back if data else 0))
        new = entries_from(first, self.term, data)
        self.entries = self.entries[: first - 1] + new
        self.wal.append(HardState(self.term) if is_newer or not new else None, new)
        self.states.append((self.term, list(self.entries)))

    @rule()
    def sync(self):
        self.wal.sync_target()()
        self.states = self.states[-1:]

    @precondition(lambda self: len(self.entries) > self.snapshot)
    @rule(share=st.floats(0, 1, exclude_min=True))
    def compact(self, share):
        index = self.snapshot + max(1, int(share * (len(self.entries) - self.snapshot)))
        term = self.entries[index - 1].term
        self.wal.sync_target(Snapshot(index, term, Configuration(("n1",)), State()))()
        self.wal.trim(index)
        self.snapshot, self.states = index, self.states[-1:]

    @rule(seed=st.integers(0, 2**32), power=st.booleans())
    def crash(self, seed, power):
        if power:
            self.files.power_loss(random.Random(seed))
        recovered = Wal(self.files, "n1", self.segment_bytes).recovered
        held = (recovered.hard_state.term, recovered.entries)
        possible = [(term, entries[self.snapshot :]) for term, entries in self.states]
        assert recovered.base_index == self.snapshot
        assert held in (possible if power else possible[-1:])
        self.term, self.entries = self.states[possible.index(held) if power else -1]
        self.reopen()


def make_cluster_machine(cluster_type):
    """Return a machine whose steps are those of a network, of disks and of operators. The trace is checked."""

    class ClusterMachine(RuleBasedStateMachine):
        names = st.sampled_from(["n1", "n2", "n3", "n4"])

        def __init__(self):
            super().__init__()
            self.cluster = cluster_type(3, snapshot_entries=4, chunk_bytes=60)
            self.cluster.join("n4")
            self.cluster.elect("n1")
            self.cluster.hold_syncs = True

        @rule(position=st.integers(0, 5), keep=st.booleans(), count=st.integers(1, 20))
        def deliver(self, position, keep, count):
            for _ in range(count):
                if self.cluster.network:
                    self.cluster.deliver(min(position, len(self.cluster.network) - 1), keep=keep and count == 1)

        @rule(position=st.integers(0, 5))
        def lose(self, position):
            del self.cluster.network[position : position + 1]

        @rule(name=names, ticks=st.integers(1, 25))
        def tick(self, name, ticks):
            self.cluster.tick(*[name] * ticks)

        @rule(name=names)
        def sync(self, name):
            if name in self.cluster.unsynced:
                self.cluster.sync(name)

        @rule(name=names)
        def write(self, name):
            if name in self.cluster.nodes:
                self.cluster.request(name, "write", "x", value=1)

        @rule(name=names, members=st.sets(names, min_size=1))
        def change(self, name, members):
            if name in self.cluster.nodes:
                self.cluster.request(name, "change_membership", None, value=dict.fromkeys(members, ""))

        @rule(name=names, power=st.booleans())
        def restart(self, name, power):
            self.cluster.crash(name, power)
            self.cluster.start(name)

    return ClusterMachine


LogMachine.TestCase.settings = settings(deadline=None, max_examples=60, stateful_step_count=30)
WalMachine.TestCase.settings = settings(deadline=None, max_examples=60, stateful_step_count=30)
TestLog = LogMachine.TestCase
TestWal = WalMachine.TestCase


@pytest.mark.slow
def test_figure_3_holds_whatever_hypothesis_does_to_a_cluster(make_cluster):
    machine = make_cluster_machine(make_cluster)
    case = machine.TestCase()
    case.settings = settings(deadline=None, max_examples=60, stateful_step_count=60)
    case.runTest()
