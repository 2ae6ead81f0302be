"""Compute the *deadline* of each lease: the time until which it is certainly held."""

from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.clocks import WrongClock
from splitbrain.checkers.history.leases import DEFAULT_MARGIN_SHARE, FOREVER


class Deadlines(NamedTuple):
    """The allowances for clock error, in the unit of the history's times.

    Every lease may end early by `margin`, or by DEFAULT_MARGIN_SHARE of its length if `margin` is None. A lease that
    overlaps some of the `wrong_clocks` may also end early by their errors.
    """

    margin: float | None = None
    wrong_clocks: Sequence[WrongClock] = ()

    def find(self, grant: Operation) -> float:
        """Return the deadline of the lease that the operation grants. O(wrong clocks)."""
        deadline = self._subtract_margin(grant)
        clocks = self.list_excuses(grant)
        if not clocks:
            return deadline
        # One node may stamp the lease and another may end it, so the errors of all nodes add up.
        error = sum(clock.measure_error_ns(deadline) for clock in clocks)
        first_skew = min(clock.begin_ns for clock in clocks)
        return max(deadline - error, first_skew)

    def find_margin(self, length: float) -> float:
        return length * DEFAULT_MARGIN_SHARE if self.margin is None else self.margin

    def list_excuses(self, grant: Operation) -> list[WrongClock]:
        """Return the wrong clocks that overlap the lease."""
        if not self.wrong_clocks or not has_timed_lease(grant):
            return []
        assert grant.call_time is not None, "a history with such leases has times"
        deadline = self._subtract_margin(grant)
        return [clock for clock in self.wrong_clocks if clock.begin_ns < deadline and grant.call_time <= clock.end_ns]

    def _subtract_margin(self, grant: Operation) -> float:
        if not has_timed_lease(grant):
            return -inf if grant.lease == 0 else inf
        assert grant.call_time is not None
        assert grant.lease is not None
        return grant.call_time + (grant.lease - self.find_margin(grant.lease))


def has_timed_lease(op: Operation) -> bool:
    """Return whether the operation has a lease whose end depends on time: neither 0 nor endless."""
    return op.lease is not None and 0 < op.lease < FOREVER


def suspect_clock(history: History, rank: int) -> WrongClock:
    """Return a clock that may show any time from that rank on, for a fault of which only the name is known."""
    earlier_calls = (op.call_time for op in history if op.call_rank < rank and op.call_time is not None)
    return WrongClock("", max(earlier_calls, default=-inf), inf, None)
