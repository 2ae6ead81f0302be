"""Short windows of counters. No addition can be deleted from a history, but most can be summed up.

Those that returned before the first total was asked for go into the initial value. All others that are left out may
have taken place at any time, or never, or in part. That only allows more, so what is refuted then was refuted before.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.checkers.budget import Meter, paced
from splitbrain.checkers.history.describe import did
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.linearizability.counterexample.minimize import FailingWindow
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.wing_gong import search
from splitbrain.checkers.models import ILLEGAL, Illegal, Model
from splitbrain.checkers.models.counter import reports_total

SHORT = 10  # operations of a window that is shown as it is
TOTALS_TRIED = (1, 2, 4, 8, 16, 32, 64)
MOST_KEPT, STEPS_A_TEST = 100, 5_000


class Total(NamedTuple):
    """A total of `known` and, from additions that are not shown, between `least` and `most` more."""

    known: int
    least: int
    most: int

    def __repr__(self) -> str:
        low, high = self.known + self.least, self.known + self.most
        return f"between {low} and {high}" if low < high else f"{low}"


def summed_up(window: FailingWindow, why: str, initial: int, meter: Meter) -> tuple[FailingWindow, str]:
    """Return a short window with the same contradiction and its explanation, or those that were given."""
    operations = list(window.operations)
    adds = [one for one in operations if one.f == "add"]
    if len(operations) <= SHORT or any(type(one.value) is not int for one in paced(adds)):
        return window, why

    def is_refuted(kept: Sequence[Operation]) -> bool:
        return search(kept, _judge(kept, adds, initial), meter.part(steps=STEPS_A_TEST)).answer is Answer.REFUTED

    totals = sorted(filter(reports_total, operations), key=lambda one: one.return_rank)
    kept = next(filter(is_refuted, _candidates(totals, adds, meter)), None)
    if kept is None:
        return window, why
    blocked = totals[-1]
    for one in kept:
        rest = [other for other in kept if other is not one]
        if one is not blocked and meter.read_clock() and is_refuted(rest):
            kept = rest
    before = [one for one in kept if one is not blocked and reports_total(one)]
    # One addition of each outcome stays, so that signatures see them all.
    examples = {one.status: one for one in paced(adds) if not reports_total(one)}
    kept = sorted({*kept, *examples.values()}, key=lambda one: one.call_rank)
    judge, hidden = _judge(kept, adds, initial), len(adds) - sum(one.f == "add" for one in kept)
    if not why:
        although = f", although {did(before[0])}" if len(before) == 1 else ", which no order of the operations allows"
        why = (
            f"{although}; with only the {hidden} additions that are not shown, the total is {judge.initial!r}"
            if hidden
            else although
        )
    elif hidden:
        why += f"; {hidden} of these additions are not shown"
    return FailingWindow(kept, judge), why


def _candidates(totals: list[Operation], adds: Sequence[Operation], meter: Meter) -> Iterator[list[Operation]]:
    """Yield more and more of the last totals, without and with the additions that overlap them."""
    for count in TOTALS_TRIED:
        kept = totals[-count:]
        yield kept
        start = min(one.call_rank for one in kept)
        during = [one for one in paced(adds) if one.return_rank > start and one not in kept]
        for more in ([one for one in during if one.returned], during):
            if 0 < len(more) <= MOST_KEPT:
                yield [*kept, *more]
        if count >= len(totals) or not meter.read_clock():
            return


def _judge(kept: Sequence[Operation], adds: Sequence[Operation], initial: int) -> Model:
    """Return a counter that accounts for the additions that are not kept."""
    start, shown = min(one.call_rank for one in kept if reports_total(one)), {one.call_rank for one in kept}
    before = sum(one.value for one in paced(adds) if one.return_rank < start and one.call_rank not in shown)
    loose = [one.value for one in paced(adds) if one.return_rank > start and one.call_rank not in shown]
    down, up = sum(min(0, value) for value in loose), sum(max(0, value) for value in loose)

    def step(total: Total, operation: Operation) -> Total | Illegal:
        known = total.known + (operation.value if operation.f == "add" else 0)
        if not reports_total(operation):
            return total._replace(known=known)
        if not isinstance(operation.result, int | float) or not total.least <= operation.result - known <= total.most:
            return ILLEGAL
        taken = int(operation.result - known)
        return Total(known, max(down, taken + down), min(up, taken + up))

    return Model("counter", Total(initial + before, down, up), step, commutes=lambda one: not reports_total(one))
