"""Rules for membership changes: one at a time, and with overlapping majorities (Raft 6)."""

from splitbrain.checkers.raft.cluster import ClusterState, NodeState, TermStarts, Voters
from splitbrain.checkers.raft.elections import Elections
from splitbrain.checkers.raft.traces import Record
from splitbrain.checkers.raft.violations import Finding


class Membership:
    """The rules for the records that name a configuration."""

    def __init__(self, cluster: ClusterState, terms: TermStarts, elections: Elections) -> None:
        self._cluster = cluster
        self._terms = terms
        self._elections = elections
        self._configurations: dict[tuple[int, int], Voters] = {}
        """The configurations that leaders chose, by the index and term of their entries."""

    def config(self, node: NodeState, record: Record) -> None:
        """Check a configuration that the node adopts, either as a leader's change or from its log.

        The node's state takes it over, and keeps the previous one in `earlier_voters`.
        """
        voters = record.config, record.outgoing
        if record.role == "leader" and record.index > node.config_index:
            self._check_change(node, record)
            self._configurations[record.index, record.term] = voters
        else:
            self.check_voters(node, record)
        node.earlier_voters.append((record.time_ns, (node.config, node.outgoing)))
        node.config_index = record.index
        node.config, node.outgoing = voters
        node.is_config_lost = False

    def check_voters(self, node: NodeState, record: Record) -> None:
        """Check that the record names the voters that the node's log has at its index."""
        voters = record.config, record.outgoing
        if (expected := self._find_configuration_at(node, record.index)) not in (None, voters):
            facts = {
                "node": node.name,
                "entry": record.index,
                "used": _format_voters(voters),
                "expected": _format_voters(expected),
            }
            self._cluster.report(Finding.OTHER_CONFIGURATION, (node.place, record.place), **facts)

    def _check_change(self, node: NodeState, record: Record) -> None:
        """Check that the last change and an entry of the leader's term are committed, and that majorities overlap."""
        is_early = node.config_index > record.commit or node.last_commit_term != record.term
        if is_early:
            facts = {"node": node.name, "entry": record.index, "last": node.config_index, "term": record.term}
            self._cluster.report(
                Finding.TWO_CHANGES, (self._elections.election_place(record.term), record.place), **facts
            )
        before = (node.config, node.outgoing)
        after = (record.config, record.outgoing)
        if node.config and not _majorities_always_overlap(before, after):
            facts = {
                "node": node.name,
                "entry": record.index,
                "before": _format_voters(before),
                "voters": _format_voters(after),
            }
            self._cluster.report(Finding.MAJORITIES_APART, (node.place, record.place), **facts)

    def _find_configuration_at(self, node: NodeState, index: int) -> Voters | None:
        """Return the configuration that the node's log has up to `index`; None if unknown.

        Without a common clock, the leader that chose it may not have been read yet.
        """
        if self._cluster.has_clock:
            for config_index, term in sorted(
                (entry for entry in self._configurations if entry[0] <= index), reverse=True
            ):
                log_term = self._terms.at(config_index, node.last_term)
                if log_term is None or log_term == term:
                    return None if log_term is None else self._configurations[config_index, term]
        return None


def _majorities_always_overlap(before: Voters, after: Voters) -> bool:
    """Return whether every majority under one configuration shares a voter with every majority under the other.

    A joint configuration needs a majority of each of its two groups, so it suffices that one pair of groups always
    overlaps.
    """
    return any(
        len(old) // 2 + 1 + len(new) // 2 + 1 > len({*old, *new}) for old in before for new in after if old and new
    )


def _format_voters(voters: Voters | None) -> str:
    """Return the voters' names separated by spaces; for a joint configuration, "<incoming> and <outgoing>"."""
    incoming, outgoing = voters or (None, None)
    return " ".join(incoming or ()) + (f" and {' '.join(outgoing)}" if outgoing else "")
