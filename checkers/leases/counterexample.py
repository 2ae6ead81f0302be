"""Find a few operations that show why the search has rejected a history, and explain them.

The usual counterexample is a pair, such as two grants within one lease. A pair counts if its operations contradict
each other whatever came before, and if no other operation of the history can come between them and help.

Otherwise the counterexample is a stretch of the history around the blocked operation. Cutting it out is sound, since
the stretch may begin with any value and any lease, and an operation that crosses a cut becomes indeterminate.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from splitbrain.checkers.budget import Meter, interruptible
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.history import as_pending
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.history.times import TimeFormatter, TimeSpan
from splitbrain.checkers.leases.deadlines import has_timed_lease
from splitbrain.checkers.leases.model import Specification, latest_moment
from splitbrain.checkers.leases.search import search
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.model import ILLEGAL, Model, State

_MAX_TRIED_PAIRS = 20
"""Each pair that contradicts itself takes a pass over the history, to look for operations that could help."""
_MAX_NEIGHBOURS = 2000
_MAX_MINIMIZED_OPERATIONS = 100
_TIMED_ANOMALIES = (AnomalyName.TWO_HOLDERS, AnomalyName.EARLY_EXPIRY)


class Counterexample(NamedTuple):
    """A `window` of operations that the `judge` rejects. The `sentence` explains why, beginning with `blocked`."""

    window: Sequence[Operation]
    blocked: Operation
    judge: Model
    sentence: str
    anomaly: AnomalyName | None = None
    is_minimal: bool = False


def find_conflict(
    operations: Sequence[Operation], blocked: Operation, specification: Specification, span: TimeSpan
) -> Counterexample | None:
    """Return a counterexample of `blocked` and at most one other operation. It needs no search, and may not exist."""
    relaxed = specification._replace(datatype=specification.datatype.select(operations, is_relaxed=True))
    return _find_single(operations, blocked, relaxed) or _find_pair(operations, blocked, relaxed, span)


def _find_single(
    operations: Sequence[Operation], blocked: Operation, specification: Specification
) -> Counterexample | None:
    """Return the blocked operation alone, if neither the initial value nor any operation can make it legal."""
    datatype = specification.datatype
    judge = specification.build_model([datatype.initial])
    if _is_legal(judge, blocked) or _has_helper(operations, None, blocked, specification):
        return None
    anomaly, clause = datatype.explain(None, blocked)
    return Counterexample([blocked], blocked, judge, describe_operation(blocked) + clause, anomaly, is_minimal=True)


def _find_pair(
    operations: Sequence[Operation], blocked: Operation, specification: Specification, span: TimeSpan
) -> Counterexample | None:
    for other, judge in islice(_list_conflicts(operations, blocked, specification), _MAX_TRIED_PAIRS):
        if not any(_has_helper(operations, *order, specification) for order in _list_orders(other, blocked)):
            first, second = sorted([other, blocked], key=lambda op: op.return_rank)
            anomaly, sentence = _explain_pair(first, second, specification, span)
            window = sorted([first, second], key=lambda op: op.call_rank)
            return Counterexample(window, second, judge, sentence, anomaly, is_minimal=True)
    return None


def _list_conflicts(
    operations: Sequence[Operation], blocked: Operation, specification: Specification
) -> Iterator[tuple[Operation, Model]]:
    """Yield each operation that contradicts `blocked` if there are no others, with the model that rejects the two.

    An update explains more than a read, so the latest updates come first.
    """
    datatype = specification.datatype
    earlier = [op for op in reversed(operations) if op.returned and op.call_rank < blocked.return_rank]
    updates = [op for op in earlier if not datatype.is_query(op)]
    queries = [op for op in earlier if datatype.is_query(op)]
    for group in (updates, queries):
        conflicts = (_judge_pair(other, blocked, specification) for other in group[:_MAX_NEIGHBOURS])
        yield from islice(filter(None, conflicts), _MAX_TRIED_PAIRS // 2)


def _judge_pair(other: Operation, blocked: Operation, specification: Specification) -> tuple[Operation, Model] | None:
    if other.call_rank == blocked.call_rank:
        return None
    judge = specification.build_model(specification.datatype.list_start_values([other, blocked]))
    return None if any(_is_legal(judge, *order) for order in _list_orders(other, blocked)) else (other, judge)


def _list_orders(one: Operation, other: Operation) -> list[tuple[Operation, Operation]]:
    """Return the orders of two operations that respect real time."""
    return [(first, second) for first, second in ((one, other), (other, one)) if first.call_rank < second.return_rank]


def _is_legal(model: Model, *order: Operation) -> bool:
    state: State = model.initial
    for op in order:
        state = model.step(state, op)
        if state is ILLEGAL:
            return False
    return True


def _has_helper(
    operations: Sequence[Operation], first: Operation | None, second: Operation, specification: Specification
) -> bool:
    """Return whether another operation can come between `first` and `second`, and may make `second` legal."""
    begin = -1 if first is None else first.call_rank
    pair = {begin, second.call_rank}
    between = (op for op in interruptible(operations) if op.return_rank > begin and op.call_rank < second.return_rank)
    return any(op.call_rank not in pair and specification.datatype.may_enable(op, first, second) for op in between)


def _explain_pair(
    first: Operation, second: Operation, specification: Specification, span: TimeSpan
) -> tuple[AnomalyName | None, str]:
    anomaly, clause = specification.datatype.explain(first, second)
    if anomaly not in _TIMED_ANOMALIES or not has_timed_lease(first):
        return anomaly, f"{describe_operation(second)} after {describe_operation(first)}{clause}"

    assert first.call_time is not None
    assert first.lease is not None
    times = TimeFormatter([first, second], span)
    gap = times.format_duration(latest_moment(second) - first.call_time)
    length = times.format_duration(first.lease)
    margin = times.format_duration(specification.deadlines.find_margin(first.lease))
    order = f"{describe_operation(second)} at most {gap} after {describe_operation(first)}"
    return anomaly, f"{order}, with a lease of {length} and a margin of {margin}{clause}"


def find_stretch(
    operations: Sequence[Operation], blocked: Operation, specification: Specification, meter: Meter
) -> Counterexample:
    """Return a short illegal stretch of a history that the search has rejected. Raises BudgetExceededError."""
    sentence = f"{describe_operation(blocked)}, which no order of these operations and their expiries allows"
    for window, has_beginning in _list_stretches(operations, blocked):
        datatype = specification.datatype.select(window, is_relaxed=not has_beginning)
        judged_by = specification._replace(datatype=datatype)
        start_values = [datatype.initial] if has_beginning else datatype.list_start_values(window)
        outcome = search(window, judged_by, start_values, meter)
        if outcome.witness is None:
            useful = [op for op in window if op.returned or op.call_rank in outcome.tried]
            reduced = _reduce(useful, blocked, judged_by, start_values, meter)
            return Counterexample(reduced, blocked, judged_by.build_model(start_values), sentence)
    raise AssertionError("the search has rejected the whole history")


def _list_stretches(operations: Sequence[Operation], blocked: Operation) -> Iterator[tuple[list[Operation], bool]]:
    """Yield stretches that grow to the whole history, and whether each includes the beginning of the history."""
    last_rank = max(op.return_rank for op in operations if op.returned)
    reach = 2
    while True:
        begin = blocked.call_rank - reach
        for end in (blocked.return_rank, blocked.return_rank + reach):
            window = [op for op in interruptible(operations) if op.return_rank >= begin and op.call_rank <= end]
            inside = [op if op.call_rank >= begin and op.return_rank <= end else _make_optional(op) for op in window]
            yield list(filter(None, inside)), begin <= operations[0].call_rank
        if begin <= operations[0].call_rank and end >= last_rank:
            return
        reach *= 2


def _make_optional(op: Operation) -> Operation | None:
    """Return the operation as indeterminate, or None if it would then have no effect."""
    if op.status == "fail" or op.f in ("read", "get"):
        return None
    return as_pending(op) if op.returned else op


def _reduce(
    window: Sequence[Operation],
    blocked: Operation,
    specification: Specification,
    start_values: Collection[State],
    meter: Meter,
) -> Sequence[Operation]:
    """Drop the queries that the violation does not need. Dropping a query cannot create a violation."""
    if len(window) > _MAX_MINIMIZED_OPERATIONS:
        return window
    for query in [op for op in window if specification.datatype.is_query(op) and op is not blocked]:
        rest = [op for op in window if op is not query]
        if search(rest, specification, start_values, meter).witness is None:
            window = rest
    return window
