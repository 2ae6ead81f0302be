"""Operations as columns, small enough for a page.

A long history is thinned: everything around the counterexample is kept, and every n-th of the other operations.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display import format_argument, format_outcome
from splitbrain.checkers.history.display_times import MIN_NANOSECOND_SPAN
from splitbrain.harness.escape import short
from splitbrain.harness.report.page.data import OperationColumns

MOST_OPERATIONS = 100_000
_MOST_CHARACTERS = 200
_STATUS = {"ok": 0, "fail": 1, "info": 2}


class Scale(NamedTuple):
    """Converts the times of a history to milliseconds. Without times, the order of events is used."""

    start: float
    per_ms: float
    timed: bool

    @classmethod
    def of(cls, history: History) -> Scale:
        """Return the scale of a history whose times are in nanoseconds, or in any unit of its own."""
        if not len(history):
            return cls(0, 1, timed=False)
        first, last = history.operations[0], history.operations[-1]
        if first.call_time is None or last.call_time is None:
            return cls(0, 1, timed=False)
        in_ns = isinstance(last.call_time, int) and last.call_time - first.call_time >= MIN_NANOSECOND_SPAN
        return cls(min(first.call_time, 0) if in_ns else first.call_time, 1e6 if in_ns else 1, timed=in_ns)

    def ms(self, moment: float) -> float:
        """Return a time of the history, or a rank if it has no times, in milliseconds."""
        return (moment - self.start) / self.per_ms

    def all_ms(self, moments: Iterable[float]) -> list[float]:
        """Return the same for many, fast."""
        start, per_ms = self.start, self.per_ms
        return [(moment - start) / per_ms for moment in moments]

    def call_ms(self, one: Operation) -> float:
        return self.ms(one.call_time) if self.timed and one.call_time is not None else float(one.call_rank)

    def return_ms(self, one: Operation) -> float | None:
        if not one.returned:
            return None
        return self.ms(one.return_time) if self.timed and one.return_time is not None else float(one.return_rank)


def thinned(count: int, centre: int | None, always: Sequence[int] = (), most: int = MOST_OPERATIONS) -> Sequence[int]:
    """Return the places to keep of `count` operations: half of them around `centre`, the others evenly spread.

    Those in `always` are kept in any case.
    """
    if count <= most:
        return range(count)
    near = range(0) if centre is None else range(max(0, centre - most // 4), min(count, centre + most // 4))
    stride = -(-count // (most - len(near)))
    return sorted({*near, *always, *range(0, count, stride)})


class _Texts:
    """Numbers for texts, each kept once."""

    def __init__(self) -> None:
        self.numbers: dict[str, int] = {}
        self._known: dict[str, int] = {}

    def number(self, text: str) -> int:
        if not text:
            return -1
        number = self._known.get(text)
        if number is None:
            number = self._known[text] = self.numbers.setdefault(short(text, _MOST_CHARACTERS), len(self.numbers))
        return number


def columns(operations: Iterable[Operation], scale: Scale) -> OperationColumns:
    """Return the columns of these operations, which are in order of their calls."""
    texts = _Texts()
    made = OperationColumns()
    before_us = 0
    for one in operations:
        call_us = max(before_us, round(scale.call_ms(one) * 1000))
        return_ms = scale.return_ms(one)
        made.call_us.append(call_us - before_us)
        made.took_us.append(-1 if return_ms is None else max(0, round(return_ms * 1000) - call_us))
        made.process.append(texts.number(str(one.process)))
        made.f.append(texts.number(str(one.f)))
        made.key.append(texts.number("" if one.key is None else str(one.key)))
        made.status.append(_STATUS[one.status])
        made.argument.append(texts.number(format_argument(one.f, None, one.value).strip()))
        made.answer.append(texts.number(format_outcome(one).strip()))
        made.line.append(one.line)
        made.return_line.append(one.return_line)
        before_us = call_us
    made.texts.extend(texts.numbers)
    return made
