"""Schedule the faults that trace events (`events`), log lines (`on=`) or crash points (`at=`) trigger.

All other faults come from a generator, whose thread may block for seconds while it waits for a leader. A triggered
fault on that thread would miss the events of that election. So each type of triggered fault has a task of its own.

`nemesis.watchers` waits for the triggers. In the simulator, a fault follows its trace event within 2 ms. On real nodes,
a trace event triggers no fault if it is already more than 100 ms old when splitbrain sees it. Each triggered fault is
saved in the run's schedule, and a replay injects it at the recorded time, or at the recorded crash point.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing, suppress
from random import Random

from msgspec.structs import replace

from splitbrain.harness.environments.base import FaultActions
from splitbrain.harness.environments.points import (
    Point,
    PointWatch,
    format_choice_pattern,
    group_contexts,
    is_exact_pattern,
)
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow, Schedule
from splitbrain.harness.nemesis.fault import AT, ON, TRIGGERS, find_target
from splitbrain.harness.nemesis.faults.events import ANY, COMMON_EVENT, DEFAULT_POLICY, RARE_EVENTS
from splitbrain.harness.nemesis.history import Begun, Continued, Skipped
from splitbrain.harness.nemesis.random_schedule import Deadlines, build_cycle, random_request
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.substitution import MAX_FRUITLESS_ATTEMPTS, Substitution
from splitbrain.harness.nemesis.targets import SOURCE, Trigger
from splitbrain.harness.nemesis.watchers import LogWatcher, PointWatcher, TraceWatcher
from splitbrain.harness.nemesis.worker import Nemesis
from splitbrain.harness.nodes.runtime import Future

_TRIGGER_TIMEOUT_S = 2.0
"""How long a scheduled triggered fault waits for its trace event or its log line."""

_EARLY_LINE_NS = 1_000_000_000
"""How much earlier than in the recorded run a log line may come, and still trigger a scheduled fault."""

_CONTEXT_SEARCH_SHARE = 0.25
"""The share of the time limit that a fault with `at=` may spend waiting for contexts that it has not hit yet."""

_MAX_OVERTIME_S = 300.0
"""How long after the time limit the faults of a schedule may still begin, if they have recorded contexts."""

_MIN_CONTEXT_WAIT_S = 30.0
"""How long a fault waits for its recorded context even at the end of a run, unless the whole run is shorter."""

_OVERTIME_PAUSE_S = 1.0
"""Faults that are overdue would follow each other at once. Clients get this long in between."""

_NOT_INJECTED = "a node waited at the point, but the fault was skipped or came too late"

_MIN_DURATION_S = {"cut": 0.3, "pause": 0.2}
_RETRY_S = 0.1
_PREFERRED_KIND_PROBABILITY = 0.5


class TriggerScheduler:
    """A scheduler that injects the triggered faults of a run that starts now.

    A fault that is still unproved at the time limit stays active until the run heals all faults. So does any fault
    once `has_ended_early()` is true.
    """

    def __init__(
        self,
        environment: FaultActions,
        nemesis: Nemesis,
        random: Random,
        limit_s: float,
        has_ended_early: Callable[[], bool] = lambda: False,
    ) -> None:
        self._has_ended_early = has_ended_early
        self._pending_operations = 0
        self._environment = environment
        self._nemesis = nemesis
        self._random = random
        self._watcher = TraceWatcher(environment, random)
        self._points = PointWatcher(environment, random)
        self._limit_s = limit_s
        self._origin_ns = environment.now_ns()
        self._deadlines = Deadlines.for_run(self._origin_ns, limit_s)
        self._overtime_end_ns = self._deadlines.end_ns + int(_MAX_OVERTIME_S * 1e9)
        self._unfinished: set[str] = set()
        self.substitutions: list[Substitution] = []

    def is_finished(self) -> bool:
        """Return whether all triggered faults have had their turn."""
        return not self._unfinished

    async def run_during(
        self, phase: Awaitable[None], faults: Sequence[RecurringFault], schedule: Schedule | None
    ) -> None:
        """Await `phase` while injecting triggered faults: those of the schedule if there is one, else at random."""
        environment = self._environment
        done = self._environment.future()
        triggered = {fault.fault.name: fault for fault in faults if fault.has_trigger and schedule is None}
        windows = [window for window in schedule or () if window.has_trigger]
        requests = [*(fault.given for fault in triggered.values()), *(window.asked for window in windows)]
        logs = LogWatcher(environment, {str(request[ON]) for request in requests if ON in request})
        self._unfinished = {*triggered, *(window.fault for window in windows)}

        async def inject(name: str) -> None:
            if name not in triggered:
                await self._inject_scheduled([window for window in windows if window.fault == name], logs)
            elif ON in triggered[name].given:
                await self._inject_after_lines(triggered[name], logs)
            elif AT in triggered[name].given:
                await self._inject_at_points(triggered[name])
            else:
                await self._inject_randomly(triggered[name], is_alone=len(faults) == 1)
            self._unfinished.remove(name)
            if self.is_finished():
                _complete_future(done)

        with closing(self._watcher), closing(logs):
            for name in sorted(self._unfinished):
                environment.spawn(inject(name))
            await phase
            if self._has_ended_early():
                # The tasks may sleep until the time limit. They do nothing more, so only their operations must finish.
                self._deadlines = Deadlines.for_run(self._origin_ns, 0)
                while self._pending_operations:
                    await environment.sleep(_RETRY_S)
            elif self._unfinished:
                await done

    async def _start(
        self,
        name: str,
        request: Mapping[str, object],
        resolved: Mapping[str, object] | None = None,
        trigger: Trigger | None = None,
    ) -> Completion:
        return await self._unless_ended(lambda: self._nemesis.start(name, request, resolved, trigger))

    async def _stop(self, name: str, only_if_proved: bool = False) -> Completion:
        return await self._unless_ended(lambda: self._nemesis.stop(name, only_if_proved))

    async def _unless_ended(self, operation: Callable[[], Awaitable[Completion]]) -> Completion:
        """Run an operation of the nemesis, or skip it if the main phase has ended early."""
        if self._has_ended_early():
            return Completion("info", value=Skipped(reason="the main phase is over"))
        self._pending_operations += 1
        try:
            return await operation()
        finally:
            self._pending_operations -= 1

    async def _inject_after_lines(self, fault: RecurringFault, logs: LogWatcher) -> None:
        """Inject the fault whenever a node logs a matching line while it is not active, for its usual duration."""
        name = fault.fault.name
        pattern = str(fault.given[ON])
        after_ns = self._origin_ns
        while trigger := await logs.wait_for_trigger(pattern, after_ns, self._deadlines.last_begin_ns):
            after_ns = self._environment.now_ns()
            completion = await self._start(name, random_request(fault, self._random), trigger=trigger)
            if not isinstance(completion.value, Skipped):
                await self._stop_after(name, (0.5 + self._random.random()) * build_cycle(fault).on_s)

    async def _inject_at_points(self, fault: RecurringFault) -> None:
        """Inject the fault at matching points. Without pauses, a common point would end all service.

        At first, skip the contexts that were hit, or the second of two calls in a row would never get a turn.
        """
        name = fault.fault.name
        mean_s = min(build_cycle(fault).on_s, self._limit_s / 10)
        pattern = str(fault.given[AT])
        last_ns = self._deadlines.last_begin_ns
        hits: list[tuple[str, str]] = []
        search_ns = int(_CONTEXT_SEARCH_SHARE * self._limit_s * 1e9)
        while await self._sleep((0.5 + self._random.random()) * mean_s):
            request = random_request(fault.at_points(pattern), self._random)
            watch = PointWatch(self._environment.nodes, pattern, within=fault.fault.restrict_points(request))
            completion = None
            if hits and search_ns > 0:
                began_ns = self._environment.now_ns()
                untried = replace(watch, skipped_contexts=group_contexts(hits))
                completion = await self._start_at_point(name, request, untried, min(began_ns + search_ns, last_ns))
                search_ns -= self._environment.now_ns() - began_ns
            if completion is None:
                completion = await self._start_at_point(name, request, watch, last_ns)
            if completion is None:
                return
            point = _find_point(completion)
            if point and point.context:
                hits.append((point.name, point.context))
            if not isinstance(completion.value, Skipped):
                await self._stop_after(name, (0.5 + self._random.random()) * mean_s)

    async def _start_at_point(
        self,
        name: str,
        request: Mapping[str, object],
        watch: PointWatch,
        until_ns: int,
        resolved: Mapping[str, object] | None = None,
    ) -> Completion | None:
        """Start the fault once the watch holds a node. None if it holds none in time."""

        def is_over() -> bool:
            return self._environment.now_ns() >= until_ns or self._has_ended_early()

        if is_over():
            return None
        self._pending_operations += 1  # so that no node is still watched when the cluster has to recover
        with suppress(EnvironmentFailure):  # the next observation of the node reports it
            try:
                await self._points.watch(watch)
                trigger = await self._points.wait_for_trigger(watch, is_over)
                completion = await self._start(name, request, resolved, trigger) if trigger else None
                await self._points.release()
                return completion
            finally:
                self._pending_operations -= 1
        return None

    async def _inject_randomly(self, fault: RecurringFault, is_alone: bool) -> None:
        """Inject the fault after randomly sampled trace events.

        If it is the only fault (`is_alone`) and no rare event occurs, trigger on a common event to disturb the cluster.
        Repeats until shortly before the time limit. The event's policy, or an armed follow-up, shapes the fault's kind,
        its duration and the cooldown after it.
        """
        random = self._random
        last_ns = self._deadlines.last_begin_ns
        name = fault.fault.name
        event_filter = str(fault.given.get("record", ANY))
        interval_s = min(fault.interval_s, self._limit_s / 2)
        await self._sleep(interval_s / 4)
        while self._after_ns(_RETRY_S) < last_ns and not self._has_ended_early():
            trigger = await self._watcher.wait_for_trigger(
                event_filter, min(self._after_ns(interval_s / 2 + _RETRY_S), last_ns)
            )
            if trigger is None and is_alone and event_filter == ANY:
                trigger = await self._watcher.wait_for_trigger(COMMON_EVENT, last_ns)
                self._watcher.follow(event_filter)  # catch the rare events that this fault causes
            if trigger is None:
                continue
            policy = RARE_EVENTS.get(trigger.kind, DEFAULT_POLICY) if event_filter == ANY else DEFAULT_POLICY
            request = {**random_request(fault, random), "record": trigger.kind}
            if (
                preferred := [kind for kind in policy.preferred_kinds if kind in fault.kinds]
            ) and random.random() < _PREFERRED_KIND_PROBABILITY:
                request["kind"] = random.choice(preferred)
            if trigger.follow_up is not None and trigger.follow_up in fault.kinds:
                request["kind"] = trigger.follow_up
            if isinstance((await self._start(name, request, trigger=trigger)).value, Skipped):
                continue
            self._watcher.arm_follow_up(trigger.node, str(request["kind"]))
            max_duration_s = 0 if request["kind"] == "replay" else policy.max_duration_s
            await self._stop_after(
                name, _MIN_DURATION_S.get(str(request["kind"]), 1e-3) + random.random() ** 3 * max_duration_s
            )
            self._watcher.ignore(trigger.kind, self._after_ns(random.random() * policy.cooldown_intervals * interval_s))

    async def _inject_scheduled(self, windows: Sequence[FaultWindow], logs: LogWatcher) -> None:
        """Inject faults at their scheduled times, for their scheduled durations.

        A fault with a log pattern waits for a line around that time, and an unresolved one for its trace event. One
        with a point waits for that until the time limit, or longer if it has a recorded context.
        """
        for window in sorted(windows, key=lambda window: window.begin_ns):
            early_ns = _EARLY_LINE_NS if window.asked.keys() & TRIGGERS else 0
            is_in_time = await self._sleep_until(self._origin_ns + window.begin_ns - early_ns)
            if is_exact_pattern(window.context):
                await self._inject_in_recorded_context(window)
            elif not is_in_time:
                continue
            elif AT not in window.asked:
                await self._inject_after_scheduled_event(window, logs)
            elif await self._start_as_scheduled(window, self._build_watch(window), self._deadlines.last_begin_ns):
                await self._stop_as_scheduled(window, self._environment.now_ns())

    async def _inject_after_scheduled_event(self, window: FaultWindow, logs: LogWatcher) -> None:
        begin_ns = self._origin_ns + window.begin_ns
        resolved = window.resolved
        trigger = None
        if ON in window.asked:
            until_ns = min(begin_ns + int(_TRIGGER_TIMEOUT_S * 1e9), self._deadlines.end_ns)
            trigger = await logs.wait_for_trigger(str(window.asked[ON]), self._environment.now_ns(), until_ns)
            begin_ns = self._environment.now_ns()
            if trigger is not None and _is_at_source(window):
                resolved = None  # this time, another node may have logged the line
        elif resolved is None:
            until_ns = min(self._after_ns(_TRIGGER_TIMEOUT_S), self._deadlines.end_ns)
            trigger = await self._watcher.wait_for_trigger(str(window.asked["record"]), until_ns)
            begin_ns = self._environment.now_ns()
        await self._start(window.fault, window.asked, resolved, trigger)
        await self._stop_as_scheduled(window, begin_ns)

    async def _inject_in_recorded_context(self, window: FaultWindow) -> None:
        """Inject the fault in its context, or else in each one that comes instead. Both may exceed the time limit."""
        watch = self._build_watch(window)
        earlier = next((substitution for substitution in self.substitutions if substitution.missed == watch), None)
        if earlier is not None:  # one full wait is enough
            substitution = Substitution(watch, untried=list(earlier.tried))
        else:
            left_s = (self._deadlines.last_begin_ns - self._environment.now_ns()) / 1e9
            patience_s = max(left_s, min(self._limit_s, _MIN_CONTEXT_WAIT_S))
            completion = await self._inject_with_retries(patience_s, window, watch)
            if self._has_ended_early():
                return
            if completion is not None:
                if _find_point(completion) is None:
                    self.substitutions.append(Substitution(watch, untried=[], problem=_NOT_INJECTED))
                return
            substitution = Substitution(watch, untried=watch.list_contexts(self._points.passed))
        substitution.problem = await self._inject_substitutes(window, substitution)
        self.substitutions.append(substitution)

    async def _inject_substitutes(self, window: FaultWindow, substitution: Substitution) -> str | None:
        """Inject the fault in each untried context that comes again. Return what prevented that, if anything did."""
        while self._environment.now_ns() < self._overtime_end_ns:
            if not substitution.untried:
                return None
            if window.end_ns is None and substitution.tried:
                return "a fault without an end cannot be repeated"

            watch = replace(substitution.missed, context=format_choice_pattern(substitution.untried))
            completion = await self._inject_with_retries(self._limit_s, window, watch)
            if completion is not None:
                point = _find_point(completion)
                if point is None:
                    return _NOT_INJECTED
                substitution.note_tried(point.context)
            elif self._environment.now_ns() < self._overtime_end_ns:
                # A context such as that of the first write never comes again. But a node that is idle shows nothing.
                is_conclusive = substitution.tried and watch.list_contexts(self._points.passed)
                return None if is_conclusive else "they did not come again"
        return f"the run exceeded its time limit by {_MAX_OVERTIME_S:g} s"

    async def _inject_with_retries(self, seconds: float, window: FaultWindow, watch: PointWatch) -> Completion | None:
        """Repeat a fault that misses the held node. Return its last outcome; None if no node was ever held."""
        attempts = 1 if window.end_ns is None else MAX_FRUITLESS_ATTEMPTS  # one without an end may still be active
        failed = None
        for _ in range(attempts):
            completion = await self._inject_within(seconds, window, watch)
            if completion is None:
                break
            if _find_point(completion):
                return completion
            failed = completion
        return failed

    async def _inject_within(self, seconds: float, window: FaultWindow, watch: PointWatch) -> Completion | None:
        """Inject the fault once the watch holds a node, and wait for its end. None if it holds none in time."""
        until_ns = min(self._after_ns(seconds), self._overtime_end_ns)
        completion = await self._start_as_scheduled(window, watch, until_ns)
        if completion is None or window.end_ns is None:
            return completion
        await self._environment.sleep(min((window.end_ns - window.begin_ns) / 1e9, self._limit_s))
        await self._stop(window.fault)
        if self._environment.now_ns() >= self._deadlines.last_begin_ns:
            await self._environment.sleep(_OVERTIME_PAUSE_S)
        return completion

    def _build_watch(self, window: FaultWindow) -> PointWatch:
        within = fault_type(window.fault).restrict_points(window.asked)
        return PointWatch(self._environment.nodes, str(window.asked[AT]), context=window.context, within=within)

    async def _start_as_scheduled(self, window: FaultWindow, watch: PointWatch, until_ns: int) -> Completion | None:
        resolved = None if _is_at_source(window) else window.resolved
        return await self._start_at_point(window.fault, window.asked, watch, until_ns, resolved)

    async def _stop_as_scheduled(self, window: FaultWindow, began_ns: int) -> None:
        if window.end_ns is not None and await self._sleep_until(began_ns + window.end_ns - window.begin_ns):
            await self._stop(window.fault)

    async def _stop_after(self, name: str, seconds: float) -> None:
        """Stop the fault after `seconds`, retrying until it is proved or the time limit is reached."""
        # Stop before the time limit: the run may be extended to prove another fault, which this one could prevent.
        due_ns = max(self._environment.now_ns() + 1, min(self._after_ns(seconds), self._deadlines.end_ns - 1))
        while await self._sleep_until(due_ns):
            if not isinstance((await self._stop(name, only_if_proved=True)).value, Continued):
                return
            due_ns = self._after_ns(_RETRY_S)

    async def _sleep(self, seconds: float) -> bool:
        """Sleep for `seconds` or until the time limit. Return whether the sleep ended before the time limit."""
        return await self._sleep_until(self._after_ns(seconds))

    async def _sleep_until(self, time_ns: int) -> bool:
        """Sleep until `time_ns` or the time limit, whichever is first. Return whether `time_ns` was first."""
        woken = self._environment.future()
        self._environment.call_at(min(time_ns, self._deadlines.end_ns), lambda: _complete_future(woken))
        await woken
        return time_ns < self._deadlines.end_ns

    def _after_ns(self, seconds: float) -> int:
        """Return the run's time `seconds` from now, in nanoseconds."""
        return self._environment.now_ns() + int(seconds * 1e9)


def _is_at_source(window: FaultWindow) -> bool:
    return find_target(fault_type(window.fault), window.asked) == SOURCE


def _find_point(completion: Completion) -> Point | None:
    """Return the point at which a fault has begun; None if it was skipped, failed or came too late."""
    return (completion.value.point or None) if isinstance(completion.value, Begun) else None


def _complete_future(future: Future[None]) -> None:
    if not future.done():  # its waiter may have been cancelled
        future.set_result(None)
