"""Format the times of operations in counterexamples.

Small integers, such as line numbers of a log, are printed unchanged. If a run spans a million units or more, the unit
is assumed to be nanoseconds, and times are printed in milliseconds since the start.
"""

from collections.abc import Iterable
from typing import NamedTuple

from splitbrain.checkers.history.operation import Operation

MIN_NANOSECOND_SPAN = 1_000_000  # a run that spans this many units is assumed to be timed in nanoseconds
NS_PER_MS = 1e6
MIN_WALL_CLOCK_NS = 10**15
"""Larger times are wall-clock timestamps. Smaller times are relative to the start of the run, as in Jepsen."""


class TimeSpan(NamedTuple):
    """The times at which a run began and its last operation was called, in the unit of its times; 0 if unknown."""

    start: float = 0
    last: float = 0


UNKNOWN_SPAN = TimeSpan()


class TimeFormatter:
    """A formatter of the times of a group of operations, or of their line numbers if any time is missing.

    `unit` is appended to the title of a table, and `suffix` to a single time. Both are "" if the unit is unknown.
    """

    def __init__(self, operations: Iterable[Operation], span: TimeSpan) -> None:
        ops = list(operations)
        self._has_times = all(
            op.call_time is not None and (op.return_time is not None or not op.returned) for op in ops
        )
        ends = [time for op in ops for time in (op.call_time, op.return_time) if time is not None]
        start = span.start
        last = max([span.last, *ends])
        self._in_ms = (
            self._has_times and all(isinstance(time, int) for time in ends) and last - start >= MIN_NANOSECOND_SPAN
        )
        is_wall_clock = (
            start >= MIN_WALL_CLOCK_NS if self._in_ms else abs(last) >= MIN_NANOSECOND_SPAN or any(map(_is_float, ends))
        )
        self._start = start if is_wall_clock else 0
        if self._in_ms:
            self.unit = ", times in ms"
        elif self._has_times:
            self.unit = ""
        else:
            self.unit = ", by line"
        self.suffix = " ms" if self._in_ms else ""

    def format_call(self, operation: Operation) -> str:
        """Return when the operation was called."""
        time = operation.call_time
        return self._format_time(time) if self._has_times and time is not None else str(operation.line)

    def format_return(self, operation: Operation) -> str:
        """Return when the operation returned, or "open"."""
        if not operation.returned:
            return "open"
        time = operation.return_time
        return self._format_time(time) if self._has_times and time is not None else str(operation.return_line)

    def when(self, operation: Operation) -> str:
        """Format the call and the return as an interval: `1.520 to 3.104 ms`."""
        called = f"{self.format_call(operation)}"
        if not operation.returned:
            return f"{called}{self.suffix}, never returned"
        return f"{called} to {self.format_return(operation)}{self.suffix}"

    def format_duration(self, duration: float) -> str:
        """Format the length of a period, with its unit if that is known."""
        number = duration / NS_PER_MS if self._in_ms else duration
        digits = 3 if self._in_ms else 6
        return f"{number:.{digits}f}".rstrip("0").removesuffix(".") + self.suffix

    def _format_time(self, time: float) -> str:
        """Format a time relative to the start, in milliseconds if `_in_ms` and otherwise in its own unit."""
        if self._in_ms:
            return f"{(time - self._start) / NS_PER_MS:.3f}"
        elapsed = time - self._start
        return f"{elapsed:.6f}" if _is_float(elapsed) else str(elapsed)


def _is_float(time: float) -> bool:
    return isinstance(time, float)
