"""Put in order the writes that no read orders. That is NP-complete, so the search is bounded by a meter.

Of two writers of a key, one commits before the other takes its snapshot, and whoever read the earlier value precedes
the later one. The search keeps a topological order of the graph, and looks only at neighbouring writes for which that
order says otherwise. If one way to order them closes a cycle, the other is forced. Once nothing more is forced, it
guesses. If both ways close cycles, it reverses the latest guess that these rest on and keeps all unrelated ones
(Ginsberg's dynamic backtracking), so that distant parts of a history do not multiply each other's work.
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
    """Why two writes are in their order: the guesses that this rests on, the cycle otherwise, and further reasons."""

    guesses: frozenset[int]
    path: Path = ()
    premises: Sequence["_Reason"] = ()


class Search:
    def __init__(self, graph: LevelGraph, meter: Meter) -> None:
        self._graph, self._meter, self._width = graph, meter, graph.edges.width
        loops, table, versions = graph.transactions.loops, graph.transactions.table, graph.transactions.versions
        self._order, self._place = loops.writable_view(graph.order), loops.writable_view(graph.place)
        self._known = [loops.writable_view(column) for column in graph.edges[1:]]
        self._transaction, self._key = loops.writable_view(table.transaction), loops.writable_view(table.key)
        self._first_step = loops.writable_view(table.first_step)
        self._writes: dict[int, list[int]] = defaultdict(list)
        self._readers: dict[int, list[int]] = defaultdict(list)
        for step, is_unordered in enumerate(interruptible(loops.writable_view(versions.unordered))):
            if is_unordered == 1:
                self._writes[self._key[step]].append(step)
            elif not table.are_lists and versions.seen[step] == 1:
                readers = self._readers[int(table.values[table.first_value[step]])]
                if not readers or self._transaction[readers[-1]] != self._transaction[step]:
                    readers.append(step)
        # The edges into each node, by source. Long transactions have many parallel edges, of which a path needs one.
        self._known_into: dict[int, dict[int, int]] = {}
        self._supposed: dict[int, dict[int, dict[Link, _Reason]]] = defaultdict(dict)
        self._reasons: dict[WriteOrder, _Reason] = {}
        self._guesses: list[list[WriteOrder]] = []  # each guess, then what has rested on it
        self._disturbed: set[int] = set()  # keys to look at again,
        self._moved: set[int] = set()  # and transactions whose keys are to be added to them

    def refutation(self) -> list[Cycle]:
        """Return cycles of which every order of the writes has one, or [] once the graph's order is right.

        Raises BudgetExceededError.
        """
        for may_guess in (False, True):
            for pair in self._disorder():
                if (conflict := self._settle(pair, may_guess)) is not None:
                    return [self._graph.cycle(path) for path in _paths(conflict)]
        return []

    def _disorder(self) -> Iterator[WriteOrder]:
        """Yield neighbouring writes that are in neither order, until no node has moved."""
        self._disturbed = set(self._writes)
        while self._disturbed:
            for key in sorted(self._disturbed):
                self._disturbed.remove(key)
                writes = sorted(self._writes[key], key=lambda write: self._place[self._commit(write)])
                self._spend(len(writes))
                yield from (pair for pair in pairwise(writes) if not (self._holds(pair) or self._holds(pair[::-1])))
            while self._moved:
                transaction = self._moved.pop()
                self._disturbed.update(self._key[self._first_step[transaction] : self._first_step[transaction + 1]])

    def _settle(self, pair: WriteOrder, may_guess: bool) -> _Reason | None:
        """Order two writes, or reverse a guess that prevents it. Return the conflict if no guess is to blame."""
        reason = self._objection(pair[::-1])
        objection = self._objection(pair)
        if reason is None and objection is not None:
            pair, reason, objection = pair[::-1], objection, None
        if reason is None:
            if not may_guess:
                return None
            reason = _Reason(frozenset({len(self._guesses)}))
            self._guesses.append([])
        while objection is not None:
            guesses = reason.guesses | objection.guesses
            if not guesses:
                return _Reason(guesses, premises=(objection, reason))
            self._disturbed.add(self._key[pair[0]])
            pair = self._retract(max(guesses))[::-1]
            reason = _Reason(guesses - {max(guesses)}, premises=(objection, reason))
            objection = self._objection(pair)
        self._suppose(pair, reason)
        return None

    def _snapshot(self, step: int) -> int:
        return self._width * self._transaction[step] + 1

    def _commit(self, step: int) -> int:
        return self._width * (self._transaction[step] + 1) - 1

    def _holds(self, pair: WriteOrder) -> bool:
        place, (earlier, later) = self._place, pair
        if place[self._commit(earlier)] > place[self._snapshot(later)]:
            return False
        return all(place[self._snapshot(read)] <= place[self._commit(later)] for read in self._readers[earlier])

    def _edges(self, pair: WriteOrder) -> Iterator[_Edge]:
        (earlier, later), owner, key = pair, self._transaction, self._key[pair[0]]
        yield self._commit(earlier), self._snapshot(later), Link(owner[earlier], owner[later], WW, key, *pair, pair)
        for read in self._readers[earlier]:
            if owner[read] != owner[later]:
                link = Link(owner[read], owner[later], RW, key, read, later, pair)
                yield self._snapshot(read), self._commit(later), link

    def _objection(self, pair: WriteOrder) -> _Reason | None:
        """Return the cycle that this order would close, if any."""
        for source, target, link in self._edges(pair):
            trail = self._ancestors(source, target)
            if target in trail:
                path: list[int | Link] = [link]
                while target != source:
                    edge, target = trail[target]
                    path.append(edge)
                premises = [self._reasons[one.supposes] for one in path[1:] if isinstance(one, Link) and one.supposes]
                return _Reason(frozenset[int]().union(*(one.guesses for one in premises)), path, premises)
        return None

    def _ancestors(self, start: int, goal: int) -> _Trail:
        """Return the nodes that lead to `start` and do not stand before `goal`; stop at that one.

        Edges that rest on guesses are followed last, so that a cycle blames few of them.
        """
        kind, place, least = self._known[-1], self._place, self._place[goal]
        trail: _Trail = {}
        edges = 0
        sure, guessed = deque[tuple[int, int | Link, int]]([(start, NONE, NONE)]), deque[tuple[int, Link, int]]()
        while (sure or guessed) and goal not in trail:
            node, via, target = sure.popleft() if sure else guessed.popleft()
            if node in trail or place[node] < least:
                continue
            trail[node], known, supposed = (via, target), self._edges_into(node), self._supposed[node]
            edges += len(known) + len(supposed)
            for source, edge in known.items():
                (sure.appendleft if kind[edge] == FREE else sure.append)((source, edge, node))
            for source, links in supposed.items():
                link, reason = next(iter(links.items()))
                (guessed if reason.guesses else sure).append((source, link, node))
        self._spend(1 + max(len(trail), edges // 8))  # a long transaction may have an edge from every other one
        return trail

    def _edges_into(self, node: int) -> dict[int, int]:
        """Return one edge of the graph from each predecessor of the node.

        The barrier of a key that nobody read as empty has no predecessor, so it lies on no cycle and is left out.
        """
        if node not in self._known_into:
            first_edge, next_edge, sources, _ = self._known
            first_barrier = self._width * len(self._graph.transactions.history)
            self._known_into[node], edge = {}, first_edge[node]
            while edge != NONE:
                if sources[edge] < first_barrier or first_edge[sources[edge]] != NONE:
                    self._known_into[node].setdefault(sources[edge], edge)
                edge = next_edge[edge]
        return self._known_into[node]

    def _suppose(self, pair: WriteOrder, reason: _Reason) -> None:
        self._reasons[pair] = reason
        for guess in reason.guesses:
            self._guesses[guess].append(pair)
        for source, target, link in self._edges(pair):
            if self._place[source] > self._place[target]:
                self._move_ahead(source, target)
            self._supposed[target].setdefault(source, {})[link] = reason

    def _retract(self, guess: int) -> WriteOrder:
        """Remove a guess with all that rests on it, and return it. The order of the nodes stays topological."""
        pairs, self._guesses[guess] = self._guesses[guess], []
        for pair in pairs:
            if pair in self._reasons and guess in self._reasons[pair].guesses:
                del self._reasons[pair]
                for source, target, link in self._edges(pair):
                    del self._supposed[target][source][link]
                    if not self._supposed[target][source]:
                        del self._supposed[target][source]
        return pairs[0]

    def _move_ahead(self, source: int, target: int) -> None:
        """Move `source` and its ancestors to just before `target`."""
        moved, first = self._ancestors(source, target), self._place[target]
        between = sorted(self._order[first : self._place[source] + 1], key=moved.__contains__, reverse=True)
        self._spend(len(between) // 8)  # shifting a node is that much cheaper than visiting it
        for place, node in enumerate(between, first):
            self._order[place], self._place[node] = node, place
        transactions = (node // self._width for node in moved if node % self._width)
        self._moved.update(transaction for transaction in transactions if transaction + 1 < len(self._first_step))

    def _spend(self, steps: int) -> None:
        if not self._meter.spend(steps):
            raise BudgetExceededError(f"{self._meter.exhausted} in the search for an order of the writes")


def _paths(conflict: _Reason) -> list[Path]:
    reasons, met = [conflict], {conflict}
    for reason in reasons:
        reasons += [one for one in dict.fromkeys(reason.premises) if one not in met]
        met.update(reason.premises)
    return [reason.path for reason in reasons if reason.path]
