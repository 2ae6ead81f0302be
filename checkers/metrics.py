"""Client-side statistics of a history: rate, latency, availability and recovery time.

An operation counts as *answered* if it ended `ok`, or is a compare-and-set that failed because of a mismatch.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history.operation import MISSING, NEMESIS, Event, Process

FaultPeriod = tuple[int, int | None]
"""When a fault took effect and when it was healed (None: never), in nanoseconds since the start."""


class Statistics(msgspec.Struct, frozen=True, kw_only=True):
    """Statistics of a history. A value is None if there is nothing to measure, or if no times are known.

    Latencies are measured for the operations that were answered, from their invocation to their completion.
    """

    operations: int
    """The number of client operations."""
    rate: float | None
    """The number of operations that were invoked per second, from the first event to the last."""
    availability: Annotated[float, msgspec.Meta(ge=0, le=1)] | None
    """The fraction of operations that were answered."""
    p50_ms: float | None
    """The median latency."""
    p95_ms: float | None
    """The 95th percentile of the latencies."""
    p99_ms: float | None
    """The 99th percentile of the latencies."""
    max_ms: float | None
    """The longest latency."""
    recovery_s: float | None
    """The longest time from the healing of the last active fault to the first successful return of an operation that
    was invoked after that. A recovery is not counted if another fault took effect first. None if no fault was healed,
    or if no operation succeeded after the last healing.
    """


class _Call(msgspec.Struct, frozen=True, gc=False):
    """An operation: when it was invoked, when it completed (None if unknown), and how."""

    invoked_ns: int | None
    returned_ns: int | None
    ok: bool
    answered: bool


def statistics(events: Sequence[Event], fault_periods: Iterable[FaultPeriod] = ()) -> Statistics:
    """Return the statistics of events, given the periods in which faults were active. O(n log n)."""
    calls = _pair_calls(events)
    timed = [call for call in calls if call.invoked_ns is not None]
    answered = sorted(
        max(0, call.returned_ns - call.invoked_ns) / 1e6
        for call in timed
        if call.answered and call.returned_ns is not None and call.invoked_ns is not None
    )
    times = [event.time for event in events if _time_or_none(event.time) is not None]
    seconds = (max(times) - min(times)) / 1e9 if times else 0
    return Statistics(
        operations=len(calls),
        rate=len(calls) / seconds if seconds > 0 else None,
        availability=sum(call.answered for call in calls) / len(calls) if calls else None,
        p50_ms=percentile(answered, 50),
        p95_ms=percentile(answered, 95),
        p99_ms=percentile(answered, 99),
        max_ms=answered[-1] if answered else None,
        recovery_s=_find_longest_recovery_s(timed, list(fault_periods)),
    )


def percentile(ordered: Sequence[float], percent: float) -> float | None:
    """Return the smallest value that at least `percent` percent of the values do not exceed (nearest rank)."""
    if not ordered:
        return None
    rank = -int(-percent * len(ordered) // 100)  # rounded up
    return ordered[max(rank, 1) - 1]


def _pair_calls(events: Iterable[Event]) -> list[_Call]:
    """Return the operations of clients in order of completion, then those that never completed."""
    pending: dict[Process, Event] = {}
    calls = []
    for event in events:
        if event.process == NEMESIS:
            continue
        if event.type == "invoke":
            pending[event.process] = event
        elif (invoked := pending.pop(event.process, None)) is not None:
            ok = event.type == "ok"
            is_mismatch = event.type == "fail" and (event.actual is not UNSET or event.error == "mismatch")
            calls.append(_Call(_time_or_none(invoked.time), _time_or_none(event.time), ok, ok or is_mismatch))
    return [*calls, *(_Call(_time_or_none(event.time), None, False, False) for event in pending.values())]


def _time_or_none(time_ns: int | None) -> int | None:
    """Return the time of an event, or None if it has none."""
    return None if time_ns == MISSING else time_ns


def _find_longest_recovery_s(calls: Sequence[_Call], fault_periods: Sequence[FaultPeriod]) -> float | None:
    """Return the longest recovery after faults were healed, in seconds; see `Statistics.recovery_s`."""
    returns = sorted(
        (call.returned_ns, call.invoked_ns)
        for call in calls
        if call.ok and call.returned_ns is not None and call.invoked_ns is not None
    )
    begins = sorted(begin for begin, _ in fault_periods)
    worst: float | None = None
    for healed_ns in _find_fault_free_times(fault_periods):
        recovered_ns = next((returned for returned, invoked in returns if invoked >= healed_ns), None)
        next_begin_ns = next((begin for begin in begins if begin > healed_ns), None)
        if next_begin_ns is not None and (recovered_ns is None or recovered_ns > next_begin_ns):
            continue
        if recovered_ns is None:
            return None
        worst = max(worst or 0.0, (recovered_ns - healed_ns) / 1e9)
    return worst


def _find_fault_free_times(fault_periods: Sequence[FaultPeriod]) -> list[int]:
    """Return the times at which the last active fault was healed, in ascending order."""
    changes = sorted(
        [(begin, 1) for begin, _ in fault_periods] + [(end, -1) for _, end in fault_periods if end is not None],
        key=lambda change: (change[0], -change[1]),
    )
    times = []
    active = 0
    for time_ns, change in changes:
        active += change
        if active == 0:
            times.append(time_ns)
    return times
