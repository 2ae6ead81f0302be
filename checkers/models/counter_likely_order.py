"""Derive a likely order of a counter's operations from the totals that they report."""

from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from itertools import accumulate

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.models.counter_bounds import reports_total

# A likely order for a counter that only grows, derived from the totals that its reads returned.
#
# Reads are sorted by total. The gap between two reads is filled with the additions that returned first, among those
# that were called early enough. If all additions are equal, this finds a linearization whenever one exists. With
# different amounts the problem is subset sum, so the search may have to decide. O(n log n).


def order_by_totals(initial: int) -> Callable[[Sequence[Operation]], list[Operation] | None]:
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
