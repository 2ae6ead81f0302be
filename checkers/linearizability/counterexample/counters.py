"""Shorten the counterexample of a counter. No addition can be deleted, but most can be replaced by their sum.

Additions that returned before the first read was called become part of the initial value. Any other omitted addition
may have taken effect at any time, never, or in part. That only allows more histories, so whatever is rejected then was
rejected before.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.checkers.budget import Meter, interruptible
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.linearizability.counterexample.minimize import Subhistory
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.wing_gong import search
from splitbrain.checkers.models import ILLEGAL, Illegal, Model
from splitbrain.checkers.models.counter import reports_total

MAX_UNSUMMARIZED = 10  # operations
READ_COUNTS_TRIED = (1, 2, 4, 8, 16, 32, 64)
MAX_KEPT_ADDITIONS = 100
STEPS_PER_TEST = 5_000


class Total(NamedTuple):
    """A total of `known`, plus between `min_extra` and `max_extra` from omitted additions."""

    known: int
    min_extra: int
    max_extra: int

    def __repr__(self) -> str:
        low = self.known + self.min_extra
        high = self.known + self.max_extra
        return f"between {low} and {high}" if low < high else f"{low}"


def can_summarize(model: Model) -> bool:
    """Return whether `summarize_additions` applies to counterexamples of this model."""
    return model.datatype == "counter"


def summarize_additions(example: Subhistory, explanation: str, initial: int, meter: Meter) -> tuple[Subhistory, str]:
    """Return a short counterexample with the same contradiction and its explanation, or the given ones.

    The short one comes with its own model, which allows for any effect of the omitted additions.
    """
    operations = list(example.operations)
    adds = [op for op in operations if op.f == "add"]
    if len(operations) <= MAX_UNSUMMARIZED or any(type(op.value) is not int for op in interruptible(adds)):
        return example, explanation

    def is_rejected(kept: Sequence[Operation]) -> bool:
        return (
            search(kept, _build_bounded_counter(kept, adds, initial), meter.part(steps=STEPS_PER_TEST)).answer
            is Answer.NOT_LINEARIZABLE
        )

    totals = sorted(filter(reports_total, operations), key=lambda op: op.return_rank)
    kept = next(filter(is_rejected, _list_candidates(totals, adds, meter)), None)
    if kept is None:
        return example, explanation
    blocked = totals[-1]
    for op in kept:
        rest = [other for other in kept if other is not op]
        if op is not blocked and meter.read_clock() and is_rejected(rest):
            kept = rest
    before = [op for op in kept if op is not blocked and reports_total(op)]
    # One addition of each outcome stays, so that signatures see them all.
    examples = {op.status: op for op in interruptible(adds) if not reports_total(op)}
    kept = sorted({*kept, *examples.values()}, key=lambda op: op.call_rank)
    bounded_counter = _build_bounded_counter(kept, adds, initial)
    hidden = len(adds) - sum(op.f == "add" for op in kept)
    if not explanation:
        although = (
            f", although {describe_operation(before[0])}"
            if len(before) == 1
            else ", which no order of the operations allows"
        )
        explanation = (
            f"{although}; with only the {hidden} additions that are not shown, the total is {bounded_counter.initial!r}"
            if hidden
            else although
        )
    elif hidden:
        explanation += f"; {hidden} of these additions are not shown"
    return Subhistory(kept, bounded_counter), explanation


def _list_candidates(totals: list[Operation], adds: Sequence[Operation], meter: Meter) -> Iterator[list[Operation]]:
    """Yield more and more of the last reads, each time without and with the additions that overlap them."""
    for count in READ_COUNTS_TRIED:
        kept = totals[-count:]
        yield kept
        start = min(op.call_rank for op in kept)
        during = [op for op in interruptible(adds) if op.return_rank > start and op not in kept]
        for more in ([op for op in during if op.returned], during):
            if 0 < len(more) <= MAX_KEPT_ADDITIONS:
                yield [*kept, *more]
        if count >= len(totals) or not meter.read_clock():
            return


def _build_bounded_counter(kept: Sequence[Operation], adds: Sequence[Operation], initial: int) -> Model:
    """Return a counter model that allows for any effect of the additions that are not kept."""
    start = min(op.call_rank for op in kept if reports_total(op))
    shown = {op.call_rank for op in kept}
    before = sum(op.value for op in interruptible(adds) if op.return_rank < start and op.call_rank not in shown)
    omitted = [op.value for op in interruptible(adds) if op.return_rank > start and op.call_rank not in shown]
    down = sum(min(0, value) for value in omitted)
    up = sum(max(0, value) for value in omitted)

    def step(total: Total, operation: Operation) -> Total | Illegal:
        known = total.known + (operation.value if operation.f == "add" else 0)
        if not reports_total(operation):
            return total._replace(known=known)
        if (
            not isinstance(operation.result, int | float)
            or not total.min_extra <= operation.result - known <= total.max_extra
        ):
            return ILLEGAL
        extra = int(operation.result - known)
        return Total(known, max(down, extra + down), min(up, extra + up))

    return Model("counter", Total(initial + before, down, up), step, commutes=lambda op: not reports_total(op))
