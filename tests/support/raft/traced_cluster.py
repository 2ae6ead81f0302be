"""The traces of three nodes, written record by record."""

from __future__ import annotations

import json

from splitbrain.checkers.raft.check import check_invariants
from splitbrain.checkers.result import Verdict

NODES = ("n1", "n2", "n3")


class Node:
    """Writes the trace of one node, in a state that a test may change at any record."""

    def __init__(self, cluster, name):
        self.cluster = cluster
        self.name = self.member = name
        self.lines = []
        self.boot = 0
        self.hashes = {0: 0}

    def start(self, index=0, entry_term=0, **fields):
        """Begin another life; by default on an empty disk."""
        self.boot, self.seq = self.boot + 1, 0
        self.state = {"term": 0, "role": "follower", "vote": None, "commit": 0, "applied": 0, "last": index}
        fields = {"clock": "test", "config": NODES, "hash": self.hashes[index], "first": 1, **fields}
        return self.record("boot", index=index, entry_term=entry_term, **fields)

    def record(self, kind, **fields):
        """Add a record; fields of the state stay as they are set."""
        self.seq += 1
        self.cluster.time_ns += 10
        self.state |= {name: value for name, value in fields.items() if name in self.state}
        head = {"node": self.member, "boot": self.boot, "seq": self.seq, **self.state, "kind": kind}
        rest = {name: value for name, value in fields.items() if name not in self.state}
        self.lines.append(json.dumps({**head, **rest, "time_ns": self.cluster.time_ns}))
        return self

    def append(self, index, entry_term, hash=None, save=True):  # noqa: A002
        self.hashes[index] = hash or 1000 * entry_term + index
        self.record("append", index=index, entry_term=entry_term, hash=self.hashes[index], last=index)
        return self.record("save", index=index, entry_term=entry_term) if save else self

    def commit(self, index, entry_term, **fields):
        return self.record("commit", index=index, entry_term=entry_term, commit=index, config=NODES, **fields)

    def apply(self, index, entry_term, hash=None, state_hash=None):  # noqa: A002
        hash = hash or self.hashes[index]  # noqa: A001
        state_hash = state_hash or 7 * index
        fields = {"index": index, "entry_term": entry_term, "hash": hash, "state_hash": state_hash}
        return self.record("apply", applied=index, **fields)


class Cluster:
    """Three nodes that have started, and the directory of their traces."""

    def __init__(self, directory):
        self.directory = directory
        self.time_ns = 0
        self.nodes = [Node(self, name).start() for name in NODES]

    def elect(self, leader, term, *voters):
        """Have a node win an election with the votes of `voters`, by default of all."""
        for node in voters or self.nodes:
            node.record("vote", term=term, vote=leader.name, candidate=leader.name, vote_term=term, role="follower")
        return leader.record("become_leader", role="leader", index=leader.state["last"])

    def replicate(self, leader, index, term):
        """Have an entry appended, saved, committed and applied everywhere."""
        for node in self.nodes:
            node.append(index, term)
        for node in [leader, *(node for node in self.nodes if node is not leader)]:
            node.commit(index, term).apply(index, term)

    def write(self):
        for node in self.nodes:
            (self.directory / node.name).mkdir(exist_ok=True)
            (self.directory / node.name / "trace.jsonl").write_text("".join(line + "\n" for line in node.lines))

    def check(self):
        for node in self.nodes:
            node.record(
                "of a later version"
            )  # what a node did after its last record is not known, and not held against it
        self.write()
        return check_invariants(self.directory, NODES)


def led_cluster(directory):
    """Return a cluster that n1 leads in term 1, with one committed entry."""
    cluster = Cluster(directory)
    cluster.elect(cluster.nodes[0], 1)
    cluster.replicate(cluster.nodes[0], 1, 1)
    return cluster


def broken(cluster):
    """The titles of the properties that do not hold, each of which must name its evidence."""
    outcome = cluster.check()
    assert outcome.verdict is (Verdict.INVALID if outcome.violations else Verdict.VALID)
    printed = f"{outcome.reason}\n{outcome.render()}"
    for violation in outcome.violations:
        assert f"{violation.property.value[0]} (Raft {violation.property.value[1]}): " in printed
        assert violation.events
        for event in violation.events:
            place, _, record = event.partition(" ")
            file, _, line = place.partition(":")
            assert (cluster.directory / file).read_text().splitlines()[int(line) - 1] == record
    return [violation.property.value[0] for violation in outcome.violations]
