"""Wrong clocks of nodes: how wrong they are, and which can give an update an older timestamp than an earlier update.

A store in which the last writer wins orders updates by such timestamps. It is assumed to take each timestamp between
the call and the return of the update, from the clock of any node.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import NamedTuple

from splitbrain.checkers.history.operation import Operation

CLOCK_OPERATIONS = frozenset({"bump", "strobe", "bump-clock", "strobe-clock", "start-clock"})
"""The operations by which Jepsen's nemesis and our built-in fault `clock` change clocks.

The operation of a custom fault is `start-NAME`, and no custom fault may be called `clock`.
"""

_CACHE_NS = 1e9
"""How long a node may keep using a time that it has read. Many servers read their clock only once per tick."""


class WrongClock(NamedTuple):
    """A period in which the clock of a node was wrong. Times are in nanoseconds, as in the history.

    The clock began `offset_ns` ahead, or behind if that is negative, and then ran at `rate` times the true speed.
    Without an offset, it may have shown any time.
    """

    node: str
    begin_ns: float
    end_ns: float
    offset_ns: float | None
    rate: float = 1.0

    def measure_lead_ns(self, time_ns: float) -> float:
        """Return how far in the future a timestamp from that time can be.

        Many stores never let their timestamps go back. So a lead lasts until the true time has caught up with it.
        """
        if time_ns < self.begin_ns:
            return 0.0
        last_ns = min(time_ns, self.end_ns)
        highest_reading_ns = last_ns + max(self._list_errors_ns(last_ns))
        return max(0.0, highest_reading_ns - time_ns)

    def measure_lag_ns(self, earliest_ns: float, latest_ns: float) -> float:
        """Return how far in the past a timestamp from between these times can be."""
        if latest_ns < self.begin_ns or earliest_ns > self.end_ns + _CACHE_NS:
            return 0.0
        last_ns = min(latest_ns, self.end_ns)
        return max(0.0, -min(self._list_errors_ns(last_ns)))

    def measure_error_ns(self, time_ns: float) -> float:
        """Return how wrong the clock has been at most, in either direction, until that time."""
        return max(map(abs, self._list_errors_ns(min(time_ns, self.end_ns))))

    def _list_errors_ns(self, time_ns: float) -> tuple[float, float]:
        """Return two errors between which the clock has stayed until that time."""
        if self.offset_ns is None:
            return float("-inf"), float("inf")
        drift_ns = (self.rate - 1) * (time_ns - self.begin_ns)
        return self.offset_ns, self.offset_ns + drift_ns


def explain_reordering(clocks: Sequence[WrongClock], earlier: Operation, later: Operation) -> list[WrongClock]:
    """Return the clocks that can give `later` the older timestamp, although it was called after `earlier` returned.

    The list is empty if the clocks are not wrong enough for that. Both operations must have returned. O(clocks).
    """
    written_ns = earlier.return_time
    called_ns, returned_ns = later.call_time, later.return_time
    if written_ns is None or called_ns is None or returned_ns is None:
        return list(clocks)  # a history without times cannot rule out any clock

    lead_ns, leading = _find_worst_node(clocks, lambda clock: clock.measure_lead_ns(written_ns))
    lag_ns, lagging = _find_worst_node(clocks, lambda clock: clock.measure_lag_ns(called_ns, returned_ns))
    if lead_ns + lag_ns < called_ns - written_ns:
        return []
    return list(dict.fromkeys([*leading, *lagging]))


def _find_worst_node(
    clocks: Sequence[WrongClock], measure_ns: Callable[[WrongClock], float]
) -> tuple[float, list[WrongClock]]:
    """Return the largest error of any node, and the clocks that make it up. The errors of one node may add up."""
    by_node = defaultdict[str, list[WrongClock]](list)
    for clock in clocks:
        if measure_ns(clock) > 0:
            by_node[clock.node].append(clock)
    totals = [(sum(map(measure_ns, own)), own) for own in by_node.values()]
    return max(totals, key=lambda total: total[0], default=(0.0, []))
