"""Stalls: periods in which no fault was in force, and clients still got nothing done.

The final phase misses a cluster that was stuck until the next fault freed it. Reads and updates are looked at
separately, because a leader that commits nothing may go on serving reads.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence

import msgspec

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.nemesis.record import recorded_faults
from splitbrain.harness.systems.cas_objects import CONTENDED
from splitbrain.harness.systems.client import is_answer

_LONGEST_GAP_NS = 1_500_000_000
"""No more than this counts between two failures: nobody may have tried, or the harness itself stood still."""

_EXCUSES = (CONTENDED, "session_expired", "unreachable")
"""The first two errors come from the state machine, so the log moves. The last is from nodes that are starting."""


class Stall(msgspec.Struct, frozen=True):
    """So many operations of one kind, "read" or "update", failed in a row. `error` is that of the last."""

    kind: str
    begin_ns: int
    end_ns: int
    count: int
    error: str


def first_stall(events: Sequence[Event], reads: Collection[str], limit_s: float) -> Stall | None:
    """Return the first `limit_s` without a fault in which all updates failed, or all reads; None if there are none."""
    completions = [event for event in events if event.process != NEMESIS and event.type != "invoke"]
    times = [event.time for event in completions]
    for begin_ns, end_ns in _quiet_periods(events):
        quiet = completions[bisect_left(times, begin_ns) : bisect_left(times, end_ns)]
        for kind in ("update", "read"):
            alike = [event for event in quiet if (event.f in reads) == (kind == "read")]
            if failed := _failures_in_a_row(alike, limit_s):
                return Stall(kind, failed[0].time, failed[-1].time, len(failed), str(failed[-1].error))
    return None


def _quiet_periods(events: Sequence[Event]) -> Iterator[tuple[float, float]]:
    """Yield the periods from the end of the last fault in force to the beginning of the next one."""
    healed_ns: float | None = None
    for fault in recorded_faults(events):
        if healed_ns is not None and healed_ns < fault.start.invoked_ns:
            yield healed_ns, fault.start.invoked_ns
        healed_ns = max(healed_ns or 0, math.inf if fault.ended is None else fault.ended.completed_ns)
    if healed_ns is not None:
        yield healed_ns, math.inf


def _failures_in_a_row(completions: Sequence[Event], limit_s: float) -> list[Event]:
    failed: list[Event] = []
    tried_ns = 0
    for event in completions:
        if is_answer(event) or str(event.error).endswith(_EXCUSES):
            failed, tried_ns = [], 0
            continue
        tried_ns += min(event.time - failed[-1].time, _LONGEST_GAP_NS) if failed else 0
        failed.append(event)
        if tried_ns >= limit_s * 1e9:
            return failed
    return []
