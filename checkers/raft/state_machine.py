"""Rules for state machines and clients: applied entries, snapshots, replies and reads (Raft 5.3, 7 and 8)."""

from bisect import bisect_left

from splitbrain.checkers.raft.cluster import ClusterState, FirstSeenTable, NodeState, TermStarts
from splitbrain.checkers.raft.elections import Elections
from splitbrain.checkers.raft.replication import Replication
from splitbrain.checkers.raft.traces import Record
from splitbrain.checkers.raft.violations import Finding


class StateMachines:
    """The rules for the records about state machines and clients.

    They track the applied entries and the commit times.
    """

    def __init__(
        self, cluster: ClusterState, terms: TermStarts, elections: Elections, replication: Replication
    ) -> None:
        self._cluster = cluster
        self._terms = terms
        self._elections = elections
        self._replication = replication
        self._applied = FirstSeenTable()  # hash and state hash
        # for records that lack `state_hash`, or both hashes
        self._hashes_only = FirstSeenTable()
        self._terms_only = FirstSeenTable()
        self._refused: dict[tuple[int, int], int] = {}
        self._sessions: dict[int, tuple[int, int, int]] = {}  # the latest sequence number, its outcome and place
        self._commit_times: list[int] = []
        self._commits: list[Record] = []

    def apply(self, node: NodeState, record: Record) -> None:
        """Check that the applied entry is committed, and follows the one applied before it.

        It must also agree with what other nodes applied at that index, and must not have been refused to its client.
        Advances `node.applied`.
        """
        index = record.index
        if index != node.applied + 1 or index > record.commit:
            facts = {"node": node.name, "entry": index, "applied": node.applied, "committed": record.commit}
            self._cluster.report(Finding.APPLIED_OUT_OF_ORDER, (node.place, record.place), **facts)
        node.applied = index
        self._compare_state(node, record)
        if self._refused and (place := self._refused.get((index, record.entry_term or 0))) is not None:
            self._report_refusal(index, place, record.place)

    def _compare_state(self, node: NodeState, record: Record) -> None:
        """Check that all nodes have applied the same entries up to this one, and are in the same state after it."""
        if record.hash is None:
            table = self._terms_only
            entry = record.entry_term or 0
        else:
            table = self._hashes_only if record.state_hash is None else self._applied
            entry = record.hash
        state = record.state_hash if table is self._applied else 0
        other = table.add_or_find_conflict(record.index, entry, state or 0, record.place)
        if other is None:
            return
        other_entry, _, place = other
        finding = Finding.OTHER_ENTRY_APPLIED if other_entry != entry else Finding.OTHER_STATE
        self._cluster.report(finding, (place, record.place), node=node.name, entry=record.index)

    def snapshot(self, node: NodeState, record: Record) -> None:
        """Check a durable snapshot. The node restarts from it, and no longer needs earlier entries.

        Marks its entries as durable. With a shared clock, entries that all nodes' snapshots cover are forgotten.
        """
        self._compare_state(node, record)
        self._replication.save(node, record)
        node.snapshot = record.index
        if self._cluster.has_clock:
            min_snapshot = min(other.snapshot for other in self._cluster.nodes)
            self._replication.forget(min_snapshot)
            self._applied.forget(min_snapshot)

    def install(self, node: NodeState, record: Record) -> None:
        """Check a leader's snapshot, which is not durable yet. Later entries stay if the log has its last entry.

        Otherwise the log now ends at the snapshot. Either way, `node.applied` moves to its index.
        """
        index = record.index
        term = record.entry_term or 0
        if index < node.applied:
            facts = {"node": node.name, "applied": node.applied, "entry": index}
            self._cluster.report(Finding.WENT_BACK_TO_SNAPSHOT, (node.place, record.place), **facts)
        self._compare_state(node, record)
        node.applied = index
        log_term = self._terms.at(index, node.last_term) if index <= node.last else 0
        if log_term == term or (log_term is None and record.last > index):
            return
        if record.last > index:
            facts = {"node": node.name, "last": record.last, "entry": index}
            self._cluster.report(Finding.CONFLICT_WITH_SNAPSHOT, (node.place, record.place), **facts)
        node.last = index
        node.last_term = term
        node.durable_index = min(node.durable_index, index)

    def reply(self, node: NodeState, record: Record) -> None:
        """Check that a reply, which covers the commands up to `record.index`, was sent only after they were applied.

        The entry must be the one that was applied at that index, and a retried command must keep its outcome.
        """
        index = record.index
        applied = self._applied.at(record.index)[0]
        if index > node.applied:
            places = (self._replication.place(index), record.place)
            self._cluster.report(Finding.REPLIED_BEFORE_APPLYING, places, node=node.name, entry=index)
        elif applied and applied != self._replication.hash_of(index, record.entry_term or 0):
            places = (self._applied.place(index), record.place)
            self._cluster.report(Finding.REPLIED_FOR_OTHER_ENTRY, places, node=node.name, entry=index)
        for session, sequence, outcome in record.session_outcomes or ():
            self._compare_outcome(node, record, session, sequence, outcome)

    def _compare_outcome(self, node: NodeState, record: Record, session: int, sequence: int, outcome: int) -> None:
        """Check that a retry of a session's latest command gets the same outcome as the first attempt."""
        latest, first_outcome, place = self._sessions.get(session, (-1, 0, 0))
        if sequence > latest:
            self._sessions[session] = sequence, outcome, record.place
        elif sequence == latest and outcome != first_outcome:
            facts = {"node": node.name, "session": session, "sequence": sequence}
            self._cluster.report(Finding.TWO_OUTCOMES, (place, record.place), **facts)

    def refuse(self, node: NodeState, record: Record) -> None:
        """Check that a command reported to its client as failed is never applied by any node, earlier or later."""
        entry = record.index, record.entry_term or 0
        self._refused[entry] = record.place
        if self._applied.at(record.index)[0] == self._replication.hash_of(*entry) != 0:
            self._report_refusal(record.index, record.place, self._applied.place(record.index))

    def _report_refusal(self, index: int, refused: int, applied: int) -> None:
        """Report that entry `index` was both refused and applied, given the places of the two records."""
        self._cluster.report(Finding.REFUSED_BUT_APPLIED, (refused, applied), entry=index)

    def read(self, node: NodeState, record: Record) -> None:
        """Check that reads were served from a state with everything that was committed before they arrived.

        A quorum read must also be confirmed by a majority in a new round, and a leader must have committed an entry of
        its term. Local reads are not checked, and freshness only with a shared clock.
        """
        places = (self._elections.election_place(record.term), record.place)
        if node.reads == "local":
            return  # stale on purpose
        if node.reads == "quorum" and record.asked_round is not None and (record.round or 0) <= record.asked_round:
            self._cluster.report(Finding.READ_UNCONFIRMED, places, node=node.name)
        elif node.reads == "quorum" and not _is_answered_by_majority(node, record):
            self._cluster.report(Finding.READ_CONFIRMED_BY_FEW, places, node=node.name, names=record.answered_by)
        if record.role == "leader" and node.last_commit_term != record.term:
            self._cluster.report(Finding.READ_TOO_EARLY, places, node=node.name, term=record.term)
        if self._cluster.has_clock and record.asked_ns is not None:
            before = bisect_left(self._commit_times, record.asked_ns)
            if not before:
                return
            commit = self._commits[before - 1]
            if commit.index > node.applied:
                facts = {"node": node.name, "applied": node.applied, "entry": commit.index}
                self._cluster.report(Finding.READ_BEFORE_APPLYING, (commit.place, record.place), **facts)

    def record_commit(self, record: Record) -> None:
        """Remember the commit and its time for checking reads, if its index is the highest of any term so far."""
        if not self._commits or record.index > self._commits[-1].index:
            self._commit_times.append(record.time_ns)
            self._commits.append(record)


def _is_answered_by_majority(node: NodeState, read: Record) -> bool:
    """Return whether the confirming nodes, if listed, were a majority of any configuration since the read arrived."""
    if read.answered_by is None:
        return True
    answered = {node.name, *read.answered_by}
    return any(
        all(2 * len(answered.intersection(group)) > len(group) for group in voters if group)
        for voters in node.voters_since(read.asked_ns or 0)
    )
