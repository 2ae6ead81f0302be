"""Explicit schedules: these faults at these times, instead of random ones.

A fault and its end are one value. So no tool that removes, moves or simplifies faults can leave one in force.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby, pairwise

from msgspec import UNSET, Struct
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.escape import short
from splitbrain.harness.generator import AnyOf, Generator, Sequential, Step, TimeLimit, nemesis
from splitbrain.harness.generator.context import PENDING, Context, Later, Template
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.random_schedule import Deadlines, overtime
from splitbrain.harness.nemesis.record import (
    OVERTIME,
    RESOLVED,
    RecordedFault,
    Skipped,
    recorded_faults,
    start_of,
    stop_of,
    tried_in_vain,
)
from splitbrain.harness.untrusted_files import Integer

_MOST_OVERTIME_NS = 600_000_000_000


class FaultWindow(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One fault from beginning to end, in nanoseconds since the run began.

    Without `end_ns` it lasts until the run ends. `asked` is the request: a word for each question, a number for each
    parameter that was given. `resolved` is the injection that it became; None to resolve it anew. A `lasting` fault
    begins when all others are over, and stays in force while the cluster has to recover. `overtime_ns` is for how long
    clients work beyond the time limit; a run that waited for its faults notes that at the first one.
    """

    fault: str
    begin_ns: Integer
    end_ns: Integer | None
    asked: Mapping[str, object]
    resolved: Mapping[str, object] | None = None
    lasting: bool = False
    overtime_ns: Integer = 0


Schedule = tuple[FaultWindow, ...]


def recorded(events: Sequence[Event], lasting: Collection[str] = (), origin_ns: int | None = None) -> Schedule:
    """Return the faults in a history, in the order in which they began, and attempts that may have had an effect.

    A fault begins when it was applied, which may be long after the operation that began it: it may wait for a leader.
    `lasting` names those that were in force until the end. Times count from `origin_ns`, or from the first event.
    """
    if origin_ns is None:
        origin_ns = events[0].time if events else 0
    faults = [_window(fault, origin_ns, fault.name in lasting) for fault in recorded_faults(events)]
    attempts = [_attempt(name, skipped, origin_ns) for name, skipped in tried_in_vain(events)]
    windows = sorted([*faults, *attempts], key=lambda window: window.begin_ns)
    overtime_ns = next((event.value for event in events if event.f == OVERTIME and event.process == NEMESIS), 0)
    if windows and isinstance(overtime_ns, int):
        windows[0] = replace(windows[0], overtime_ns=overtime_ns)
    return tuple(windows)


def _attempt(fault: str, skipped: Skipped, origin_ns: int) -> FaultWindow:
    assert skipped.asked is not UNSET
    assert skipped.resolved is not UNSET
    assert skipped.applied_ns is not UNSET
    begin_ns = skipped.applied_ns - origin_ns
    return FaultWindow(fault, begin_ns, begin_ns + 1, skipped.asked, skipped.resolved)


def _window(fault: RecordedFault, origin_ns: int, lasting: bool) -> FaultWindow:
    begun, stop = fault.begun, fault.ended
    begin_ns = (fault.start.invoked_ns if begun.applied_ns is None else begun.applied_ns) - origin_ns
    # A restart may end at once, but in a schedule it must not end before it begins.
    stopped_ns = fault.lifted_ns if fault.lifted_ns is not None or stop is None else stop.invoked_ns
    end_ns = None if stopped_ns is None else max(stopped_ns - origin_ns, begin_ns + 1)
    return FaultWindow(fault.name, begin_ns, end_ns, fault.asked, begun.resolved, lasting)


def problems(schedule: Sequence[FaultWindow]) -> list[str]:
    """Return what is wrong with a schedule, a line for each problem. Faults of one kind must not overlap."""
    found = []
    for window in schedule:
        where = f"schedule: {short(window.fault)} at {window.begin_ns / 1e9:g} s"
        if window.fault not in FAULTS:
            found.append(f"{where}: unknown fault; choose from {', '.join(FAULTS)}")
        elif problem := FAULTS[window.fault].problem(window.asked):
            found.append(f"{where}: {problem}")
        if not 0 <= window.overtime_ns <= _MOST_OVERTIME_NS:
            found.append(f"{where}: overtime_ns must be from 0 to {_MOST_OVERTIME_NS}")
        if not 0 <= window.begin_ns < _end_ns(window):
            found.append(f"{where}: must begin after the run does, and before its own end")
    for fault, windows in groupby(sorted(schedule, key=lambda window: window.fault), lambda window: window.fault):
        for earlier, later in pairwise(sorted(windows, key=lambda window: window.begin_ns)):
            if later.begin_ns < _end_ns(earlier):
                found.append(f"schedule: {short(fault)} at {later.begin_ns / 1e9:g} s: overlaps the one before it")
    return found


def _end_ns(window: FaultWindow) -> float:
    return math.inf if window.end_ns is None else window.end_ns


class Script(Struct, frozen=True):
    """Operations of the nemesis at given times, counted from the first call of `next`. They are late if it is busy."""

    moments: tuple[tuple[int, Template], ...]
    origin_ns: int | None = None

    def next(self, context: Context) -> Step | None:
        if not self.moments:
            return None
        origin_ns = context.time_ns if self.origin_ns is None else self.origin_ns
        due_ns, template = origin_ns + self.moments[0][0], self.moments[0][1]
        if not context.free:
            return PENDING, Script(self.moments, origin_ns)
        if context.time_ns < due_ns:
            return Later(due_ns), Script(self.moments, origin_ns)
        return context.invocation(NEMESIS, *template), Script(self.moments[1:], origin_ns)

    def update(self, context: Context, event: Event) -> Generator:
        return self


def beside(operations: Generator, schedule: Sequence[FaultWindow], limit_s: float) -> Generator:
    """Return the main phase of a run: the operations of clients, and these faults."""
    both = AnyOf((operations, nemesis(generator(schedule))))
    if overtime_ns := max((window.overtime_ns for window in schedule), default=0):
        exactly_s = (int(limit_s * 1e9) + overtime_ns + 0.5) / 1e9  # it is rounded down
        return Sequential((TimeLimit(exactly_s, both), overtime(overtime_ns)))
    return TimeLimit(seconds(schedule, limit_s), both)


def seconds(schedule: Sequence[FaultWindow], limit_s: float) -> float:
    """Return how long clients are at work: until the time limit, or until faults that first came after it are over.

    Older schedules have such late faults, and no `overtime_ns`. Those that close a run
    do not count: they come once more after it has recovered.
    """
    run = Deadlines.of(0, limit_s)
    late = [
        window.begin_ns if window.end_ns is None else window.end_ns
        for window in schedule
        if window.begin_ns >= run.end_ns and window.asked != FAULTS[window.fault].closing and not window.lasting
    ]
    return max(run.end_ns, min(max(late, default=0), run.end_ns + 2 * run.patience_ns)) / 1e9


def generator(schedule: Sequence[FaultWindow]) -> Generator:
    """Return the generator of these faults, but for lasting ones and strikes. Ends come before simultaneous starts."""
    passing = [window for window in schedule if not (window.lasting or FAULTS[window.fault].is_triggered)]
    moments = [moment for window in passing for moment in _moments(window)]
    return Script(tuple((time_ns, template) for time_ns, _, template in sorted(moments, key=lambda one: one[:2])))


def lasting_generator(schedule: Sequence[FaultWindow], origin_ns: int) -> Generator | None:
    """Return the generator that begins the lasting faults, at times counted from `origin_ns`; None without any."""
    begins = [next(_moments(window)) for window in schedule if window.lasting]
    return Script(tuple((time_ns, template) for time_ns, _, template in begins), origin_ns) if begins else None


def _moments(window: FaultWindow) -> Iterator[tuple[int, int, Template]]:
    resolved = {} if window.resolved is None else {RESOLVED: window.resolved}
    yield window.begin_ns, 1, Template(start_of(window.fault), value={**window.asked, **resolved})
    if window.end_ns is not None:
        yield window.end_ns, 0, Template(stop_of(window.fault))
