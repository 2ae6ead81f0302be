"""The counter model: add an integer, and read the total. Its hints bound and order operations by their totals."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from itertools import accumulate
from types import NoneType
from typing import ClassVar

from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.values import PLAIN, as_integer
from splitbrain.checkers.models.hints import FindAnomaly
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, ModelError, State, freeze_initial
from splitbrain.checkers.models.properties import FINAL_READ
from splitbrain.checkers.models.replies.normalize import normalize_replies, replace_operations
from splitbrain.checkers.models.schema import NULL, NUMBER, Schema


def counter(initial: object = None) -> Model:
    """Return a counter: `add` an integer, optionally reporting the new total, and `read` the total.

    A read of null means 0.
    """
    start = 0 if initial is None else as_integer(freeze_initial("counter", initial))
    if type(start) is not int:
        raise ModelError(f"model counter: the initial value must be an integer, not {start!r}")
    return Model(
        "counter",
        start,
        _counter_step,
        datatype="counter",
        operations=frozenset({"add", "read"}),
        reads=frozenset({"read"}),
        commutes=_is_silent_add,
        likely_order=_order_by_totals(start),
        find_anomaly=_out_of_bounds_finder(start),
    )


def _is_silent_add(operation: Operation) -> bool:
    """Return whether the operation is an `add` that does not report the new total."""
    return operation.f == "add" and (operation.status == "info" or operation.result is None or operation.echoed)


def _counter_step(total: State, operation: Operation) -> State | Illegal:
    """Return the total after an `add` or `read`, or ILLEGAL if the operation reported a different total."""
    assert isinstance(total, int)
    if operation.f == "read":
        return total if operation.status != "ok" or operation.result == total else ILLEGAL
    if type(operation.value) is not int:  # sums of floats depend on the order of additions
        raise ModelError(f"a counter adds integers, not {operation.value!r}")
    after: int = total + operation.value
    reported = operation.status == "ok" and operation.result is not None and not operation.echoed
    return after if not reported or operation.result == after else ILLEGAL


def _normalize_counter(history: History, model: Model) -> History:
    """Return the history with the shared conventions applied, and with amounts and totals such as 3.0 as integers."""
    operations = history.operations
    if isinstance(operations, RecordedOperations):
        has_floats = float in map(type, operations.recording.table.interned)
    else:
        has_floats = any(type(op.value) is float or type(op.result) is float for op in history)
    if has_floats:
        converted = [replace(op, value=as_integer(op.value), result=as_integer(op.result)) for op in history]
        history = replace_operations(history, converted)
    history = normalize_replies(history, model, synonyms={FINAL_READ: "read"}, acknowledged="add")
    return _replace_null_totals(history)


def _replace_null_totals(history: History) -> History:
    """Return the history with 0 for each read of null, which is how stores report a counter that does not exist."""
    types = {type(op.result) for op in interruptible(history.columns.kinds) if _is_answered_read(op)}
    if NoneType not in types:
        return history
    if int not in types and len(types) > 1:
        # The client records every total in a wrong type. A 0 among them would put the blame on the system.
        return history
    operations = list(history)
    for index, op in enumerate(operations):
        if _is_answered_read(op) and op.result is None:
            operations[index] = replace(op, result=0, echoed=False)
    return replace_operations(history, operations)


def _is_answered_read(op: Operation) -> bool:
    return op.f == "read" and op.status == "ok"


class _CounterSchema(Schema):
    result_types: ClassVar = {"read": (NUMBER,), "add": (NUMBER, NULL)}

    def without_mistyped(self, op: Operation, is_well_typed: Callable[[object], bool]) -> Operation | None:
        return replace(op, result=None) if op.f == "add" else None


Hooks(
    eventual="eventual-counter",
    normalize=_normalize_counter,
    schema=_CounterSchema(),
).attach_to(_counter_step)


# Bounds on the totals that a counter can report.
#
# A reported total must include every addition that returned before the reporting operation was called. Of the
# concurrent and indeterminate additions, the lower bound includes the negative ones and the upper bound the positive
# ones. A total outside these bounds contradicts the additions called before the operation returned, regardless of any
# other read. O(n log n).


class _PrefixSums:
    """Prefix sums of the additions, ordered by call rank or by return rank."""

    def __init__(self, adds: Sequence[Operation], rank: Callable[[Operation], int]) -> None:
        ordered = sorted((op for op in interruptible(adds) if rank(op) != NEVER), key=rank)
        self._ranks = [rank(op) for op in interruptible(ordered)]
        self._positive = [0, *accumulate(max(0, op.value) for op in interruptible(ordered))]
        self._negative = [0, *accumulate(min(0, op.value) for op in interruptible(ordered))]

    def sums_before(self, rank: int) -> tuple[int, int]:
        """Return the sums of the positive and of the negative additions before `rank`."""
        index = bisect_left(self._ranks, rank)
        return self._positive[index], self._negative[index]


def _out_of_bounds_finder(initial: int) -> FindAnomaly:
    """Return a `find_anomaly` hint that finds the first reported total outside its bounds."""

    def find_anomaly(operations: Sequence[Operation]) -> Anomaly | None:
        adds = [op for op in interruptible(operations) if op.f == "add" and op.status != "fail"]
        if any(type(op.value) is not int for op in interruptible(adds)):
            return None  # no bounds can be computed; the step function reports the malformed operation
        called = _PrefixSums(adds, lambda op: op.call_rank)
        returned = _PrefixSums(adds, lambda op: op.return_rank)
        reporting = [op for op in interruptible(operations) if op.returned and reports_total(op)]
        for op in interruptible(sorted(reporting, key=lambda op: op.return_rank)):
            called_positive, called_negative = called.sums_before(op.return_rank)
            returned_positive, returned_negative = returned.sums_before(op.call_rank)
            low = initial + returned_positive + called_negative
            high = initial + called_positive + returned_negative
            if op.f == "add":  # its own addition counts in full
                low += max(0, op.value)
                high += min(0, op.value)
            is_integer = type(op.result) is int
            if not (low <= op.result <= high if is_integer else type(op.result) not in PLAIN):
                return _build_out_of_bounds_anomaly(op, low, high, adds)
        return None

    return find_anomaly


def reports_total(op: Operation) -> bool:
    """Return whether the operation reported the total."""
    return op.status == "ok" and (op.f == "read" or (op.result is not None and not op.echoed))


def _build_out_of_bounds_anomaly(op: Operation, low: int, high: int, adds: Sequence[Operation]) -> Anomaly:
    """Return the anomaly for an operation that reported a total outside `low`..`high`."""
    core = {other.call_rank: other for other in interruptible(adds) if _affects_bound(other, op, low)} | {
        op.call_rank: op
    }
    bounds = f"between {low} and {high}" if low < high else f"{low}"
    ordered = tuple(core[rank] for rank in sorted(core))
    return Anomaly(ordered, op, f", but given the definite and possible additions until then, the total was {bounds}")


def _affects_bound(add: Operation, op: Operation, low: int) -> bool:
    """Return whether `add` contributes to the bound that `op` violated."""
    if add.return_rank < op.call_rank:
        return True
    is_too_low = type(op.result) is int and op.result < low
    return add.call_rank < op.return_rank and (add.value < 0 if is_too_low else add.value > 0)


# A likely order for a counter that only grows, derived from the totals that its reads returned.
#
# Reads are sorted by total. The gap between two reads is filled with the additions that returned first, among those
# that were called early enough. If all additions are equal, this finds a linearization whenever one exists. With
# different amounts the problem is subset sum, so the search may have to decide. O(n log n).


def _order_by_totals(initial: int) -> Callable[[Sequence[Operation]], list[Operation] | None]:
    """Return a `likely_order` hint that orders a counter's operations by the totals that they reported."""

    def likely_order(operations: Sequence[Operation]) -> list[Operation] | None:
        adds = sorted((op for op in interruptible(operations) if op.f == "add"), key=_call_rank, reverse=True)
        if any(type(op.value) is not int or op.value < 0 or reports_total(op) for op in interruptible(adds)):
            return None
        reads = [op for op in interruptible(operations) if op.f == "read" and op.returned]
        if any(type(op.result) is not int for op in interruptible(reads)):
            return None
        reads.sort(key=lambda op: op.result)  # stable: equal totals stay in call order
        return _interleave_adds(reads, adds, initial)

    return likely_order


def _interleave_adds(reads: Sequence[Operation], adds: list[Operation], total: int) -> list[Operation] | None:
    """Insert additions between the sorted reads so that each read sees its total; return None if that fails.

    `adds` is sorted by descending call rank, and is consumed.
    """
    order: list[Operation] = []
    called: list[tuple[int, int, Operation]] = []
    limits = [*accumulate((op.return_rank for op in interruptible(reversed(reads))), min, initial=NEVER)][::-1]
    for read, limit in interruptible(zip(reads, limits[:-1], strict=True)):
        while adds and adds[-1].call_rank < limit:
            op = adds.pop()
            heappush(called, (op.return_rank, op.call_rank, op))
        while called and total + called[0][2].value <= read.result and (total < read.result or _is_due(called, read)):
            order.append(heappop(called)[2])
            total += order[-1].value
        if total != read.result:
            return None
        order.append(read)
    rest = [op for *_, op in called if op.returned] + [op for op in interruptible(adds) if op.returned]
    return [*order, *sorted(rest, key=_call_rank)]


def _is_due(called: Sequence[tuple[int, int, Operation]], read: Operation) -> bool:
    """Return whether the next addition, whose amount must be 0 here, returned before the read was called."""
    return called[0][0] < read.call_rank


def _call_rank(operation: Operation) -> int:
    return operation.call_rank
