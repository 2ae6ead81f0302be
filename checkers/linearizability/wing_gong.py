"""The Wing-Gong search (1993) with Lowe's cache (2017), over a networkx graph. Start reading here.

An operation is enabled once every operation that returned before its call has been linearized. The search picks an
enabled operation, applies it to the model, and continues from the new configuration. It backtracks when no enabled
operation is legal, and never visits a configuration twice.

It works for any model and is written to be read. All other engines are tested against it, and a counterexample of
theirs counts only once this search has rejected it. Users select it with `--engine reference`.
"""

from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from itertools import pairwise
from typing import TYPE_CHECKING

import msgspec

from splitbrain.checkers.budget import BudgetExceededError, Meter, estimate_size, interruptible
from splitbrain.checkers.history.operation import NEVER, Operation, kind_key
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.models import Illegal, Model, State
from splitbrain.checkers.models.hooks import hooks_of

if TYPE_CHECKING:
    import networkx as nx

NAME = "reference"
BYTES_PER_FRAME = 500
BYTES_PER_CACHE_ENTRY = 300
BYTES_PER_NODE = 600
BYTES_PER_EDGE = 130


class Configuration(msgspec.Struct):
    """A point in the search. Operations are identified by their indexes."""

    linearized: int  # a bit for each operation
    state: State
    enabled: tuple[int, ...]  # not linearized, but all their predecessors are
    last: int = -1  # the operation that led here


def search(operations: Sequence[Operation], model: Model, meter: Meter) -> Decision:
    """Decide whether all completed operations, and any subset of the indeterminate ones, can be linearized.

    The time is exponential in the number of concurrent operations. The `states` of a negative decision are those in
    which only the last operation to return was missing.
    """
    bytes_before = meter.bytes
    try:
        return _search_depth_first(operations, model, meter)
    except BudgetExceededError:
        return Decision(Answer.OUT_OF_BUDGET, NAME, progress=f"{meter.steps} steps")
    finally:
        meter.bytes = bytes_before


def _search_depth_first(operations: Sequence[Operation], model: Model, meter: Meter) -> Decision:
    """Return the decision of `search`. Raises BudgetExceededError."""
    graph = build_precedence_graph(operations, meter)
    reductions = _Reductions(operations, model)
    graph.add_edges_from(reductions.order_equivalent_operations())
    cache = _Cache(len(operations), meter)

    def successors(config: Configuration) -> Iterator[Configuration]:
        for index in reductions.reads_first(config.enabled):
            _charge(meter, steps=1)
            state = reductions.step(config.state, operations[index])
            if isinstance(state, Illegal) or reductions.can_omit(operations[index], config.state, state):
                continue
            linearized = config.linearized | 1 << index
            if cache.add(linearized, state):
                yield Configuration(
                    linearized, state, _find_enabled_after(graph, config.enabled, index, linearized), index
                )
            if reductions.can_skip_alternatives(index, linearized):
                return

    completed, last = _find_completed(operations)
    states_before_last: dict[State, None] = {}
    root = Configuration(
        0, model.initial, tuple(node for node, degree in interruptible(graph.in_degree()) if degree == 0)
    )
    stack = [(root, successors(root))]
    while stack:
        config, untried = stack[-1]
        missing = completed & ~config.linearized
        if not missing:
            return Decision(Answer.LINEARIZABLE, NAME, order=[config.last for config, _ in stack[1:]])
        if missing == 1 << last:
            states_before_last[config.state] = None
        if child := next(untried, None):
            _charge(meter, size=_frame_size(child))
            stack.append((child, successors(child)))
        else:
            meter.bytes -= _frame_size(config)
            stack.pop()
    return Decision(Answer.NOT_LINEARIZABLE, NAME, blocked=last, states=tuple(sorted(states_before_last, key=repr)))


def build_precedence_graph(operations: Sequence[Operation], meter: Meter) -> "nx.DiGraph[int]":
    """Return the transitive reduction of real-time precedence. Raises BudgetExceededError.

    The nodes are indexes. There is an edge from `a` to `b` if `a` returned before `b` was called, and no operation was
    both called and returned in between. O(n log n + edges), with up to n^2 / 4 edges.
    """
    import networkx as nx  # takes longer to import than most histories take to check

    _charge(meter, size=BYTES_PER_NODE * len(operations))
    graph: nx.DiGraph[int] = nx.DiGraph()
    graph.add_nodes_from(interruptible(range(len(operations))))
    latest: list[tuple[int, int]] = []  # (return rank, index) of the direct predecessors of the next call
    pending: list[tuple[int, int, int]] = []  # a heap of (return rank, call rank, index)
    for index in sorted(range(len(operations)), key=lambda index: operations[index].call_rank):
        op = operations[index]
        while pending and pending[0][0] < op.call_rank:
            return_rank, call_rank, returned = heappop(pending)
            latest = [entry for entry in latest if entry[0] > call_rank]
            latest.append((return_rank, returned))
        meter.read_clock()
        _charge(meter, size=BYTES_PER_EDGE * len(latest))
        graph.add_edges_from((earlier, index) for _, earlier in latest)
        if op.returned:
            heappush(pending, (op.return_rank, op.call_rank, index))
    return graph


def _find_enabled_after(
    graph: "nx.DiGraph[int]", enabled: tuple[int, ...], index: int, linearized: int
) -> tuple[int, ...]:
    """Return the operations that are enabled once `index` is linearized. `linearized` includes it."""
    unblocked = [
        later
        for later in graph.successors(index)
        if all(linearized >> earlier & 1 for earlier in graph.predecessors(later))
    ]
    return *(other for other in enabled if other != index), *unblocked


def _find_completed(operations: Sequence[Operation]) -> tuple[int, int]:
    """Return a bit set of the operations that returned, and the index of the last to return."""
    bits = "".join("1" if op.returned else "0" for op in reversed(operations))  # summing bits would be quadratic
    returns = ((op.return_rank, index) for index, op in enumerate(interruptible(operations)) if op.returned)
    return int(bits or "0", 2), max(returns, default=(0, 0))[1]


class _Reductions:
    """Rules that skip part of the search without changing its answer."""

    def __init__(self, operations: Sequence[Operation], model: Model) -> None:
        self._operations = operations
        self._model = model
        self._normalize = model.normalizer(operations) if model.normalizer is not None else None
        self._is_read = [model.is_read_only(op) for op in interruptible(operations)]
        self._commutes = [model.commutes is not None and model.commutes(op) for op in interruptible(operations)]
        self._not_commuting = sorted(
            (op.call_rank, index) for index, op in enumerate(operations) if not self._commutes[index]
        )

    def order_equivalent_operations(self) -> Iterator[tuple[int, int]]:
        """Yield edges that put equal indeterminate operations in call order. They are interchangeable."""
        if hooks_of(self._model).reads_times:
            return
        by_kind: dict[object, list[int]] = {}
        for index, op in enumerate(self._operations):
            if not op.returned:
                by_kind.setdefault(kind_key(op), []).append(index)
        for indexes in by_kind.values():
            yield from pairwise(sorted(indexes, key=lambda index: self._operations[index].call_rank))

    def reads_first(self, enabled: Sequence[int]) -> list[int]:
        """Return the enabled operations with the reads first, since a legal read makes the others unnecessary."""
        return sorted(enabled, key=self._is_read.__getitem__, reverse=True)

    def step(self, state: State, op: Operation) -> State | Illegal:
        """Apply the model, and merge states that no operation of this history can distinguish."""
        after = self._model.step(state, op)
        return after if self._normalize is None or isinstance(after, Illegal) else self._normalize(after)

    def can_omit(self, op: Operation, before: State, after: State) -> bool:
        """Return whether the operation is indeterminate and has no effect here. No linearization needs such a step."""
        return not op.returned and exact_key(before) == exact_key(after)

    def can_skip_alternatives(self, index: int, linearized: int) -> bool:
        """Return whether every linearization with this legal operation later also works with it now.

        That holds for a read, and for an operation that commutes with everything that it does not have to precede.
        """
        if self._is_read[index]:
            return True
        if not self._commutes[index]:
            return False
        remaining_calls = (call for call, other in self._not_commuting if not linearized >> other & 1)
        return self._operations[index].return_rank < next(remaining_calls, NEVER)


class _Cache:
    """The configurations that were visited. Two are equal if they have the same operations and the same state."""

    def __init__(self, operation_count: int, meter: Meter) -> None:
        self._visited: set[tuple[int, object]] = set()
        self._entry_size = operation_count // 8 + BYTES_PER_CACHE_ENTRY
        self._meter = meter

    def add(self, linearized: int, state: State) -> bool:
        """Add a configuration, and return whether it is new. Raises BudgetExceededError."""
        key = linearized, exact_key(state)
        if key in self._visited:
            return False
        _charge(self._meter, size=self._entry_size + estimate_size(state))
        self._visited.add(key)
        return True


def _frame_size(config: Configuration) -> int:
    """Return the approximate bytes that a configuration occupies while it is on the stack."""
    return BYTES_PER_FRAME + 8 * len(config.enabled)


def _charge(meter: Meter, steps: int = 0, size: int = 0) -> None:
    """Count steps and bytes against the budget, and raise BudgetExceededError if it is exceeded."""
    if not meter.spend(steps, size):
        raise BudgetExceededError(meter.exhausted)
