"""Times as they are printed in windows.

Small whole numbers, such as lines of a log, are printed as they are. If a run spans a million units or more, they are
taken for nanoseconds, and printed in milliseconds since the start.
"""

from collections.abc import Iterable
from typing import NamedTuple

from splitbrain.checkers.history.operation import Operation

NANOSECONDS = 1_000_000  # units from which on a run is taken to be in nanoseconds
NS_A_MS = 1e6
CLOCK_NS = 10**15
"""Nanoseconds from here on are the time of a clock; smaller ones were counted from the start of a run, as in Jepsen."""


class TimeSpan(NamedTuple):
    """When a run began and when its last operation was called, in the unit of its times; 0 if unknown."""

    start: float = 0
    last: float = 0


UNKNOWN_SPAN = TimeSpan()


class Times:
    """The times of some operations in readable form, or their lines if a time is missing.

    `unit` belongs in the title above them, `suffix` behind a single time. Both are "" if the unit is unknown.
    """

    def __init__(self, operations: Iterable[Operation], span: TimeSpan) -> None:
        ones = list(operations)
        self._timed = all(
            one.call_time is not None and (one.return_time is not None or not one.returned) for one in ones
        )
        ends = [time for one in ones for time in (one.call_time, one.return_time) if time is not None]
        start, last = span.start, max([span.last, *ends])
        self._in_ms = self._timed and all(isinstance(time, int) for time in ends) and last - start >= NANOSECONDS
        is_clock = start >= CLOCK_NS if self._in_ms else abs(last) >= NANOSECONDS or any(map(_is_fraction, ends))
        self._start = start if is_clock else 0
        self.unit = ", times in ms" if self._in_ms else "" if self._timed else ", by line"
        self.suffix = " ms" if self._in_ms else ""

    def called(self, operation: Operation) -> str:
        """Return when the operation was called."""
        time = operation.call_time
        return self._of(time) if self._timed and time is not None else str(operation.line)

    def returned(self, operation: Operation) -> str:
        """Return when the operation returned, or "open"."""
        if not operation.returned:
            return "open"
        time = operation.return_time
        return self._of(time) if self._timed and time is not None else str(operation.return_line)

    def when(self, operation: Operation) -> str:
        """Return both: `1.520 to 3.104 ms`."""
        called = f"{self.called(operation)}"
        if not operation.returned:
            return f"{called}{self.suffix}, never returned"
        return f"{called} to {self.returned(operation)}{self.suffix}"

    def _of(self, time: float) -> str:
        if self._in_ms:
            return f"{(time - self._start) / NS_A_MS:.3f}"
        since = time - self._start
        return f"{since:.6f}" if _is_fraction(since) else str(since)


def _is_fraction(time: float) -> bool:
    return isinstance(time, float)
