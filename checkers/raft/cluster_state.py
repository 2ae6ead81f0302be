"""The state that the rules share: each node as its trace shows it, and majorities."""

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Protocol

import msgspec

from splitbrain.checkers.raft.violations import Finding

Voters = tuple[tuple[str, ...] | None, tuple[str, ...] | None]
"""The voters of a configuration and, while it changes, those of the one before it."""


class Report(Protocol):
    """Called with what was found, the places of the records that show it, and the facts that its sentence takes."""

    def __call__(self, finding: Finding, places: Sequence[int], **facts: object) -> None: ...


class NodeState(msgspec.Struct):
    """The state of one node after its records so far. `trace` names the trace that has them."""

    name: str
    trace: str
    member: str = ""
    """What it calls itself in its records."""
    boot: int = -1
    seq: int = 0
    place: int = 0
    """The place of the last record that changed the term, the vote or the commit index."""
    term: int = 0
    vote: str | None = None
    commit: int = 0
    applied: int = 0
    snapshot: int = 0
    last: int = 0
    last_term: int | None = 0
    """The term of the last entry; None if unknown."""
    saved: int = 0
    """The last durable entry of the current log."""
    saved_terms: dict[int, int] = {}
    """For each term, the last of its entries that was ever durable."""
    voted: tuple[int, str | None, int] = (0, None, 0)
    """The last durable vote: its term, the candidate, and the place of its record."""
    led_term: int = 0
    """The last term in which it committed an entry as the leader."""
    reads: str = "quorum"
    """How it confirms reads: by a quorum, by a lease, or not at all (local)."""
    config_index: int = 0
    is_config_lost: bool = False
    """Whether the entry with that configuration was removed, and no other configuration counts yet."""
    config: tuple[str, ...] | None = None
    outgoing: tuple[str, ...] | None = None
    earlier_voters: list[tuple[int, Voters]] = []
    """The configurations that it used before, oldest first, each with the time at which it was replaced."""

    def voters_since(self, time_ns: int) -> Iterator[Voters]:
        """Yield the configurations that it has used at that time or later, latest first."""
        yield self.config, self.outgoing
        for replaced_ns, voters in reversed(self.earlier_voters):
            if replaced_ns < time_ns:
                return
            yield voters


class NeedsMajority(Protocol):
    """An event that needs a majority of the voters: an election or a commit."""

    @property
    def term(self) -> int: ...
    @property
    def time_ns(self) -> int: ...
    @property
    def config(self) -> tuple[str, ...] | None: ...
    @property
    def outgoing(self) -> tuple[str, ...] | None: ...


class ClusterState:
    """The state of all nodes. Those in `absent` have no trace.

    A node may be replaced by one with another name, which continues its trace. `nodes` has the latest of each trace,
    `members` all that there ever were.

    `ends_at` returns the time at which a node's trace ends; it is None if the nodes share no clock. Where a node has no
    records, because it has no trace or the trace was fetched earlier, it is assumed to have behaved correctly.
    """

    def __init__(
        self, nodes: Sequence[str], absent: Sequence[str], ends_at: Callable[[str], int] | None, report: Report
    ) -> None:
        self.nodes = [NodeState(name, name) for name in nodes]
        self.members = list(self.nodes)
        self.has_clock = ends_at is not None
        self.report = report
        self._by_name = {node.name: node for node in self.nodes}
        self._everybody = (*nodes, *absent)
        self._ends_at = ends_at

    def replace(self, node: NodeState, name: str) -> NodeState:
        """Return the state of the node that takes the place of another one: a new state, unless its name is old."""
        if name not in self._by_name:
            self._by_name[name] = NodeState(name, node.trace)
            self.members.append(self._by_name[name])
        self.nodes[self.nodes.index(node)] = self._by_name[name]
        return self._by_name[name]

    def is_majority(self, nodes: Collection[str], event: NeedsMajority) -> bool:
        """Return whether the nodes are a majority of the event's voters, counting those without records as well."""
        return all(
            2 * sum(voter in nodes for voter in voters) > len(voters)
            or 2 * sum(voter in nodes or self._is_unknown(voter, event) for voter in voters) > len(voters)
            for voters in (event.config or self._everybody, event.outgoing)
            if voters is not None
        )

    def _is_unknown(self, name: str, event: NeedsMajority) -> bool:
        node = self._by_name.get(name)
        if node is None:
            return True
        return node.term <= event.term if self._ends_at is None else self._ends_at(node.trace) < event.time_ns
