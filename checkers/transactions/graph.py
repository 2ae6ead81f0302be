"""The graph of one isolation level: its cycles, or an order of its nodes and the replay of that."""

from collections.abc import Iterator, Sequence

from splitbrain.checkers.jit.backend import Integers
from splitbrain.checkers.transactions.kernels import cycles, replay
from splitbrain.checkers.transactions.kernels.dependencies import FREE, NONE, RW, WR
from splitbrain.checkers.transactions.levels import Cycle, Level, Link
from splitbrain.checkers.transactions.table import Transactions

_EDGES_A_TRANSACTION = 4  # besides its dependencies
_EFFORT, _EFFORT_AN_EDGE = 3_000_000, 20  # edges that are followed in search of a shorter cycle

Path = Sequence[int | Link]
"""Edges of the graph by number, and links that a search has supposed."""


class LevelGraph:
    """Unless it `has_cycle`, `order` has its nodes in topological order, and `place` says where each stands."""

    def __init__(self, transactions: Transactions, level: Level) -> None:
        self.transactions, self.level = transactions, level
        loops, table, found = transactions.loops, transactions.table, transactions.dependencies
        width, count = 3 if level.snapshots else 2, len(table.status)
        nodes, edges = width * count + table.keys, len(found.kind) + _EDGES_A_TRANSACTION * count
        self.edges = cycles.Graph(width, loops.filled(nodes, NONE), *(loops.filled(edges, 0) for _ in range(3)))
        edge = loops.compile(cycles.add_dependencies)(self.edges, table, found, level.last_kind)
        if level.time != NONE:
            loops.compile(cycles.add_time)(self.edges, table, transactions.versions.committed, level.time, edge)
        self.place, self.order = loops.filled(nodes, NONE), loops.filled(nodes, 0)
        self._cyclic = loops.compile(cycles.components)(self.edges, table.events, self.place, self.order)
        self._effort = _EFFORT + _EFFORT_AN_EDGE * edges
        self.has_cycle = self._cyclic != NONE

    def shortest_cycle(self) -> tuple[Cycle, bool]:
        """Return the shortest cycle that was found, and whether there is certainly no shorter one."""
        search = self.transactions.loops.compile(cycles.shortest_cycle)
        path, is_shortest = search(self.edges, self.place, self._cyclic, self._effort)
        return self.cycle(path), is_shortest

    def cycles_of_two(self) -> list[Cycle]:
        """Return an example of each kind of cycle between two transactions."""
        key, before = self.transactions.table.key, self.transactions.dependencies.before
        found = self.transactions.loops.compile(cycles.cycles_of_two)(self.edges, self.place, key, before, self._effort)
        return [self.cycle(pair) for pair in zip(found[::2], found[1::2], strict=True) if NONE not in pair]

    def cycle(self, path: Path) -> Cycle:
        """Return a closed path without its barriers, beginning with its earliest transaction."""
        links = list(self._links(path))
        links = [link._replace(after=links[(place + 1) % len(links)].before) for place, link in enumerate(links)]
        first = min(range(len(links)), key=lambda place: links[place].before)
        return links[first:] + links[:first]

    def _links(self, path: Path) -> Iterator[Link]:
        found, key = self.transactions.dependencies, self.transactions.table.key
        for place, edge in enumerate(path):
            if isinstance(edge, Link):
                yield edge
                continue
            kind, transaction = int(self.edges.kind[edge]), int(self.edges.source[edge]) // self.edges.width
            if kind <= RW:
                last = edge if found.after[edge] >= 0 else path[(place + 1) % len(path)]
                before, after = int(found.before[edge]), int(found.after[last])
                yield Link(transaction, NONE, kind, int(key[before]), before, after)
            elif kind != FREE:
                yield Link(transaction, NONE, kind)

    def replayed(self) -> tuple[Integers, Integers]:
        """Return the schedule that `order` stands for and its commits, once it has explained every reply."""
        loops, table, versions = self.transactions.loops, self.transactions.table, self.transactions.versions
        events, commits = loops.filled(2 * len(table.status), 0), loops.filled(len(table.status), 0)
        count = loops.compile(replay.fill)(self.order, self.edges.width, versions.committed, events, commits)
        events, commits = events[: 2 * count], commits[:count]
        if self.level.last_kind == RW:
            explains = loops.compile(replay.reads_snapshots)(table, events)
        elif self.level.last_kind == WR:
            explains = loops.compile(replay.reads_committed)(table, commits, versions.seen)
        else:
            explains = loops.compile(replay.reads_uncommitted)(table, commits, versions.seen, versions.final)
        if not (explains and loops.compile(replay.respects_replies)(table, events, self.level.time)):
            raise AssertionError(f"the order that was found for {self.level.name} does not replay")
        return events, commits
