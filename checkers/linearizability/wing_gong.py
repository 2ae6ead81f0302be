"""The reference search, written to be read. It takes any model.

This is Wing and Gong's search (1993) with Lowe's memoization (2017), on the graph of real-time precedence: take an
operation whose predecessors were all taken, apply the model, remember the configuration, continue; backtrack when
stuck. Three rules shorten it. A read that agrees is taken at once, since every order that takes it later works as well
with it first. The same is true of an operation that commutes with everything it need not precede (`Hints.commutes`).
Equal operations that never returned are interchangeable, and are taken in order of their calls.

All other engines are tested against this one, and a refutation of theirs counts only once this search has confirmed it.
networkx takes longer to load than most histories to check, so it is loaded with the first graph.
"""

from collections.abc import Iterable, Iterator, Sequence
from heapq import heappop, heappush
from itertools import pairwise
from typing import TYPE_CHECKING

import msgspec

from splitbrain.checkers.budget import Budget, Meter, paced, size_of
from splitbrain.checkers.history.operation import NEVER, Operation, kind_key
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.models import Illegal, Model, State

if TYPE_CHECKING:
    import networkx as nx

NAME = "reference"
BYTES_OF_A_FRAME, BYTES_OF_A_MEMORY = 500, 300
BYTES_OF_A_NODE, BYTES_OF_AN_EDGE = 600, 130


class _Frame(msgspec.Struct):
    """A configuration on the path: what is linearized (a bit for each operation), the state, and what can be taken
    next.
    """

    linearized: int
    state: State
    enabled: tuple[int, ...]
    untried: Iterator[int]
    taken: int = -1


def search(operations: Sequence[Operation], model: Model, meter: Meter) -> Decision:
    """Return a linearization of all operations that returned and some of those that did not, or a refutation.

    Each configuration is visited at most once; there are exponentially many in the number of concurrent operations. The
    `states` of a refutation are those in which only the last operation to return was missing.
    """
    held = meter.bytes
    found = _searched(operations, model, meter)
    meter.bytes = held
    return found


def precedence(operations: Sequence[Operation], meter: Meter | None = None) -> "nx.DiGraph[int] | None":
    """Return the transitive reduction of real-time precedence, or None if the budget runs out.

    The nodes are places. There is an edge from `a` to `b` if `a` returned before `b` was called, and no operation was
    both called and returned in between. O(n log n + edges), with up to n^2 / 4 edges.
    """
    import networkx as nx

    meter = meter or Meter(Budget())
    if not meter.spend(0, BYTES_OF_A_NODE * len(operations)):
        return None
    graph: nx.DiGraph[int] = nx.DiGraph()
    graph.add_nodes_from(paced(range(len(operations))))
    latest: list[tuple[int, int]] = []  # (return rank, place) of those that are directly before whatever comes next
    pending: list[tuple[int, int, int]] = []  # (return rank, call rank, place), the next to return first
    for place in sorted(range(len(operations)), key=lambda place: operations[place].call_rank):
        operation = operations[place]
        while pending and pending[0][0] < operation.call_rank:
            return_rank, call_rank, returned = heappop(pending)
            latest = [entry for entry in latest if entry[0] > call_rank]
            latest.append((return_rank, returned))
        if not (meter.spend(0, BYTES_OF_AN_EDGE * len(latest)) and meter.read_clock()):
            return None
        graph.add_edges_from((earlier, place) for _, earlier in latest)
        if operation.returned:
            heappush(pending, (operation.return_rank, operation.call_rank, place))
    return graph


def _searched(operations: Sequence[Operation], model: Model, meter: Meter) -> Decision:
    graph = precedence(operations, meter)
    if graph is None:
        return _exhausted(meter)
    graph.add_edges_from(_unfinished_twins(operations))
    merged = model.normalizer(operations) if model.normalizer is not None else None
    looks = [model.is_read_only(operation) for operation in paced(operations)]
    commutes = [model.commutes is not None and model.commutes(operation) for operation in paced(operations)]
    tied = sorted(
        (place for place, free in enumerate(commutes) if not free), key=lambda place: operations[place].call_rank
    )
    returned = [place for place, operation in enumerate(paced(operations)) if operation.returned]
    required = int("0" + "".join("01"[one.returned] for one in reversed(operations)), 2)
    last = max(returned, key=lambda place: operations[place].return_rank, default=0)
    bits = len(operations) // 8 + BYTES_OF_A_MEMORY
    sources = tuple(place for place, earlier in paced(graph.in_degree()) if not earlier)
    path = [_Frame(0, model.initial, sources, iter(sources))]
    seen = {(0, exact_key(model.initial))}
    before_last: dict[State, None] = {}
    while path:
        frame = path[-1]
        missing = required & ~frame.linearized
        if not missing:
            return Decision(Answer.LINEARIZED, NAME, order=[step.taken for step in path[:-1]])
        if missing == 1 << last:
            before_last[frame.state] = None
        for place in frame.untried:
            state = model.step(frame.state, operations[place])
            if not meter.spend():
                return _exhausted(meter)
            if merged is not None and not isinstance(state, Illegal):
                state = merged(state)
            linearized = frame.linearized | 1 << place
            if isinstance(state, Illegal):
                continue
            if looks[place] or (
                commutes[place] and operations[place].return_rank < _first_call(operations, tied, linearized)
            ):
                frame.untried = iter(())
            if (configuration := (linearized, exact_key(state))) in seen:
                continue
            freed = [later for later in graph.successors(place) if _all_in(graph.predecessors(later), linearized)]
            enabled = (*(other for other in frame.enabled if other != place), *freed)
            if not meter.spend(0, bits + size_of(state) + BYTES_OF_A_FRAME + 8 * len(enabled)):
                return _exhausted(meter)
            seen.add(configuration)
            frame.taken = place
            observers_first = sorted(enabled, key=looks.__getitem__, reverse=True)
            path.append(_Frame(linearized, state, enabled, iter(observers_first)))
            break
        else:
            path.pop()
            meter.bytes -= BYTES_OF_A_FRAME + 8 * len(frame.enabled)
    states = tuple(sorted(before_last, key=repr))
    return Decision(Answer.REFUTED, NAME, blocked=last, states=states)


def _unfinished_twins(operations: Sequence[Operation]) -> Iterator[tuple[int, int]]:
    """Yield the place of each unfinished operation with that of the next one of its kind."""
    alike: dict[object, list[int]] = {}
    for place, one in enumerate(operations):
        if not one.returned:
            alike.setdefault(kind_key(one), []).append(place)
    for places in alike.values():
        yield from pairwise(sorted(places, key=lambda place: operations[place].call_rank))


def _first_call(operations: Sequence[Operation], tied: Sequence[int], linearized: int) -> int:
    """Return when the first remaining operation that does not commute was called."""
    return next((operations[node].call_rank for node in tied if not linearized >> node & 1), NEVER)


def _exhausted(meter: Meter) -> Decision:
    return Decision(Answer.EXHAUSTED, NAME, progress=f"{meter.steps} steps")


def _all_in(places: Iterable[int], linearized: int) -> bool:
    """Return whether all these operations are linearized."""
    return all(linearized >> place & 1 for place in places)
