"""Check the totals that a counter reports against the bounds that its additions allow."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from itertools import accumulate

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.hashable_values import PLAIN
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.models.find_stale_reads import FindAnomaly
from splitbrain.checkers.models.model import Anomaly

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


def out_of_bounds_finder(initial: int) -> FindAnomaly:
    """Return a `find_anomaly` hint that finds the first reported total outside its bounds."""

    def find_anomaly(operations: Sequence[Operation]) -> Anomaly | None:
        adds = [op for op in interruptible(operations) if op.f == "add" and op.status != "fail"]
        if any(type(op.value) is not int for op in interruptible(adds)):
            return None  # no bounds can be computed; the step function reports the malformed operation
        called, returned = _PrefixSums(adds, lambda op: op.call_rank), _PrefixSums(adds, lambda op: op.return_rank)
        reporting = [op for op in interruptible(operations) if op.returned and reports_total(op)]
        for op in interruptible(sorted(reporting, key=lambda op: op.return_rank)):
            called_positive, called_negative = called.sums_before(op.return_rank)
            returned_positive, returned_negative = returned.sums_before(op.call_rank)
            low = initial + returned_positive + called_negative
            high = initial + called_positive + returned_negative
            if op.f == "add":  # its own addition counts in full
                low, high = low + max(0, op.value), high + min(0, op.value)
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
