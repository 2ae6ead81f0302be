"""Raft's invariants, checked one record at a time."""

from collections.abc import Callable

from msgspec.structs import replace

from splitbrain.checkers.raft.cluster import ClusterState, NodeState, TermStarts
from splitbrain.checkers.raft.elections import Elections
from splitbrain.checkers.raft.membership import Membership
from splitbrain.checkers.raft.replication import Replication
from splitbrain.checkers.raft.state_machine import StateMachines
from splitbrain.checkers.raft.traces import Batch, Record, TraceError
from splitbrain.checkers.raft.violations import Finding

_KINDS_WITH_COMMITTED_ENTRY = ("commit", "snapshot_install")
"""The kinds of records whose `index` and `entry_term` identify the committed entry."""


class Rules:
    """The rules, which check records in the order of `Traces.open`, and pass violations to the cluster's `report`."""

    def __init__(self, cluster: ClusterState) -> None:
        self._terms = terms = TermStarts()
        self._cluster = cluster
        self._elections = elections = Elections(cluster, terms)
        self._replication = replication = Replication(cluster, terms, elections)
        self._membership = membership = Membership(cluster, terms, elections)
        self._state_machines = state_machines = StateMachines(cluster, terms, elections, replication)
        self._handlers: dict[str, Callable[[NodeState, Record], None]] = {
            "vote": elections.on_vote,
            "become_leader": elections.on_become_leader,
            "append": replication.append,
            "truncate": replication.truncate,
            "persist": replication.persist,
            "save": replication.save,
            "ack": replication.ack,
            "commit": self._on_commit,
            "config": membership.config,
            "apply": state_machines.apply,
            "snapshot_save": self._on_snapshot_save,
            "snapshot_install": state_machines.install,
            "reply": state_machines.reply,
            "refuse": state_machines.refuse,
            "read": state_machines.read,
        }

    def _on_snapshot_save(self, node: NodeState, record: Record) -> None:
        """Check a saved snapshot, and its voters if the record lists them."""
        self._state_machines.snapshot(node, record)
        if record.config:
            self._membership.check_voters(node, record)

    def observe(self, batch: Batch) -> None:
        """Check the next records, ignoring unknown kinds. Raises TraceError if the sequence numbers have a gap."""
        nodes = self._cluster.nodes
        handlers = self._handlers
        count = len(self._cluster.nodes)
        for record in batch:
            node = nodes[record.place % count]
            if record.seq not in (node.seq + 1, 0) or record.boot != node.boot or record.kind == "boot":
                node = self._on_boot(node, record)
            node.seq = record.seq
            if record.commit != node.commit or record.term != node.term or record.vote != node.vote:
                self._check_state_change(node, record)
            handler = handlers.get(record.kind)
            if handler is not None:
                handler(node, record)

    def finish(self) -> None:
        """Run the checks that have to wait until all records are read."""
        self._elections.finish()

    def _on_commit(self, node: NodeState, record: Record) -> None:
        """Check a `commit` record against the replication rules, and record its commit index."""
        self._replication.commit(node, record)
        self._record_commit(record)

    def _record_commit(self, record: Record) -> None:
        """Check a commit against later leaders, and pass the highest of each term to the state machines."""
        if self._elections.record_commit(record):
            self._state_machines.record_commit(record)

    def _on_commit_learned(self, node: NodeState, record: Record) -> None:
        """Check a commit index that a follower has learned, unless a record of its term has already shown it."""
        if record.commit > self._elections.highest_commit(record.term):
            term = self._terms.at(record.commit, node.last_term)
            if term is not None:
                self._record_commit(replace(record, index=record.commit, entry_term=term))

    def _on_boot(self, node: NodeState, record: Record) -> NodeState:
        """Handle a boot record and return the node's state. Check that a restarted node kept its durable state.

        Raises TraceError for a record of any other kind, which `observe` passes here only after a gap in the trace. The
        state is reset from the record. A new name in the record replaces the node by another one.
        """
        if record.kind != "boot":
            raise TraceError(
                f"the trace of {node.name} lacks records after line {node.place // len(self._cluster.nodes)}"
            )
        if node.boot >= 0 and record.node != node.member:
            node = self._cluster.replace(node, record.node)
        node.member = record.node
        self._check_durable_state(node, record)
        if (
            node.is_config_lost or node.config_index > node.durable_index
        ):  # the restart may have brought back an older log
            node.config_index = 0
            node.is_config_lost = False
        node.boot = record.boot
        node.place = record.place

        node.term = record.term
        node.vote = record.vote
        node.commit = record.commit
        node.applied = node.snapshot = record.first - 1

        node.last = record.index
        node.last_term = record.entry_term
        node.durable_index = record.index

        node.config = record.config or node.config
        node.outgoing = record.outgoing
        node.reads = record.reads or "quorum"

        if record.vote is not None:
            self._elections.record_vote(node, record.term, record.vote, record)
        if record.entry_term is not None:
            node.durable_index_by_term[record.entry_term] = max(
                record.index, node.durable_index_by_term.get(record.entry_term, 0)
            )
            self._replication.check_log_matching(record, record.index, record.entry_term)
        return node

    def _check_durable_state(self, node: NodeState, record: Record) -> None:
        """Report a restarted node that has lost its durable vote, term or log entries."""
        term, candidate, place = node.durable_vote
        if record.term < term or (record.term == term and record.vote != candidate):
            self._cluster.report(
                Finding.VOTE_LOST, (place, record.place), node=node.name, candidate=candidate, term=term
            )
        if (record.entry_term or 0) > record.term:
            facts = {"node": node.name, "term": record.term, "entry_term": record.entry_term}
            self._cluster.report(Finding.TERM_LOST, (node.place, record.place), **facts)
        if record.index < node.durable_index:
            facts = {"node": node.name, "saved": node.durable_index, "last": record.index}
            self._cluster.report(Finding.ENTRIES_LOST, (node.place, record.place), **facts)

    def _check_state_change(self, node: NodeState, record: Record) -> None:
        """Check that the term, vote and commit index do not regress, and store them in the node.

        The commit index must lie within the log. One that the node has learned is also checked against later leaders.
        """
        report = self._cluster.report
        places = (node.place, record.place)
        name = node.name
        if record.term < node.term:
            report(Finding.TERM_WENT_BACK, places, node=name, before=node.term, term=record.term)
        elif record.term == node.term and record.vote != node.vote is not None:
            report(Finding.VOTE_FORGOTTEN, places, node=name, term=node.term, candidate=node.vote)
        if record.commit < node.commit:
            report(Finding.COMMIT_WENT_BACK, places, node=name, before=node.commit, committed=record.commit)
        if record.commit > record.last:
            report(Finding.COMMITTED_BEYOND_LOG, places, node=name, committed=record.commit, last=record.last)
        if record.commit > node.commit and record.kind not in _KINDS_WITH_COMMITTED_ENTRY:
            self._on_commit_learned(node, record)
        node.term = record.term
        node.vote = record.vote
        node.commit = record.commit
        node.place = record.place
