"""Convert the times of a history to the milliseconds that a page shows."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display_times import MIN_NANOSECOND_SPAN


class TimeScale(NamedTuple):
    """Converts the times of a history to milliseconds. Without times, the order of events is used."""

    start: float
    per_ms: float
    is_timed: bool

    @classmethod
    def from_history(cls, history: History) -> TimeScale:
        """Return the scale of a history. It is timed only if the times look like nanoseconds; else ranks are used."""
        if not len(history):
            return cls(0, 1, is_timed=False)
        first, last = history.operations[0], history.operations[-1]
        if first.call_time is None or last.call_time is None:
            return cls(0, 1, is_timed=False)
        in_ns = isinstance(last.call_time, int) and last.call_time - first.call_time >= MIN_NANOSECOND_SPAN
        return cls(min(first.call_time, 0), 1e6, is_timed=True) if in_ns else cls(0, 1, is_timed=False)

    def to_ms(self, time: float) -> float:
        """Return a time of the history, or a rank if it has no times, in milliseconds."""
        return (time - self.start) / self.per_ms

    def to_ms_list(self, times: Iterable[float]) -> list[float]:
        """Convert many times at once, faster than calling `to_ms` for each."""
        start, per_ms = self.start, self.per_ms
        return [(time - start) / per_ms for time in times]

    def call_ms(self, op: Operation) -> float:
        """Return the time of the operation's call in milliseconds, or its rank if it has no time."""
        return self.to_ms(op.call_time) if self.is_timed and op.call_time is not None else float(op.call_rank)

    def return_ms(self, op: Operation) -> float | None:
        """Return the time of the operation's return in milliseconds, or else its rank. None if it never returned."""
        if not op.returned:
            return None
        return self.to_ms(op.return_time) if self.is_timed and op.return_time is not None else float(op.return_rank)
