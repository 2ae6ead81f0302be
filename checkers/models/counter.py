"""Counters: the model, totals that a counter cannot have had, and the order that totals show."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from itertools import accumulate

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.values import PLAIN
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, ModelError, State, frozen_initial
from splitbrain.checkers.models.stale_reads import FindAnomaly


def counter(initial: object = None) -> Model:
    """Return a counter: `add` a whole number, which may report the new total, and `read` the total."""
    start = 0 if initial is None else frozen_initial("counter", initial)
    if type(start) is not int:
        raise ModelError(f"model counter: the initial value must be a whole number, not {start!r}")
    return Model(
        "counter",
        start,
        _counter_step,
        datatype="counter",
        operations=frozenset({"add", "read"}),
        reads=frozenset({"read"}),
        commutes=_is_silent_add,
        likely_order=by_totals(start),
        find_anomaly=out_of_bounds(start),
    )


def _is_silent_add(operation: Operation) -> bool:
    one = operation
    return one.f == "add" and (one.status == "info" or one.result is None or one.echoed)


def _counter_step(total: State, operation: Operation) -> State | Illegal:
    assert isinstance(total, int)
    if operation.f == "read":
        return total if operation.status != "ok" or operation.result == total else ILLEGAL
    if type(operation.value) is not int:  # sums of floats depend on the order of additions
        raise ModelError(f"a counter adds whole numbers, not {operation.value!r}")
    after: int = total + operation.value
    reported = operation.status == "ok" and operation.result is not None and not operation.echoed
    return after if not reported or operation.result == after else ILLEGAL


# Totals that a counter cannot have had.
#
# An operation that reports the total must have found everything that was added before it was called. Of the additions
# that overlap with it, or that may have happened, the lowest total includes the negative ones and the highest the
# positive ones. A total outside these bounds contradicts the additions called before the operation returned, whatever
# else was read. O(n log n).


class _Sums:
    """Sums of what was added before a given rank."""

    def __init__(self, adds: Sequence[Operation], rank: Callable[[Operation], int]) -> None:
        ordered = sorted((one for one in paced(adds) if rank(one) != NEVER), key=rank)
        self._ranks = [rank(one) for one in paced(ordered)]
        self._positive = [0, *accumulate(max(0, one.value) for one in paced(ordered))]
        self._negative = [0, *accumulate(min(0, one.value) for one in paced(ordered))]

    def before(self, rank: int) -> tuple[int, int]:
        """Return the sum of the positive and the sum of the negative additions."""
        place = bisect_left(self._ranks, rank)
        return self._positive[place], self._negative[place]


def out_of_bounds(initial: int) -> FindAnomaly:
    """Return the rule for a counter with that initial value."""

    def found(operations: Sequence[Operation]) -> Anomaly | None:
        adds = [one for one in paced(operations) if one.f == "add" and one.status != "fail"]
        if any(type(one.value) is not int for one in paced(adds)):
            return None  # no bounds are known, and the step will say where
        called, returned = _Sums(adds, lambda one: one.call_rank), _Sums(adds, lambda one: one.return_rank)
        reporting = [one for one in paced(operations) if one.returned and reports_total(one)]
        for one in paced(sorted(reporting, key=lambda one: one.return_rank)):
            more, less = called.before(one.return_rank)
            definite_more, definite_less = returned.before(one.call_rank)
            least = initial + definite_more + less
            most = initial + more + definite_less
            if one.f == "add":  # its own addition counts in full
                least, most = least + max(0, one.value), most + min(0, one.value)
            number = type(one.result) is int
            if not (least <= one.result <= most if number else type(one.result) not in PLAIN):
                return _anomaly(one, least, most, adds)
        return None

    return found


def reports_total(one: Operation) -> bool:
    """Return whether the operation reported the total."""
    return one.status == "ok" and (one.f == "read" or (one.result is not None and not one.echoed))


def _anomaly(one: Operation, least: int, most: int, adds: Sequence[Operation]) -> Anomaly:
    core = {other.call_rank: other for other in paced(adds) if _matters(other, one, least)} | {one.call_rank: one}
    bounds = f"between {least} and {most}" if least < most else f"{least}"
    ordered = tuple(core[rank] for rank in sorted(core))
    return Anomaly(
        ordered, one, f", but with everything that was or may have been added until then, the total was {bounds}"
    )


def _matters(add: Operation, one: Operation, least: int) -> bool:
    """Return whether an addition counts towards the bound that was exceeded."""
    if add.return_rank < one.call_rank:
        return True
    is_too_low = type(one.result) is int and one.result < least
    return add.call_rank < one.return_rank and (add.value < 0 if is_too_low else add.value > 0)


# The order of a counter that only grows, from the totals that its reads returned.
#
# Reads follow each other by total. Between two of them, additions of that difference took place: those that returned
# first, of all that had been called in time. If all additions are equal, this finds an order whenever there is one.
# With different ones that would be the subset-sum problem, so that the search may have to decide. O(n log n).


def by_totals(initial: int) -> Callable[[Sequence[Operation]], list[Operation] | None]:
    """Return `likely_order` for a counter with that initial value."""

    def likely_order(operations: Sequence[Operation]) -> list[Operation] | None:
        adds = sorted((one for one in paced(operations) if one.f == "add"), key=_called, reverse=True)
        if any(type(one.value) is not int or one.value < 0 or reports_total(one) for one in paced(adds)):
            return None
        reads = [one for one in paced(operations) if one.f == "read" and one.returned]
        if any(type(one.result) is not int for one in paced(reads)):
            return None
        reads.sort(key=lambda one: one.result)  # equals stay in order of their calls
        return _with_adds(reads, adds, initial)

    return likely_order


def _with_adds(reads: Sequence[Operation], adds: list[Operation], total: int) -> list[Operation] | None:
    """Return the reads with the additions between them. `adds` has the one that was called first at its end."""
    order: list[Operation] = []
    called: list[tuple[int, int, Operation]] = []
    limits = [*accumulate((one.return_rank for one in paced(reversed(reads))), min, initial=NEVER)][::-1]
    for read, limit in paced(zip(reads, limits[:-1], strict=True)):
        while adds and adds[-1].call_rank < limit:
            one = adds.pop()
            heappush(called, (one.return_rank, one.call_rank, one))
        while called and total + called[0][2].value <= read.result and (total < read.result or _is_due(called, read)):
            order.append(heappop(called)[2])
            total += order[-1].value
        if total != read.result:
            return None
        order.append(read)
    rest = [one for *_, one in called if one.returned] + [one for one in paced(adds) if one.returned]
    return [*order, *sorted(rest, key=_called)]


def _is_due(called: Sequence[tuple[int, int, Operation]], read: Operation) -> bool:
    """Return whether the next addition, which must then be one of 0, had returned before the read was called."""
    return called[0][0] < read.call_rank


def _called(operation: Operation) -> int:
    return operation.call_rank
