"""Explicit schedules: a fixed list of faults with their times, used instead of a random schedule.

The start and the end of a fault are one value, a `FaultWindow`, so code that removes, moves or simplifies faults cannot
accidentally leave one active.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import groupby, pairwise

from msgspec import UNSET, Struct
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.environments.points import is_exact_pattern
from splitbrain.harness.generator import AnyOf, Generator, Sequential, Step, TimeLimit, Until, nemesis
from splitbrain.harness.generator.context import PENDING, Context, Later, Template
from splitbrain.harness.nemesis import FAULTS, fault_type, sort_fault_names
from splitbrain.harness.nemesis.fault import AT, find_trigger_problem, has_trigger
from splitbrain.harness.nemesis.history import (
    IS_CLOSING,
    OVERTIME,
    RESOLVED,
    RecordedFault,
    Skipped,
    find_failed_attempts,
    recorded_faults,
    start_operation,
    stop_operation,
)
from splitbrain.harness.nemesis.option import is_known_fault
from splitbrain.harness.nemesis.random_schedule import Deadlines, overtime_generator
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import Integer

_MAX_OVERTIME_NS = 600_000_000_000


class FaultWindow(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One fault of a schedule. Times are in nanoseconds since the start of the run.

    `overtime_ns` and `tuning` describe the whole run rather than one fault. splitbrain sets them in the first fault of
    a recorded schedule. You can omit them from a schedule that you write.
    """

    fault: str
    """The name of the fault, such as `kill`."""
    begin_ns: Integer
    """When the fault begins."""
    end_ns: Integer | None
    """When the fault ends. None if the fault lasts until the run ends."""
    asked: Mapping[str, object]
    """The options of the fault, including any numeric parameters. Examples are `{"target": "leader"}` for a kill and
    `{"shape": "bridge"}` for a partition. Later releases may add options.
    """
    resolved: Mapping[str, object] | None = None
    """Exactly what to inject, such as which nodes to kill. A recorded schedule has what was really injected. If this is
    None, splitbrain chooses the nodes when the fault begins. Later releases may add keys.
    """
    lasting: bool = False
    """True for a persistent fault. Such a fault begins after all other faults have ended, and the cluster must recover
    while the fault is still active.
    """
    overtime_ns: Integer = 0
    """How long clients kept running after the time limit, to give the faults more time."""
    tuning: str | None = None
    """The system's settings, if `--nemesis all` chose them at random."""
    context: str | None = None
    """A pattern for the context of the crash point that the option `at` names. None matches any context."""

    @property
    def has_trigger(self) -> bool:
        """Whether the fault waits for a trace event, a log line or a crash point."""
        return has_trigger(fault_type(self.fault), self.asked)


Schedule = tuple[FaultWindow, ...]


def schedule_from_history(
    events: Sequence[Event], lasting: Collection[str] = (), origin_ns: int | None = None
) -> Schedule:
    """Return the faults in a history ordered by start time, including failed attempts that may have had an effect.

    A window begins when the fault was applied. This may be long after its operation began, because a fault may wait for
    a leader. `lasting` names the persistent faults. Times are relative to `origin_ns`, or to the first event. The first
    window carries the run's overtime. The faults that served to look at every copy are left out, since they depend on
    who leads at the end.
    """
    if origin_ns is None:
        origin_ns = events[0].time if events else 0
    faults = [_fault_to_window(fault, origin_ns, fault.name in lasting) for fault in recorded_faults(events)]
    attempts = [_attempt_to_window(name, skipped, origin_ns) for name, skipped in find_failed_attempts(events)]
    tested = [window for window in (*faults, *attempts) if IS_CLOSING not in window.asked]
    windows = sorted(tested, key=lambda window: window.begin_ns)
    overtime_ns = next((event.value for event in events if event.f == OVERTIME and event.process == NEMESIS), 0)
    if windows and isinstance(overtime_ns, int):
        windows[0] = replace(windows[0], overtime_ns=overtime_ns)
    return tuple(windows)


def recorded_tuning(schedule: Schedule) -> str | None:
    """Return the settings that were drawn for the run in which the schedule was recorded, or None."""
    return next((window.tuning for window in schedule if window.tuning), None)


def _attempt_to_window(fault: str, skipped: Skipped, origin_ns: int) -> FaultWindow:
    """Return a window of 1 ns that repeats a fault which was attempted and then skipped."""
    assert skipped.asked is not UNSET
    assert skipped.resolved is not UNSET
    assert skipped.applied_ns is not UNSET
    begin_ns = skipped.applied_ns - origin_ns
    return FaultWindow(fault, begin_ns, begin_ns + 1, skipped.asked, skipped.resolved)


def _fault_to_window(fault: RecordedFault, origin_ns: int, lasting: bool) -> FaultWindow:
    """Return the window in which a recorded fault was active, with times relative to `origin_ns`."""
    begun = fault.begun
    stop = fault.ended
    begin_ns = (fault.start.invoked_ns if begun.applied_ns is None else begun.applied_ns) - origin_ns
    # A restart may end immediately, but a window must end after it begins.
    stopped_ns = fault.lifted_ns if fault.lifted_ns is not None or stop is None else stop.invoked_ns
    end_ns = None if stopped_ns is None else max(stopped_ns - origin_ns, begin_ns + 1)
    window = FaultWindow(fault.name, begin_ns, end_ns, fault.asked, begun.resolved, lasting)
    if not begun.point:
        return window
    return replace(window, asked={**fault.asked, AT: begun.point.pattern}, context=begun.point.context_pattern)


def find_schedule_problems(schedule: Sequence[FaultWindow], custom: Collection[str] | None = ()) -> list[str]:
    """Validate a schedule and return one message per problem. Faults of the same type must not overlap.

    `custom` names the faults that the adapter defines, or is None if they are unknown.
    """
    problems = []
    known_names = sort_fault_names([*FAULTS, *(custom or ())])
    unknown_names: set[str] = set()
    for window in schedule:
        where = f"schedule: {short(window.fault)} at {window.begin_ns / 1e9:g} s"
        if not is_known_fault(window.fault, custom):
            if window.fault not in unknown_names:
                problems.append(f"{where}: unknown fault; choose from {', '.join(known_names)}")
            unknown_names.add(window.fault)
        elif problem := fault_type(window.fault, custom).find_problem(window.asked):
            problems.append(f"{where}: {problem}")
        if problem := _find_context_problem(window):
            problems.append(f"{where}: {problem}")
        if not 0 <= window.overtime_ns <= _MAX_OVERTIME_NS:
            problems.append(f"{where}: overtime_ns must be from 0 to {_MAX_OVERTIME_NS}")
        if not 0 <= window.begin_ns < _end_ns(window):
            problems.append(f"{where}: must begin after the run does, and before its own end")
    for fault, windows in groupby(sorted(schedule, key=lambda window: window.fault), lambda window: window.fault):
        for earlier, later in pairwise(sorted(windows, key=lambda window: window.begin_ns)):
            if later.begin_ns < _end_ns(earlier):
                problems.append(
                    f"schedule: {short(fault)} at {later.begin_ns / 1e9:g} s: overlaps the previous fault of its type"
                )
    return problems


def _find_context_problem(window: FaultWindow) -> str | None:
    if window.context is None:
        return None
    if AT not in window.asked:
        return f"`context` needs a crash point; add `{AT}` to `asked`"
    problem = find_trigger_problem(None, window.context, AT)
    return problem and problem.replace(f"{AT}=", "`context`", 1)


def _end_ns(window: FaultWindow) -> float:
    """Return the end of the window, or infinity if it has none."""
    return math.inf if window.end_ns is None else window.end_ns


class TimedOperations(Struct, frozen=True):
    """A generator of nemesis operations at fixed times, relative to the first call of `next`.

    An operation is delayed if the nemesis is busy when it is due.
    """

    operations: tuple[tuple[int, Template], ...]
    origin_ns: int | None = None

    def next(self, context: Context) -> Step | None:
        if not self.operations:
            return None
        origin_ns = context.time_ns if self.origin_ns is None else self.origin_ns
        due_ns = origin_ns + self.operations[0][0]
        template = self.operations[0][1]
        if not context.free:
            return PENDING, TimedOperations(self.operations, origin_ns)
        if context.time_ns < due_ns:
            return Later(due_ns), TimedOperations(self.operations, origin_ns)
        return context.invocation(NEMESIS, *template), TimedOperations(self.operations[1:], origin_ns)

    def update(self, context: Context, event: Event) -> Generator:
        return self


class _ExtensibleLimit(Struct, frozen=True):
    """A generator that runs another to its time limit, and beyond it until `may_end()`."""

    limited: TimeLimit
    may_end: Callable[[], bool]

    def next(self, context: Context) -> Step | None:
        step = self.limited.next(context)
        if step is None:
            return Until(self.may_end, self.limited.generator).next(context)
        answer, limited = step
        return answer, replace(self, limited=limited)

    def update(self, context: Context, event: Event) -> Generator:
        return replace(self, limited=self.limited.update(context, event))


def main_phase_generator(
    operations: Generator, schedule: Sequence[FaultWindow], limit_s: float, are_triggers_finished: Callable[[], bool]
) -> Generator:
    """Return the generator of a run's main phase: the client operations, concurrently with the scheduled faults.

    It ends after `limit_s` plus the schedule's overtime, which it records; without any, see `main_phase_seconds`.
    If the schedule `has_open_end`, clients then continue until the triggered faults are finished.
    """
    combined = AnyOf((operations, nemesis(fault_generator(schedule))))

    def limit_to(seconds: float) -> Generator:
        limited = TimeLimit(seconds, combined)
        return _ExtensibleLimit(limited, are_triggers_finished) if has_open_end(schedule) else limited

    if overtime_ns := max((window.overtime_ns for window in schedule), default=0):
        total_s = (int(limit_s * 1e9) + overtime_ns + 0.5) / 1e9  # the 0.5 ns offsets truncation in `TimeLimit`
        return Sequential((limit_to(total_s), overtime_generator(overtime_ns)))
    return limit_to(main_phase_seconds(schedule, limit_s))


def has_open_end(schedule: Sequence[FaultWindow]) -> bool:
    """Return whether the schedule's faults may need more time than the run has; see `nemesis.substitution`."""
    return any(is_exact_pattern(window.context) for window in schedule)


def main_phase_seconds(schedule: Sequence[FaultWindow], limit_s: float) -> float:
    """Return how long clients run: until the time limit, or until faults that begin after the limit have ended.

    Older schedules contain such late faults and have no `overtime_ns`. Closing faults (`Fault.closing`) and persistent
    faults do not extend the main phase, because they are injected after it.
    """
    deadlines = Deadlines.for_run(0, limit_s)
    late_ends_ns = [
        window.begin_ns if window.end_ns is None else window.end_ns
        for window in schedule
        if window.begin_ns >= deadlines.end_ns
        and window.asked != fault_type(window.fault).closing
        and not window.lasting
    ]
    return max(deadlines.end_ns, min(max(late_ends_ns, default=0), deadlines.end_ns + 2 * deadlines.extension_ns)) / 1e9


def fault_generator(schedule: Sequence[FaultWindow]) -> Generator:
    """Return the generator of the scheduled faults, except persistent and triggered ones.

    At equal times, stop operations come before start operations.
    """
    timed_windows = [window for window in schedule if not (window.lasting or window.has_trigger)]
    entries = [entry for window in timed_windows for entry in _timed_operations(window)]
    in_order = sorted(entries, key=lambda entry: entry[:2])
    return TimedOperations(tuple((time_ns, template) for time_ns, _, template in in_order))


def lasting_generator(schedule: Sequence[FaultWindow], origin_ns: int) -> Generator | None:
    """Return the generator that starts the persistent faults, at times relative to `origin_ns`, or None if there are
    none.
    """
    begins = [next(_timed_operations(window)) for window in schedule if window.lasting]
    return TimedOperations(tuple((time_ns, template) for time_ns, _, template in begins), origin_ns) if begins else None


def heals_before_lasting(schedule: Sequence[FaultWindow]) -> bool:
    """Return whether the schedule has persistent faults, and all earlier faults end before the first of them begins."""
    first_ns = min((window.begin_ns for window in schedule if window.lasting), default=None)
    return first_ns is not None and all(
        _end_ns(window) < first_ns for window in schedule if not window.lasting and window.begin_ns <= first_ns
    )


def _timed_operations(window: FaultWindow) -> Iterator[tuple[int, int, Template]]:
    """Yield (time, tie-breaking rank, operation) for the start of the window, and for its end if it has one."""
    resolved = {} if window.resolved is None else {RESOLVED: window.resolved}
    yield window.begin_ns, 1, Template(start_operation(window.fault), value={**window.asked, **resolved})
    if window.end_ns is not None:
        yield window.end_ns, 0, Template(stop_operation(window.fault))
