"""Several messages in one turn of a server's loop: a node is polled once for all of them, and nothing gets lost.

A server that was paused, or waited for its disk, reads everything that its peers have sent meanwhile before it polls.
"""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.raft_impl.node import Node, NodeConfig
from splitbrain.raft_impl.storage.memory import MemoryFiles
from splitbrain.raft_impl.transfer import SnapshotTransfer
from splitbrain.raft_impl.types import (
    AppendEntries,
    AppendReply,
    Configuration,
    Entry,
    InstallSnapshot,
    RequestVote,
    Snapshot,
    State,
    VoteReply,
)

VOTERS = ("n1", "n2", "n3")
OLD = tuple(Entry(1, index, b"") for index in range(1, 21))


def open_node(files, boot=1):
    return Node(NodeConfig("n3", VOTERS, segment_bytes=400), files, random.Random(1), boot=boot)


def settle(node):
    """Carry out all that the node asks for, and return what it sends."""
    sent = []
    while (effects := node.poll()) is not None:
        sent += [message for _, message in effects.messages]
        if effects.sync:
            node.sync_target()()
            node.synced()
    return sent


def snapshot_of(entry, term):
    snapshot = Snapshot(entry.index, entry.term, Configuration(VOTERS), State())
    return SnapshotTransfer(snapshot).chunk(term, 1 << 20)


def entries_of(node):
    log = node.core.log
    return log.between(log.base_index + 1, log.last_index)


@pytest.mark.parametrize("in_one_turn", [False, True])
def test_a_snapshot_that_covers_unsaved_entries_leaves_no_gap_in_the_saved_log(in_one_turn):
    files = MemoryFiles()
    node = open_node(files)
    node.receive("n1", AppendEntries(1, 0, 0, OLD[:10], 5))
    settle(node)
    node.receive("n1", AppendEntries(1, 10, 1, OLD[10:], 5))
    if not in_one_turn:
        settle(node)
    node.receive("n1", snapshot_of(OLD[17], term=1))
    settle(node)
    node.close()
    assert open_node(files, boot=2).core.log.last_index == 20


@pytest.mark.parametrize("in_one_turn", [False, True])
def test_an_acknowledged_entry_survives_a_snapshot_that_replaced_others(in_one_turn):
    files = MemoryFiles()
    node = open_node(files)
    node.receive("n1", AppendEntries(1, 0, 0, OLD[:10], 7))
    settle(node)
    node.receive("n2", AppendEntries(2, 7, 1, (Entry(2, 8, b""), Entry(2, 9, b"")), 7))
    if not in_one_turn:
        settle(node)
    node.receive("n2", snapshot_of(Entry(2, 9, b""), term=2))
    settle(node)
    node.receive("n2", AppendEntries(2, 9, 2, (Entry(2, 10, b""),), 9))
    assert AppendReply(2, True, 10) in settle(node)
    node.close()
    assert open_node(files, boot=2).core.log.last_index == 10


def test_two_votes_in_one_turn_are_both_in_the_trace():
    """Otherwise the first candidate seems to lead without a majority."""
    records = []
    node = Node(NodeConfig("n3", VOTERS), MemoryFiles(), random.Random(1), records.append)
    node.receive("n1", RequestVote(1, 0, 0))
    node.receive("n2", RequestVote(2, 0, 0))
    assert [message for message in settle(node) if isinstance(message, VoteReply)] == [
        VoteReply(1, True),
        VoteReply(2, True),
    ]
    votes = [(record.vote_term, record.candidate) for record in records if record.kind == "vote"]
    assert votes == [(1, "n1"), (2, "n2")]


class Leaders:
    """What leaders of successive terms may send. Each log holds all that was committed before."""

    def __init__(self, number):
        self.number = number
        self.term = 1
        self.log = []
        self.committed = 0

    def message(self):
        """Let the cluster go on for a while, and return the next message to n3."""
        if self.log and self.number(0, 4) == 0:
            self.term += 1
            del self.log[self.number(self.committed, len(self.log)) :]
        self.log += [Entry(self.term, len(self.log) + 1 + more, b"") for more in range(self.number(0, 4))]
        if self.log and self.log[-1].term == self.term:
            self.committed = self.number(self.committed, len(self.log))
        if self.committed and self.number(0, 3) == 0:
            return snapshot_of(self.log[self.number(1, self.committed) - 1], self.term)
        previous = self.number(0, len(self.log))
        entries = tuple(self.log[previous : self.number(previous, len(self.log))])
        term = self.log[previous - 1].term if previous else 0
        return AppendEntries(self.term, previous, term, entries, self.committed)


@pytest.mark.slow
@settings(deadline=None, max_examples=300)
@given(st.data())
def test_the_saved_log_is_the_one_in_memory_whatever_arrives_in_one_turn(data):
    leaders, files = Leaders(lambda least, most: data.draw(st.integers(least, most))), MemoryFiles()
    node = open_node(files)
    for boot in range(2, 2 + data.draw(st.integers(1, 8))):
        for _ in range(data.draw(st.integers(1, 4))):
            message = leaders.message()
            node.receive(f"n{1 + leaders.term % 2}", message)
        settle(node)
        if data.draw(st.booleans()):
            before, term = entries_of(node), node.core.term
            files.power_loss(random.Random(boot))
            node = open_node(files, boot)
            assert node.core.term == term
            assert entries_of(node) == tuple(entry for entry in before if entry.index > node.core.log.base_index)


class Follower:
    """n3, whose host does its duties in any order, and the entries that it has acknowledged as (index, term)."""

    def __init__(self, rng):
        self.rng, self.files, self.leaders = rng, MemoryFiles(), Leaders(rng.randint)
        choices = {"segment_bytes": (60, 400), "snapshot_entries": (1, 4, 0), "apply_per_tick": (0, 1)}
        settings = {name: rng.choice(values) for name, values in choices.items()}
        self.config = NodeConfig("n3", VOTERS, large_registers=rng.randint(0, 1), **settings)
        self.logs, self.acknowledged, self.records = {}, set(), []
        self.restart()

    def restart(self):
        if self.rng.random() < 0.7:
            self.files.power_loss(self.rng)
        self.node = Node(self.config, self.files, self.rng, self.records.append)
        self.duties = []
        self.node.background = lambda target: self.duties.append([target, self.node.background_done])
        log, wanted = self.node.core.log, {(entry.index, entry.term) for entry in self.leaders.log}
        assert all(index < log.base_index or log.term_at(index) == term for index, term in self.acknowledged & wanted)

    def receive(self):
        message = self.leaders.message()
        self.logs[message.term] = list(self.leaders.log)
        self.node.receive(f"n{1 + message.term % 2}", message)

    def tick(self):
        self.node.tick()

    def poll(self):
        if (effects := self.node.poll()) is None:
            return
        for _, message in effects.messages:
            if isinstance(message, AppendReply) and message.success:
                self.acknowledged |= {(one.index, one.term) for one in self.logs[message.term][: message.index]}
        if effects.sync:
            self.duties.append([self.node.sync_target(), self.node.synced])

    def work(self):
        if duties := [steps for steps in self.duties if steps]:
            self.rng.choice(duties).pop(0)()


def torment(seed):
    n3 = Follower(random.Random(seed))
    for step in n3.rng.choices([n3.receive, n3.tick, n3.poll, n3.work, n3.restart], [12, 4, 6, 8, 1], k=80):
        step()
    n3.restart()
    entries = {(entry.index, entry.term) for log in n3.logs.values() for entry in log}
    assert {(one.index, one.entry_term) for one in n3.records if one.kind == "save"} <= entries, seed


@pytest.mark.slow
def test_what_was_acknowledged_survives_any_order_of_messages_ticks_syncs_and_crashes():
    for seed in range(1000):
        torment(seed)


def test_a_tick_between_a_snapshot_and_the_next_poll_applies_nothing_older():
    node = Node(NodeConfig("n3", VOTERS, apply_per_tick=1, snapshot_entries=1), MemoryFiles(), random.Random(1))
    node.receive("n1", AppendEntries(1, 0, 0, OLD[:10], 10))
    settle(node)
    node.receive("n1", snapshot_of(OLD[17], term=1))
    node.tick()
    assert AppendReply(1, True, 18) in settle(node)


def test_a_busy_follower_starts_again_after_a_real_leader_sent_it_entries_and_a_snapshot(make_cluster):
    cluster = make_cluster(snapshot_entries=20)
    leader = cluster.elect("n1")
    cluster.busy.add("n3")
    cluster.cut.add(("n1", "n2"))
    for value in range(19):
        cluster.request("n1", "write", value=value)
    cluster.settle()
    cluster.heal()
    leader.receive("n3", AppendReply(1, False, 2, 1, 1))
    cluster.run(8)
    assert any(isinstance(message, InstallSnapshot) for _, _, message in cluster.sent)
    cluster.busy.clear()
    cluster.run(4)
    assert cluster.ask("n1", "write", value="next").ok
    cluster.crash("n3")
    assert cluster.start("n3").core.log.last_index == leader.core.log.last_index
