"""Detect stalls: periods in which no fault was active, but client operations kept failing.

The final phase cannot detect a cluster that was stuck until the next fault freed it. Reads and updates are examined
separately, because a leader that commits nothing may still serve reads.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence

import msgspec

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.nemesis.faults_from_history import recorded_faults
from splitbrain.harness.systems.cas_objects import CONTENDED
from splitbrain.harness.systems.client import is_answer

_MAX_COUNTED_GAP_NS = 1_500_000_000
"""The most that a gap between two failures adds to a stall. Clients may have been idle, or the harness suspended."""

_NON_STALL_ERRORS = (CONTENDED, "session_expired", "unreachable")
"""Error codes that end a stall. The first two come from the state machine, so the log is advancing. The last comes from
nodes that are starting.
"""


class Stall(msgspec.Struct, frozen=True):
    """`count` consecutive failures of one kind of operation, "read" or "update". `error` is that of the last."""

    kind: str
    begin_ns: int
    end_ns: int
    count: int
    error: str


def find_first_stall(events: Sequence[Event], reads: Collection[str], limit_s: float) -> Stall | None:
    """Return the first fault-free period of `limit_s` in which all updates or all reads failed, or None.

    The time before the first fault is not examined.
    """
    completions = [event for event in events if event.process != NEMESIS and event.type != "invoke"]
    times = [event.time for event in completions]
    for begin_ns, end_ns in _find_quiet_periods(events):
        quiet = completions[bisect_left(times, begin_ns) : bisect_left(times, end_ns)]
        for kind in ("update", "read"):
            same_kind = [event for event in quiet if (event.f in reads) == (kind == "read")]
            if failed := _find_failure_streak(same_kind, limit_s):
                return Stall(kind, failed[0].time, failed[-1].time, len(failed), str(failed[-1].error))
    return None


def _find_quiet_periods(events: Sequence[Event]) -> Iterator[tuple[float, float]]:
    """Yield the start and end of each period after the first fault in which no fault is active."""
    healed_ns: float | None = None
    for fault in recorded_faults(events):
        if healed_ns is not None and healed_ns < fault.start.invoked_ns:
            yield healed_ns, fault.start.invoked_ns
        healed_ns = max(healed_ns or 0, math.inf if fault.ended is None else fault.ended.completed_ns)
    if healed_ns is not None:
        yield healed_ns, math.inf


def _find_failure_streak(completions: Sequence[Event], limit_s: float) -> list[Event]:
    """Return the first sequence of consecutive failures that spans `limit_s`, or an empty list."""
    failed: list[Event] = []
    streak_ns = 0
    for event in completions:
        if is_answer(event) or str(event.error).endswith(_NON_STALL_ERRORS):
            failed, streak_ns = [], 0
            continue
        streak_ns += min(event.time - failed[-1].time, _MAX_COUNTED_GAP_NS) if failed else 0
        failed.append(event)
        if streak_ns >= limit_s * 1e9:
            return failed
    return []
