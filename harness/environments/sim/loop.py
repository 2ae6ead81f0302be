"""The simulator's event loop: virtual time, a heap of events, and coroutines that wait for them.

Events are tuples `(time_ns, seq, action, argument)`, where `seq` breaks ties in the order of scheduling, so that
actions are never compared. Events are never removed from the heap: an action that may be cancelled checks for that.
Runnable coroutines run before the next event.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Generator
from heapq import heappop, heappush
from typing import Any, TypeVar

from splitbrain.harness.nodes.policy import VIRTUAL_TIME
from splitbrain.harness.nodes.runtime import Runtime

Action = Callable[[Any], None]

T = TypeVar("T")


class SimFuture:
    """A value that is set once, awaited by at most one coroutine."""

    __slots__ = ("_done", "_error", "_value", "_waiter")

    def __init__(self) -> None:
        self._done = False
        self._value: Any = None
        self._error: Exception | None = None
        self._waiter: Callable[[], None] | None = None

    def done(self) -> bool:
        return self._done

    def set_result(self, value: Any, /) -> None:  # noqa: ANN401 - whatever the waiter expects
        assert not self._done, "a future is set once"
        self._done = True
        self._value = value
        if self._waiter is not None:
            self._waiter()

    def offer(self, value: Any, /) -> None:  # noqa: ANN401
        """Set the value unless it has been set: the first offer wins."""
        if not self._done:
            self.set_result(value)

    def set_exception(self, error: Exception) -> None:
        assert not self._done, "a future is set once"
        self._done = True
        self._error = error
        if self._waiter is not None:
            self._waiter()

    def when_done(self, waiter: Callable[[], None]) -> None:
        """Call `waiter` when the future is done, at once if it is."""
        assert self._waiter is None, "one coroutine waits for a future"
        self._waiter = waiter
        if self._done:
            waiter()

    def __await__(self) -> Generator[SimFuture, None, Any]:
        if not self._done:
            yield self
        if self._error is not None:
            raise self._error
        return self._value


class Timeout:
    """A reusable timeout for one wait at a time.

    Most waits finish in time, so they share one event, which is rescheduled only if a wait is still pending when it
    fires.
    """

    __slots__ = ("_due_ns", "_future", "_loop", "_wakeup_ns")

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._future = SimFuture()
        self._due_ns = 0
        self._wakeup_ns: int | None = None

    def arm(self, future: SimFuture, seconds: float) -> None:
        """Offer "timed out" to the future after `seconds`. Replaces the previous future."""
        self._future = future
        self._due_ns = self._loop.now_ns + int(seconds * 1e9)
        if self._wakeup_ns is None or self._due_ns < self._wakeup_ns:
            self._schedule_wakeup()

    def _schedule_wakeup(self) -> None:
        self._wakeup_ns = self._due_ns
        self._loop.at(self._due_ns, self._wake, self._due_ns)

    def _wake(self, wakeup_ns: int) -> None:
        """Time out the future if its deadline has passed, else schedule another wakeup. Ignores superseded wakeups."""
        if wakeup_ns != self._wakeup_ns:
            return  # superseded by an earlier wakeup
        self._wakeup_ns = None
        if self._loop.now_ns >= self._due_ns:
            self._future.offer("timed out")
        elif not self._future.done():
            self._schedule_wakeup()


class Stalled(Exception):  # noqa: N818
    """An error for a bug in the simulated code: no events are left, but `main` still waits."""


class _Task:
    """A coroutine that is resumed whenever the future it awaits is done."""

    __slots__ = ("_coroutine", "_loop", "outcome")

    def __init__(self, coroutine: Coroutine[Any, Any, Any], loop: Loop) -> None:
        self.outcome = SimFuture()
        self._coroutine = coroutine
        self._loop = loop

    def resume(self) -> None:
        """Queue the task's next step on the loop."""
        # Deferred, as in asyncio: the code that spawns a task or sets a future continues first, and sees none of the
        # task's exceptions.
        self._loop.ready.append(self.step)

    def step(self) -> None:
        """Run the coroutine until it awaits a future or returns."""
        try:
            awaited = self._coroutine.send(None)
        except StopIteration as stop:
            self._loop.forget(self._coroutine)
            self.outcome.set_result(stop.value)
            return
        assert isinstance(awaited, SimFuture), f"simulated code awaits {awaited!r}, which is not simulated"
        awaited.when_done(self.resume)


class Loop:
    """A clock that jumps from event to event."""

    def __init__(self) -> None:
        self.now_ns = 0
        self._heap: list[tuple[int, int, Action, Any]] = []
        self._seq = 0
        self.ready: deque[Callable[[], None]] = deque()
        """The next steps of the runnable coroutines."""
        self._coroutines: dict[Coroutine[Any, Any, Any], None] = {}

    def at(self, time_ns: int, action: Action, argument: Any = None) -> None:  # noqa: ANN401 - passed to the action
        """Call `action(argument)` at that time, or now if it has passed."""
        self.after(max(time_ns - self.now_ns, 0), action, argument)

    def after(self, delay_ns: int, action: Action, argument: Any = None) -> None:  # noqa: ANN401
        """Call `action(argument)` after that delay."""
        self._seq += 1
        heappush(self._heap, (self.now_ns + delay_ns, self._seq, action, argument))

    def sleep(self, seconds: float) -> SimFuture:
        """Return a future that is done after that time."""
        future = SimFuture()
        self.after(int(seconds * 1e9), future.set_result)
        return future

    def spawn(self, coroutine: Coroutine[Any, Any, Any]) -> SimFuture:
        """Start the coroutine as soon as the caller waits, and return a future for its result.

        An exception that escapes the coroutine is raised by `run`.
        """
        self._coroutines[coroutine] = None
        task = _Task(coroutine, self)
        task.resume()
        return task.outcome

    def forget(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Remove a coroutine that has ended."""
        del self._coroutines[coroutine]

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Process events until `main` has ended, and return its result. Remaining tasks are closed."""
        outcome = self.spawn(main())
        heap = self._heap
        ready = self.ready
        try:
            while not outcome._done:
                if ready:
                    ready.popleft()()
                elif heap:
                    self.now_ns, _, action, argument = heappop(heap)
                    action(argument)
                else:
                    raise Stalled("no events are left, but the test has not ended")
        finally:
            for coroutine in list(self._coroutines):
                coroutine.close()
            self._coroutines.clear()
        result: T = outcome._value
        return result


class SimRuntime(Runtime):
    """A runtime on virtual time, in which sleeping takes no real time."""

    is_simulated = True
    policy = VIRTUAL_TIME

    def __init__(self, loop: Loop) -> None:
        self._loop = loop

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self._loop.run(main)

    def now_ns(self) -> int:
        return self._loop.now_ns

    def call_at(self, time_ns: int, callback: Callable[[], None]) -> None:
        self._loop.at(time_ns, lambda _: callback())

    def spawn(self, task: Coroutine[Any, Any, None]) -> None:
        self._loop.spawn(task)

    def future(self) -> SimFuture:
        return SimFuture()

    def sleep(self, seconds: float) -> SimFuture:
        return self._loop.sleep(seconds)
