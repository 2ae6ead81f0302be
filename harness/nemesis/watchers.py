"""Follow the traces, logs and crash points of the nodes for what triggers a fault, such as `kill:on=compaction`."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from random import Random

from splitbrain.harness.environments.base import FaultActions, Node
from splitbrain.harness.environments.points import ContextsByPoint, CrashPoints, PointWatch, group_contexts
from splitbrain.harness.nemesis.faults.events import ANY, FOLLOW_UPS, RARE_EVENTS
from splitbrain.harness.nemesis.targets import Trigger
from splitbrain.harness.nodes.runtime import Future

_MAX_DELAY_S = 0.002
"""The maximum delay after a trace event. Most delays are far shorter, since a message or an fsync takes under a
millisecond.
"""

_STALE_EVENT_NS = 100_000_000
"""Trace events of a real node that are older than this are ignored. Those of a simulated node arrive instantly."""

_MAX_QUEUED_EVENTS = 64

_POINT_POLL_S = 0.05

_STALE_LINE_NS = 500_000_000
"""A line triggers a fault for this long. Ending a fault takes a moment, in which a restarted node may log the next."""


class TraceWatcher:
    """A watcher of trace events from the first call of `wait_for_trigger` until `close`."""

    def __init__(self, environment: FaultActions, random: Random) -> None:
        self._environment = environment
        self._random = random
        self._queue: deque[tuple[Node, str, int]] = deque(maxlen=_MAX_QUEUED_EVENTS)
        self._wakeup: Future[None] | None = None
        self._followed: set[str] = set()
        self._ignored_until_ns: dict[str, int] = {}
        self._follow_ups: dict[tuple[Node, str], str] = {}
        self._is_closed = False

    async def wait_for_trigger(self, event_filter: str, until_ns: int) -> Trigger | None:
        """Wait for a fresh trace event that matches the filter, a kind of event or `ANY`. Return None at the deadline.

        With `ANY`, matching events are sampled at random. An event that a follow-up fault is waiting for is always
        taken. The call replaces the subscription, and sleeps for a short random time after the event.
        """
        environment = self._environment
        probabilities = _trigger_probabilities(event_filter)
        self.follow(event_filter)
        stale_ns = 0 if environment.is_simulated else _STALE_EVENT_NS
        until_ns -= int(_MAX_DELAY_S * 1e9) + 1
        environment.call_at(until_ns, self._wake)
        while environment.now_ns() < until_ns:
            if not self._queue:
                self._wakeup = environment.future()
                await self._wakeup
                continue
            node, kind, time_ns = self._queue.popleft()
            if kind not in probabilities or environment.now_ns() - time_ns > stale_ns:
                continue
            is_ignored = time_ns < self._ignored_until_ns.get(kind, 0)
            follow_up = self._follow_ups.pop((node, kind), None)
            if follow_up or (not is_ignored and self._random.random() < probabilities[kind]):
                # Never fire at the exact time of the event: a schedule could not record which came first.
                await environment.sleep(max(1e-6, self._random.random() ** 4 * _MAX_DELAY_S))
                return Trigger(node, kind, (environment.now_ns() - time_ns) / 1e6, follow_up)
        return None

    def follow(self, event_filter: str) -> None:
        """Subscribe to the trace events that match the filter, replacing the previous subscription."""
        kinds = _trigger_probabilities(event_filter).keys()
        if self._followed != kinds and not self._is_closed:
            self._followed = set(kinds)
            self._environment.follow(list(kinds), self._on_trace_event)

    def ignore(self, kind: str, until_ns: int) -> None:
        """Do not trigger on this kind of trace event before `until_ns`, except for follow-up faults."""
        self._ignored_until_ns[kind] = until_ns

    def arm_follow_up(self, node: Node, cause: str) -> None:
        """If `cause`, a kind of trace event or triggered fault, has a follow-up fault, arm it on this node."""
        if follow_up := FOLLOW_UPS.get(cause):
            self._follow_ups[node, follow_up.event_kind] = follow_up.fault_kind

    def close(self) -> None:
        """Mark the watcher as closed, and unsubscribe from trace events."""
        self._is_closed = True
        if self._followed:
            self._environment.follow((), self._on_trace_event)

    def _on_trace_event(self, node: Node, kind: str, time_ns: int) -> None:
        """Queue the event, arm its follow-up fault, and wake `wait_for_trigger`."""
        self._queue.append((node, kind, time_ns))
        self.arm_follow_up(node, kind)
        self._wake()

    def _wake(self) -> None:
        """Wake `wait_for_trigger`, if it is waiting."""
        if self._wakeup is not None and not self._wakeup.done():
            self._wakeup.set_result(None)


def _trigger_probabilities(event_filter: str) -> dict[str, float]:
    """Return the probability of triggering a fault for each kind of trace event that matches the filter."""
    return (
        {kind: policy.probability for kind, policy in RARE_EVENTS.items()}
        if event_filter == ANY
        else {event_filter: 1.0}
    )


class LogWatcher:
    """A watcher of the lines that match a set of patterns, from its creation until `close`."""

    def __init__(self, environment: FaultActions, patterns: Collection[str]) -> None:
        self._environment = environment
        self._latest: dict[str, dict[Node, tuple[int, str]]] = {}
        """The last match of each pattern on each node: when it arrived, and the line."""
        self._waiters: list[Future[None]] = []
        environment.follow_logs(patterns, self._on_match)

    async def wait_for_trigger(self, pattern: str, after_ns: int, until_ns: int) -> Trigger | None:
        """Wait for a fresh line that matches the pattern and arrived later than `after_ns`. None at the deadline."""
        after_ns = max(after_ns, self._environment.now_ns() - _STALE_LINE_NS)
        return await self.wait_for_line(pattern, self._environment.nodes, after_ns, until_ns)

    async def wait_for_line(
        self, pattern: str, nodes: Collection[Node], after_ns: int, until_ns: int
    ) -> Trigger | None:
        """Wait for a matching line of one of these nodes that arrived later than `after_ns`. None at the deadline."""
        environment = self._environment
        environment.call_at(until_ns, self._wake)
        while (now_ns := environment.now_ns()) < until_ns:
            matches = [(*match, node) for node, match in self._latest.get(pattern, {}).items() if node in nodes]
            time_ns, line, node = max(matches, default=(after_ns, "", ""))
            if time_ns > after_ns:
                return Trigger(node, pattern, (now_ns - time_ns) / 1e6, line=line)
            waiter = environment.future()
            self._waiters.append(waiter)
            await waiter
        return None

    def close(self) -> None:
        """Unsubscribe from the logs."""
        self._environment.follow_logs((), self._on_match)

    def _on_match(self, node: Node, pattern: str, line: str) -> None:
        self._latest.setdefault(pattern, {})[node] = (self._environment.now_ns(), line)
        self._wake()

    def _wake(self) -> None:
        waiters = self._waiters
        self._waiters = []
        for waiter in waiters:
            if not waiter.done():  # it may have been cancelled
                waiter.set_result(None)


class PointWatcher:
    """A watcher that has one node at a time held at a crash point. Its methods raise `EnvironmentFailure`."""

    def __init__(self, environment: FaultActions, random: Random) -> None:
        self._environment = environment
        self._random = random
        self._held: Node | None = None
        self._is_watching = False
        self.passed: ContextsByPoint = {}
        """The points that the nodes came to during the last watch."""

    @property
    def _points(self) -> CrashPoints:
        assert self._environment.points is not None, "runs that need points do not begin without them"
        return self._environment.points

    async def watch(self, watch: PointWatch) -> None:
        """From now on, have each of the nodes held when it comes to a matching point."""
        self._is_watching = True
        await self._environment.on_all(watch.nodes, lambda node: self._points.watch(node, watch))

    async def wait_for_trigger(self, watch: PointWatch, is_over: Callable[[], bool]) -> Trigger | None:
        """Wait until one of the watched nodes is held, or until `is_over()`. Then end the watch on all nodes."""
        environment = self._environment
        points = self._points
        trigger = None
        while trigger is None and not is_over():
            for node in self._random.sample(watch.nodes, len(watch.nodes)):
                if point := await points.claim(node, environment.now_ns()):
                    self._held = node
                    trigger = Trigger(node, watch.pattern, 0.0, point=point)
                    break
            else:
                await environment.sleep(_POINT_POLL_S)
        passed = await environment.on_all(environment.nodes, points.unwatch)
        self._is_watching = False
        self.passed = group_contexts(
            (point, context) for node in watch.nodes for point, contexts in passed[node].items() for context in contexts
        )
        return trigger

    async def end(self) -> None:
        """Leave no node watched or held."""
        if self._is_watching:
            self._is_watching = False
            await self._environment.on_all(self._environment.nodes, self._points.unwatch)
        await self.release()

    async def release(self) -> None:
        """Release the node that was held last, unless a fault has killed it."""
        node = self._held
        self._held = None
        if node is not None:
            await self._points.release(node)
