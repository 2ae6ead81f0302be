"""The arithmetic of a skewed clock, in exact integers. stub.c computes the same times."""

from __future__ import annotations

from typing import NamedTuple

NS_PER_S = 10**9
DRIFT_UNIT = 2**32
STARTUP_S = 2
"""Most runtimes read a clock when they start. Only a later read shows that the program depends on the time."""


class Skew(NamedTuple):
    """How one clock deviates from its true time."""

    start_ns: int = 0
    """The true time of this clock at which it was set."""
    offset_ns: int = 0
    drift: int = 0
    """The rate minus 1, times DRIFT_UNIT. The rate is positive."""
    strobe_ns: int = 0
    """If not 0, the clock shows the true time in every other period of this length, from the second on."""

    @property
    def is_zero(self) -> bool:
        """Whether the clock always shows the true time."""
        return self.offset_ns == 0 and self.drift == 0

    def offset_after(self, elapsed_ns: int) -> int:
        """Return how far off the clock is, so long after the start, if a strobe does not hide it."""
        return self.offset_ns + max(0, elapsed_ns) * self.drift // DRIFT_UNIT

    def show(self, true_ns: int) -> int:
        """Return what the clock shows at a true time."""
        return true_ns if self._is_hidden(true_ns) else true_ns + self.offset_after(true_ns - self.start_ns)

    def translate_deadline(self, deadline_ns: int, now_ns: int) -> int:
        """Return the first true time from `now_ns` on at which the clock shows the deadline or a later time.

        If it does so already, the result is when it passed the deadline, which periodic timers count from.
        """
        shown_since_start_ns = deadline_ns - self.offset_ns - self.start_ns
        if shown_since_start_ns <= 0:
            skewed_ns = deadline_ns - self.offset_ns
        else:
            skewed_ns = self.start_ns - (-shown_since_start_ns * DRIFT_UNIT // (DRIFT_UNIT + self.drift))  # rounded up
        if not self.strobe_ns:
            return skewed_ns
        if self.show(now_ns) >= deadline_ns:
            return deadline_ns if self._is_hidden(now_ns) else skewed_ns
        return min(
            self._wait_for_period(max(skewed_ns, now_ns), is_hidden=False),
            self._wait_for_period(max(deadline_ns, now_ns), is_hidden=True),
        )

    def _count_periods(self, true_ns: int) -> int:
        return max(0, true_ns - self.start_ns) // self.strobe_ns if self.strobe_ns else 0

    def _is_hidden(self, true_ns: int) -> bool:
        return self._count_periods(true_ns) % 2 == 1

    def _wait_for_period(self, true_ns: int, *, is_hidden: bool) -> int:
        """Return the first time from `true_ns` on at which the strobe hides the skew, or at which it does not."""
        if self._is_hidden(true_ns) == is_hidden:
            return true_ns
        return self.start_ns + (self._count_periods(true_ns) + 1) * self.strobe_ns
