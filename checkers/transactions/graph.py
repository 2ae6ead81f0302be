"""The dependency graph of one isolation level: find its cycles, or sort it topologically and replay that order."""

from array import array
from collections.abc import Iterator, Sequence

from splitbrain.checkers.kernels.c_types import Words, make_array
from splitbrain.checkers.transactions.dependencies import Transactions
from splitbrain.checkers.transactions.kernels import graph, schedule
from splitbrain.checkers.transactions.kernels.dependencies import FREE, NONE, REALTIME, RW, WR, WW, Dependencies
from splitbrain.checkers.transactions.levels import Cycle, Level, Link, WriteOrder

_EDGES_PER_TRANSACTION = 4  # besides its dependencies
# How many edges the search for a shorter cycle may follow.
_BASE_BUDGET = 3_000_000
_BUDGET_PER_EDGE = 20

Path = Sequence[int | Link]
"""Edge numbers in the graph, and links that the version order search has assumed."""


class LevelGraph:
    """The graph that a level requires to be acyclic.

    Unless it has a cycle, `order` lists its nodes in topological order, and `position` maps each node to its index in
    `order`. Each of the `write_orders` adds a ww dependency. With `commits_in_real_time_order`, the graph is
    stricter than the level: each writer commits between its call and its return, so a cycle proves nothing.
    """

    def __init__(
        self,
        transactions: Transactions,
        level: Level,
        *,
        write_orders: Sequence[WriteOrder] = (),
        commits_in_real_time_order: bool = False,
    ) -> None:
        self.transactions = transactions
        self.level = level
        table = transactions.table
        dependencies = _add_write_orders(transactions.dependencies, write_orders)
        self._dependencies = dependencies
        width = 3 if level.snapshots else 2
        count = len(table.status)
        nodes = width * count + table.keys
        edges = len(dependencies.kind) + _EDGES_PER_TRANSACTION * count
        spare_barriers = nodes
        if commits_in_real_time_order:
            nodes += width * count
            edges += _EDGES_PER_TRANSACTION * count
        self.edges = graph.Graph(width, make_array(nodes, NONE), *(make_array(edges) for _ in range(3)))
        edge = graph.add_dependencies(self.edges, table, dependencies, level.last_kind)
        if level.time != NONE:
            snapshots = graph.TimeNodes(transactions.versions.committed, 0, 1)
            edge = graph.add_time_edges(self.edges, table, table.events, level.time, snapshots, edge)
        if commits_in_real_time_order:
            commits = graph.TimeNodes(transactions.mark_register_writers(), spare_barriers, width - 1)
            graph.add_time_edges(self.edges, table, transactions.widen_events(), REALTIME, commits, edge)
        self.position = make_array(nodes, NONE)
        self.order = make_array(nodes)
        self._node_on_cycle = graph.find_components(self.edges, table.events, self.position, self.order)
        self._edge_budget = _BASE_BUDGET + _BUDGET_PER_EDGE * edges
        self.has_cycle = self._node_on_cycle != NONE

    def find_shortest_cycle(self) -> tuple[Cycle, bool]:
        """Return the shortest cycle that was found, and whether there is certainly no shorter one."""
        path, is_shortest = graph.find_shortest_cycle(self.edges, self.position, self._node_on_cycle, self._edge_budget)
        return self.path_to_cycle(path), is_shortest

    def find_two_cycles(self) -> list[Cycle]:
        """Return an example of each kind of cycle between two transactions."""
        key = self.transactions.table.key
        before = self._dependencies.before
        edges = graph.find_two_cycles(self.edges, self.position, key, before, self._edge_budget)
        return [self.path_to_cycle(pair) for pair in zip(edges[::2], edges[1::2], strict=True) if NONE not in pair]

    def path_to_cycle(self, path: Path) -> Cycle:
        """Return a closed path without its barriers, beginning with its earliest transaction."""
        links = list(self._path_to_links(path))
        links = [link._replace(after=links[(index + 1) % len(links)].before) for index, link in enumerate(links)]
        first = min(range(len(links)), key=lambda index: links[index].before)
        return links[first:] + links[:first]

    def _path_to_links(self, path: Path) -> Iterator[Link]:
        """Yield a `Link` for each dependency or time edge of the path. A graph edge's target is left as NONE."""
        dependencies = self._dependencies
        key = self.transactions.table.key
        for index, edge in enumerate(path):
            if isinstance(edge, Link):
                yield edge
                continue
            kind = int(self.edges.kind[edge])
            transaction = int(self.edges.source[edge]) // self.edges.width
            if kind <= RW:
                last = edge if dependencies.after[edge] >= 0 else path[(index + 1) % len(path)]
                assert not isinstance(last, Link), "only an edge of the graph leaves a barrier"
                before = int(dependencies.before[edge])
                after = int(dependencies.after[last])
                yield Link(transaction, NONE, kind, int(key[before]), before, after)
            elif kind != FREE:
                yield Link(transaction, NONE, kind)

    def replay_order(self) -> tuple[Words, Words]:
        """Replay `order`, and return its schedule and its commits. Raises AssertionError if it contradicts a reply."""
        table = self.transactions.table
        versions = self.transactions.versions

        events = make_array(2 * len(table.status))
        commits = make_array(len(table.status))
        count = schedule.fill_schedule(self.order, self.edges.width, versions.committed, events, commits)
        events = events[: 2 * count]
        commits = commits[:count]

        if self.level.last_kind == RW:
            explains = schedule.verify_snapshot_reads(table, events, self.transactions.has_write_conflicts)
        elif self.level.last_kind == WR:
            explains = schedule.verify_committed_reads(table, commits, versions.seen)
        else:
            explains = schedule.verify_uncommitted_reads(table, commits, versions.seen, versions.final)
        if not (explains and schedule.verify_outcomes_and_order(table, events, self.level.time)):
            raise AssertionError(f"the order that was found for {self.level.name} does not replay")
        return events, commits


def _add_write_orders(dependencies: Dependencies, write_orders: Sequence[WriteOrder]) -> Dependencies:
    """Return the dependencies with a ww edge for each order of two writes."""
    if not write_orders:
        return dependencies
    known = dependencies.before, dependencies.after, dependencies.kind
    added = *zip(*write_orders, strict=True), [WW] * len(write_orders)
    return Dependencies(*(array("q", [*memoryview(old), *new]) for old, new in zip(known, added, strict=True)))
