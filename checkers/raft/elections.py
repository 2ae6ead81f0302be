"""Rules for elections: who may vote, who may lead, and which entries a new leader must have (Raft 5.2 and 5.4)."""

import msgspec

from splitbrain.checkers.raft.cluster import ClusterState, NodeState, TermStarts
from splitbrain.checkers.raft.traces import Record
from splitbrain.checkers.raft.violations import Finding


class Leader(msgspec.Struct, frozen=True):
    """The winner of an election, and where its log ended."""

    node: NodeState
    term: int
    last: int
    last_term: int | None
    place: int
    time_ns: int
    config: tuple[str, ...] | None
    outgoing: tuple[str, ...] | None


class Elections:
    """All votes and leaders, and the highest entry committed in each term."""

    def __init__(self, cluster: ClusterState, terms: TermStarts) -> None:
        self._cluster = cluster
        self._terms = terms
        self._votes: dict[int, dict[str, tuple[str, int]]] = {}
        self._leaders: dict[int, Leader] = {}
        self._latest_term = 0
        self._commits: dict[int, Record] = {}

    def on_vote(self, node: NodeState, record: Record) -> None:
        """Check a vote that has become durable."""
        if record.candidate is not None:
            self.record_vote(node, record.vote_term, record.candidate, record)

    def record_vote(self, node: NodeState, term: int, candidate: str, record: Record) -> None:
        """Record a durable vote. Check that it is the node's only one in the term, even across restarts."""
        earlier, place = self._votes.setdefault(term, {}).setdefault(node.name, (candidate, record.place))
        if earlier != candidate:
            facts = {"node": node.name, "earlier": earlier, "candidate": candidate, "term": term}
            self._cluster.report(Finding.TWO_VOTES, (place, record.place), **facts)
        if term >= node.durable_vote[0]:
            node.durable_vote = term, candidate, record.place

    def on_become_leader(self, node: NodeState, record: Record) -> None:
        """Record an election. Check that it is the term's only one, with a majority and all committed entries.

        Without a shared clock, the majority is left to `finish`. The node adopts the record's voters, if it lists them.
        """
        term = record.term
        if record.config is not None:
            node.config = record.config
            node.outgoing = record.outgoing
        leader = Leader(
            node, term, record.index, node.last_term, record.place, record.time_ns, node.config, node.outgoing
        )
        first = self._leaders.setdefault(term, leader)
        if first is not leader:
            facts = {"first": first.node.name, "node": node.name, "term": term}
            self._cluster.report(Finding.TWO_LEADERS, (first.place, record.place), **facts)
        self._latest_term = max(self._latest_term, term)
        if self._cluster.has_clock:
            self._check_majority(leader)
        earlier_commits = [commit for earlier, commit in self._commits.items() if earlier < term]
        if earlier_commits:
            self._check_completeness(leader, max(earlier_commits, key=lambda commit: commit.index))

    def _check_majority(self, leader: Leader) -> None:
        """Report a violation unless a majority of the voters voted for the leader in its term."""
        votes = self._votes.get(leader.term, {})
        voters = {voter for voter, (candidate, _) in votes.items() if candidate == leader.node.name}
        if not self._cluster.is_majority(voters, leader):
            places = [place for candidate, place in votes.values() if candidate == leader.node.name]
            facts = {"node": leader.node.name, "term": leader.term, "names": sorted(voters)}
            self._cluster.report(Finding.ELECTED_BY_FEW, (*places[:1], leader.place), **facts)

    def _check_completeness(self, leader: Leader, commit: Record) -> None:
        """Check that the leader had the entry, committed in an earlier term, when it was elected."""
        term = self._terms.at(commit.index, leader.last_term) if commit.index <= leader.last else 0
        if term is not None and term != commit.entry_term:
            self._cluster.report(
                Finding.ELECTED_WITHOUT_ENTRY, (commit.place, leader.place),
                entry=commit.index, entry_term=commit.entry_term, term=commit.term,
                node=leader.node.name, later=leader.term,
            )  # fmt: skip

    def highest_commit(self, term: int) -> int:
        """Return the highest commit index that a record of that term has shown."""
        best = self._commits.get(term)
        return best.index if best is not None else 0

    def record_commit(self, record: Record) -> bool:
        """Return whether the commit is its term's highest. If so, store it and check that later leaders had it."""
        best = self._commits.get(record.term)
        if best is not None and record.index <= best.index:
            return False
        self._commits[record.term] = record
        if record.term < self._latest_term:
            for term, leader in self._leaders.items():
                if term > record.term:
                    self._check_completeness(leader, record)
        return True

    def leader(self, term: int) -> Leader | None:
        """Return the leader elected in `term`, or None if no election has been seen."""
        return self._leaders.get(term)

    def election_place(self, term: int) -> int:
        """Return the `Record.place` of the term's `become_leader` record, or 0 if there is none."""
        leader = self._leaders.get(term)
        return leader.place if leader is not None else 0

    def finish(self) -> None:
        """Check the majorities of all elections. Without a shared clock, this has to wait until all votes are read."""
        if not self._cluster.has_clock:
            for leader in self._leaders.values():
                self._check_majority(leader)
