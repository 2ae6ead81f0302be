"""Explain a register of unique values by a graph of which value must precede which. A cycle is a contradiction.

A register holds a value for one period of time, and a cas ties the periods of its two values together. There is an edge

- from the value that a cas replaced to the value that it wrote;
- from the last value of one chain of tied values to the first value of another, if an operation on the first chain
  returned before an operation on the second was called;
- against the direction of a chain, if an operation on a later value returned before one on an earlier value was called;
- in both directions between two values whose cas replaced the same value.

Every edge names the operations that force it.
"""

from collections.abc import Sequence
from itertools import combinations, pairwise, permutations
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from msgspec import UNSET

from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models import Model, cas_argument
from splitbrain.checkers.models.register import is_single_register, is_update, value_after

if TYPE_CHECKING:
    import networkx as nx

MAX_VALUES = 200
OperationPair = tuple[Operation | None, Operation]
_return_rank = attrgetter("return_rank")
_call_rank = attrgetter("call_rank")


class Edge(NamedTuple):
    """One step of a cycle: value `before` must come before value `after`, because of `first` and `second`.

    `first` returned before `second` was called. Or it is None, since the register began with `before`. Or both are the
    same cas, or two cas that replaced the same value.
    """

    before: str
    after: str
    first: Operation | None
    second: Operation

    def __str__(self) -> str:
        """Return the reason, as a caption for the arrow."""
        if self.first is None:
            return "it is the initial value"
        if self.first is self.second:
            return f"[{self.second}] ties them together"
        if self.first.return_rank < self.second.call_rank:
            return f"[{self.first}] had returned when [{self.second}] was called"
        return f"[{self.first}] and [{self.second}] replaced the same value"


def build_value_graph(operations: Sequence[Operation], model: Model) -> "nx.DiGraph[str] | None":
    """Return a graph of formatted values, each with its `operations` and whether it was `written`. O(values^2).

    Returns None unless the model is a register of single values in which no value has two possible writers. Edges have
    `first` and `second`, as in `Edge`. The result is also None if there are no known values, or more than MAX_VALUES.
    """
    import networkx as nx

    known = [
        op for op in operations if is_single_register(model) and model.is_relevant(op) and value_after(op) is not UNSET
    ]
    operations_on: dict[str, list[Operation]] = {format_value(model.initial): []}
    for op in known:
        operations_on.setdefault(_format_new_value(op), []).append(op)
        if _is_cas(op):
            operations_on.setdefault(_format_old_value(op), [])
    writers = {value: sum(map(is_update, value_operations)) for value, value_operations in operations_on.items()}
    initial = format_value(model.initial)
    if initial in writers:
        writers[initial] += 1
    if not known or max(writers.values()) > 1 or len(operations_on) > MAX_VALUES:
        return None
    graph: nx.DiGraph[str] = nx.DiGraph()
    for value, value_operations in operations_on.items():
        graph.add_node(value, operations=tuple(value_operations), written=writers[value] > 0)
    cas = [op for op in known if _is_cas(op)]
    for op in cas:
        _add_edge(graph, _format_old_value(op), _format_new_value(op), (op, op))
    chains = _find_chains(graph)
    for chain in chains:
        for early, late in combinations(chain, 2):
            _add_edge(graph, late, early, _find_real_time_pair(operations_on[late], operations_on[early]))
    for chain_before, chain_after in permutations(chains, 2):
        first = (
            None
            if chain_before[0] == format_value(model.initial)
            else [op for value in chain_before for op in operations_on[value]]
        )
        _add_edge(
            graph,
            chain_before[-1],
            chain_after[0],
            _find_real_time_pair(first, [op for value in chain_after for op in operations_on[value]]),
        )
    for op, other in permutations(cas, 2):
        if _format_old_value(op) == _format_old_value(other):
            _add_edge(graph, _format_new_value(op), _format_new_value(other), (op, other))
    return graph


def add_writers(example: Sequence[Operation], prefix: Sequence[Operation], model: Model) -> list[Operation]:
    """Return a counterexample plus the operations of `prefix` that wrote its values, in call order.

    A counterexample omits the writer of a value if the contradiction is clear without it, but the graph needs it.
    """
    if not is_single_register(model):
        return [*example]
    selected = {op.call_rank: op for op in example}
    waiting = [*example]
    while waiting:
        values = _format_values(waiting.pop())
        for other in prefix:
            if is_update(other) and other.call_rank not in selected and _format_new_value(other) in values:
                selected[other.call_rank] = other
                waiting.append(other)
    return [selected[rank] for rank in sorted(selected)]


def find_cited_writers(example: Sequence[Operation], cycle: Sequence[Edge]) -> list[Operation]:
    """Return the operations that the cycle cites, and that wrote a value of the counterexample without being in it."""
    cited = {op.call_rank: op for edge in cycle for op in (edge.first, edge.second) if op is not None and is_update(op)}
    if not cited:
        return []
    values = {value for op in example for value in _format_values(op)}
    others = sorted(cited.keys() - {op.call_rank for op in example})
    return [cited[rank] for rank in others if _format_new_value(cited[rank]) in values]


def find_shortest_cycle(graph: "nx.DiGraph[str]") -> list[Edge]:
    """Return a shortest cycle of the graph, edge by edge, or [] if it has none."""
    import networkx as nx

    shortest: list[str] = []
    for before, after in graph.edges:
        if nx.has_path(graph, after, before):
            path: list[str] = nx.shortest_path(graph, after, before)
            if not shortest or len(path) < len(shortest):
                shortest = path
    return [Edge(before, after, **graph.edges[before, after]) for before, after in pairwise([*shortest, *shortest[:1]])]


def _add_edge(graph: "nx.DiGraph[str]", before: str, after: str, pair: OperationPair | None) -> None:
    """Add the edge that a pair of operations forces, unless `pair` is None or the edge exists."""
    if pair is not None and not graph.has_edge(before, after):
        graph.add_edge(before, after, first=pair[0], second=pair[1])


def _find_real_time_pair(earlier: Sequence[Operation] | None, later: Sequence[Operation]) -> OperationPair | None:
    """Return an operation of `earlier` that returned before one of `later` was called, and that one; or None.

    `earlier` is None for the initial value, which precedes everything.
    """
    if not later or earlier == []:
        return None
    second = max(later, key=_call_rank)
    first = min(earlier, key=_return_rank) if earlier is not None else None
    return (first, second) if first is None or first.return_rank < second.call_rank else None


def _find_chains(graph: "nx.DiGraph[str]") -> list[list[str]]:
    """Return the values tied together by cas, in order. A value that two cas replaced ends its chain."""
    followed = {value: next(iter(graph.successors(value))) for value in graph if graph.out_degree(value) == 1}
    chains = []
    left = set(graph)
    starts = [value for value in graph if all(followed.get(before) != value for before in graph.predecessors(value))]
    for start in [*starts, *graph]:
        chain = []
        value = start
        while value in left:
            left.remove(value)
            chain.append(value)
            value = followed.get(value, start)
        if chain:
            chains.append(chain)
    return chains


def _format_values(operation: Operation) -> set[str]:
    """Format the value that the operation leaves and, for a cas, the one that it replaced."""
    values = {_format_new_value(operation)}
    if _is_cas(operation):
        values.add(_format_old_value(operation))
    return values


def _format_old_value(cas: Operation) -> str:
    """Format the value that a cas expected."""
    return format_value(cas_argument(cas)[0])


def _format_new_value(operation: Operation) -> str:
    """Format the value that the register holds right after the operation."""
    return format_value(value_after(operation))


def _is_cas(operation: Operation) -> bool:
    """Return whether the operation is a cas that writes if it takes effect, as opposed to a failed one."""
    return operation.f == "cas" and is_update(operation)
