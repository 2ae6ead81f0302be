"""Search for an order of the writes that no read orders. The problem is NP-complete, so a meter bounds the search.

Of two writers of a key, one commits before the other takes its snapshot, and every reader of the earlier value precedes
the later writer. The search maintains a topological order of the graph, and examines only adjacent writes for which
that order violates this rule. If one way to order them closes a cycle, the other is forced. Once nothing more is
forced, the search guesses. If both ways close cycles, it reverses the latest guess that those cycles depend on and
keeps all unrelated guesses (Ginsberg's dynamic backtracking), so that distant parts of a history do not multiply each
other's work.
"""

from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible
from splitbrain.checkers.transactions.graph import LevelGraph, Path
from splitbrain.checkers.transactions.kernels.dependencies import FREE, NONE, RW, WW
from splitbrain.checkers.transactions.levels import Cycle, Link, WriteOrder

_Edge = tuple[int, int, Link]  # source, target
_Trail = dict[int, tuple[int | Link, int]]  # for each node: the edge that it was reached by, and that edge's target


@dataclass(frozen=True, eq=False, slots=True)
class _Reason:
    """The justification for an order of two writes.

    `guesses` are the guesses that it depends on, `path` is the cycle that the opposite order would close, and
    `premises` justify the assumed edges of that cycle.
    """

    guesses: frozenset[int]
    path: Path = ()
    premises: Sequence["_Reason"] = ()


class VersionOrderSearch:
    """A search for the order of the writes of every key. It reorders the nodes of an acyclic `LevelGraph` in place."""

    def __init__(self, graph: LevelGraph, meter: Meter) -> None:
        self._graph = graph
        self._meter = meter
        self._width = graph.edges.width
        table = graph.transactions.table
        versions = graph.transactions.versions
        self._order = graph.order
        self._position = graph.position
        edges = graph.edges
        self._edge_columns = [
            memoryview(column) for column in (edges.first_edge, edges.next_edge, edges.source, edges.kind)
        ]
        self._transaction = memoryview(table.transaction)
        self._key = memoryview(table.key)
        self._first_step = memoryview(table.first_step)
        self._writes: dict[int, list[int]] = defaultdict(list)
        self._readers: dict[int, list[int]] = defaultdict(list)
        seen = memoryview(versions.seen)
        values = memoryview(table.values)
        first_value = memoryview(table.first_value)
        for step, is_unordered in enumerate(interruptible(memoryview(versions.unordered))):
            if is_unordered == 1:
                self._writes[self._key[step]].append(step)
            elif not table.are_lists and seen[step] == 1:
                readers = self._readers[values[first_value[step]]]
                if not readers or self._transaction[readers[-1]] != self._transaction[step]:
                    readers.append(step)
        # The edges into each node, by source. Long transactions have many parallel edges, of which a path needs one.
        self._known_into: dict[int, dict[int, int]] = {}
        self._assumed: dict[int, dict[int, dict[Link, _Reason]]] = defaultdict(dict)
        self._reasons: dict[WriteOrder, _Reason] = {}
        self._guesses: list[list[WriteOrder]] = []  # for each guess: its pair, then the pairs that have depended on it
        self._dirty_keys: set[int] = set()  # keys to examine again
        self._moved: set[int] = set()  # transactions whose keys must be examined again

    def find_unavoidable_cycles(self) -> list[Cycle]:
        """Return cycles such that every order of the writes has one of them, or [] once a valid order is found.

        Raises BudgetExceededError.
        """
        for may_guess in (False, True):
            for pair in self._find_unordered_pairs():
                if (conflict := self._order_pair(pair, may_guess)) is not None:
                    return [self._graph.path_to_cycle(path) for path in _collect_paths(conflict)]
        return []

    def _find_unordered_pairs(self) -> Iterator[WriteOrder]:
        """Yield adjacent writes for which neither order holds, repeating until no node has moved."""
        self._dirty_keys = set(self._writes)
        while self._dirty_keys:
            for key in sorted(self._dirty_keys):
                self._dirty_keys.remove(key)
                writes = sorted(self._writes[key], key=lambda write: self._position[self._commit_node(write)])
                self._spend(len(writes))
                yield from (
                    pair for pair in pairwise(writes) if not (self._is_in_order(pair) or self._is_in_order(pair[::-1]))
                )
            while self._moved:
                transaction = self._moved.pop()
                self._dirty_keys.update(self._key[self._first_step[transaction] : self._first_step[transaction + 1]])

    def _order_pair(self, pair: WriteOrder, may_guess: bool) -> _Reason | None:
        """Order two writes, or reverse a guess that prevents it. Return the conflict if no guess is to blame.

        If both orders are possible, it guesses, or does nothing unless `may_guess`.
        """
        reason = self._find_conflict(pair[::-1])
        conflict = self._find_conflict(pair)
        if reason is None and conflict is not None:
            pair = pair[::-1]
            reason = conflict
            conflict = None
        if reason is None:
            if not may_guess:
                return None
            reason = _Reason(frozenset({len(self._guesses)}))
            self._guesses.append([])
        while conflict is not None:
            guesses = reason.guesses | conflict.guesses
            if not guesses:
                return _Reason(guesses, premises=(conflict, reason))
            self._dirty_keys.add(self._key[pair[0]])
            pair = self._retract(max(guesses))[::-1]
            reason = _Reason(guesses - {max(guesses)}, premises=(conflict, reason))
            conflict = self._find_conflict(pair)
        self._assume(pair, reason)
        return None

    def _snapshot_node(self, step: int) -> int:
        """Return the graph node at which the step's transaction takes its snapshot."""
        return self._width * self._transaction[step] + 1

    def _commit_node(self, step: int) -> int:
        """Return the graph node at which the step's transaction commits."""
        return self._width * (self._transaction[step] + 1) - 1

    def _is_in_order(self, pair: WriteOrder) -> bool:
        """Return whether the current order of the nodes satisfies all edges that this order of two writes implies."""
        position = self._position
        earlier, later = pair
        if position[self._commit_node(earlier)] > position[self._snapshot_node(later)]:
            return False
        return all(
            position[self._snapshot_node(read)] <= position[self._commit_node(later)] for read in self._readers[earlier]
        )

    def _list_implied_edges(self, pair: WriteOrder) -> Iterator[_Edge]:
        """Yield the edges that this order of two writes implies: ww between them, and rw from the first's readers."""
        earlier, later = pair
        owner = self._transaction
        key = self._key[earlier]

        link = Link(owner[earlier], owner[later], WW, key, earlier, later, pair)
        yield self._commit_node(earlier), self._snapshot_node(later), link
        for read in self._readers[earlier]:
            if owner[read] != owner[later]:
                link = Link(owner[read], owner[later], RW, key, read, later, pair)
                yield self._snapshot_node(read), self._commit_node(later), link

    def _find_conflict(self, pair: WriteOrder) -> _Reason | None:
        """Return the cycle that this order would close, if any."""
        for source, target, link in self._list_implied_edges(pair):
            trail = self._find_ancestors(source, target)
            if target in trail:
                path: list[int | Link] = [link]
                while target != source:
                    edge, target = trail[target]
                    path.append(edge)
                premises = [
                    self._reasons[edge.assumed_order]
                    for edge in path[1:]
                    if isinstance(edge, Link) and edge.assumed_order
                ]
                return _Reason(frozenset[int]().union(*(premise.guesses for premise in premises)), path, premises)
        return None

    def _find_ancestors(self, start: int, goal: int) -> _Trail:
        """Return the nodes that reach `start` and are not ordered before `goal`. Stop as soon as `goal` is found.

        Edges that depend on guesses are followed last, so that a cycle blames few guesses.
        """
        kind = self._edge_columns[-1]
        position = self._position
        min_position = self._position[goal]

        trail: _Trail = {}
        edges = 0
        certain = deque[tuple[int, int | Link, int]]([(start, NONE, NONE)])
        guessed = deque[tuple[int, Link, int]]()
        while (certain or guessed) and goal not in trail:
            node, via, target = certain.popleft() if certain else guessed.popleft()
            if node in trail or position[node] < min_position:
                continue
            trail[node] = (via, target)
            known = self._find_edges_into(node)
            assumed = self._assumed[node]
            edges += len(known) + len(assumed)
            for source, edge in known.items():
                if kind[edge] == FREE:
                    certain.appendleft((source, edge, node))
                else:
                    certain.append((source, edge, node))
            for source, links in assumed.items():
                link, reason = next(iter(links.items()))
                queue = guessed if reason.guesses else certain
                queue.append((source, link, node))
        self._spend(1 + max(len(trail), edges // 8))  # a long transaction may have an edge from every other one
        return trail

    def _find_edges_into(self, node: int) -> dict[int, int]:
        """Return one edge of the graph from each predecessor of the node.

        The barrier of a key that no transaction read as empty has no predecessor, so it lies on no cycle and is
        omitted.
        """
        if node not in self._known_into:
            first_edge, next_edge, sources, _ = self._edge_columns
            first_barrier = self._width * len(self._graph.transactions.history)
            self._known_into[node] = {}
            edge = first_edge[node]
            while edge != NONE:
                if sources[edge] < first_barrier or first_edge[sources[edge]] != NONE:
                    self._known_into[node].setdefault(sources[edge], edge)
                edge = next_edge[edge]
        return self._known_into[node]

    def _assume(self, pair: WriteOrder, reason: _Reason) -> None:
        """Add the edges that an order of two writes implies, and keep the order of the nodes topological."""
        self._reasons[pair] = reason
        for guess in reason.guesses:
            self._guesses[guess].append(pair)
        for source, target, link in self._list_implied_edges(pair):
            if self._position[source] > self._position[target]:
                self._move_ahead(source, target)
            self._assumed[target].setdefault(source, {})[link] = reason

    def _retract(self, guess: int) -> WriteOrder:
        """Remove a guess and all that depends on it, and return the guessed pair. The node order stays topological."""
        pairs = self._guesses[guess]
        self._guesses[guess] = []
        for pair in pairs:
            if pair in self._reasons and guess in self._reasons[pair].guesses:
                del self._reasons[pair]
                for source, target, link in self._list_implied_edges(pair):
                    del self._assumed[target][source][link]
                    if not self._assumed[target][source]:
                        del self._assumed[target][source]
        return pairs[0]

    def _move_ahead(self, source: int, target: int) -> None:
        """Move `source` and its ancestors to just before `target`."""
        moved = self._find_ancestors(source, target)
        first = self._position[target]
        between = sorted(self._order[first : self._position[source] + 1], key=moved.__contains__, reverse=True)
        self._spend(len(between) // 8)  # shifting a node is that much cheaper than visiting it
        for position, node in enumerate(between, first):
            self._order[position] = node
            self._position[node] = position
        transactions = (node // self._width for node in moved if node % self._width)
        self._moved.update(transaction for transaction in transactions if transaction + 1 < len(self._first_step))

    def _spend(self, steps: int) -> None:
        """Charge steps to the meter. Raises BudgetExceededError if the budget runs out."""
        if not self._meter.spend(steps):
            raise BudgetExceededError(f"{self._meter.exhausted} in the search for an order of the writes")


def _collect_paths(conflict: _Reason) -> list[Path]:
    """Return the cycles of a conflict and of all its premises, transitively."""
    reasons = [conflict]
    visited = {conflict}
    for reason in reasons:
        reasons += [premise for premise in dict.fromkeys(reason.premises) if premise not in visited]
        visited.update(reason.premises)
    return [reason.path for reason in reasons if reason.path]
