"""Pass calls and their outcomes between threads, at a cost that is low enough for every operation.

`asyncio.wrap_future` and `asyncio.run_coroutine_threadsafe` take several locks and wake the other thread for each call.
That costs more than all the rest of an operation, so they serve only rare calls, such as opening a client.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class WakeQueue:
    """Wakes threads one after the other: each wakes the next as soon as it runs.

    Only one thread runs Python at a time. Threads that are woken together go back to sleep until they get the
    interpreter lock, and these context switches can cost as much as the operations.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._wakes: deque[Callable[[], None]] = deque()
        """The first one has been called, but has not led to `wake_next` yet."""

    def add(self, wake: Callable[[], None]) -> None:
        """Call `wake` in its turn. It must lead to one call of `wake_next`, before any user code, which might hang."""
        with self._lock:
            self._wakes.append(wake)
            is_first = len(self._wakes) == 1
        if is_first:
            wake()

    def wake_next(self) -> None:
        """End the current turn, and begin the next one, if any."""
        with self._lock:
            self._wakes.popleft()
            wake = self._wakes[0] if self._wakes else None
        if wake is not None:
            wake()


class ThreadQueue(Generic[T]):
    """A queue that one thread reads. If that thread waits for an item, it is woken through a `WakeQueue`."""

    def __init__(self, wake_queue: WakeQueue) -> None:
        self._wake_queue = wake_queue
        self._items: deque[T] = deque()
        self._lock = threading.Lock()
        self._is_waiting = False
        self._signal = threading.Lock()
        """The reader sleeps by acquiring it, and is woken by its release."""
        self._signal.acquire()

    def put(self, item: T) -> None:
        with self._lock:
            self._items.append(item)
            must_wake, self._is_waiting = self._is_waiting, False
        if must_wake:
            self._wake_queue.add(self._signal.release)

    def get(self) -> T:
        with self._lock:
            must_wait = self._is_waiting = not self._items
        if must_wait:
            self._signal.acquire()
            self._wake_queue.wake_next()
        return self._items.popleft()


class Inbox:
    """Runs callbacks from any thread on an event loop, in order. The loop is woken once for all that are waiting."""

    def __init__(self, loop: asyncio.AbstractEventLoop, wake_queue: WakeQueue) -> None:
        self.loop = loop
        self._wake_queue = wake_queue
        self._callbacks: deque[tuple[Callable[..., object], tuple[object, ...]]] = deque()
        self._is_scheduled = False

    def post(self, callback: Callable[..., object], *arguments: object) -> None:
        """Have the loop call `callback(*arguments)`, which must not raise. Does nothing if the loop is closed."""
        self._callbacks.append((callback, arguments))
        if not self._is_scheduled:
            self._is_scheduled = True
            self._wake_queue.add(self._wake_loop)

    def post_soon(self, callback: Callable[..., object], *arguments: object) -> None:
        """Like `post`, but from another event loop, which first finishes its iteration and so may post more."""
        self._callbacks.append((callback, arguments))
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._wake_queue.add, self._wake_loop)

    def _wake_loop(self) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self.loop.call_soon_threadsafe(self._run_callbacks)
        self._wake_queue.wake_next()  # at once, since the loop may be busy for a long time

    def _run_callbacks(self) -> None:
        # The flag is cleared first, so a thread that still found it set has added its callback before the loop below.
        self._is_scheduled = False
        while self._callbacks:
            callback, arguments = self._callbacks.popleft()
            callback(*arguments)


class Reply:
    """The outcome of a call in another thread. That thread sets it, and a task on the inbox's loop awaits `future`."""

    def __init__(self, inbox: Inbox) -> None:
        self._inbox = inbox
        self.future: asyncio.Future[Any] = inbox.loop.create_future()
        self._has_timed_out = False

    def cancelled(self) -> bool:
        """Return whether the task has stopped waiting, because it was cancelled or the call timed out."""
        return self._has_timed_out or self.future.cancelled()

    def set_result(self, result: object) -> None:
        self._post(self.future.set_result, result)

    def set_exception(self, error: BaseException) -> None:
        self._post(self.future.set_exception, error)

    def time_out(self) -> None:
        """Raise `TimeoutError` in the task, unless the outcome has arrived. Must be called on the task's loop."""
        if not self.future.done():
            self._has_timed_out = True
            self.future.set_exception(TimeoutError())

    def _post(self, set_outcome: Callable[[Any], None], outcome: object) -> None:
        # An abandoned coroutine may be ended by the garbage collector, in a thread that holds the wake queue's lock.
        if not self.future.done():
            self._inbox.post(self._resolve, set_outcome, outcome)

    def _resolve(self, set_outcome: Callable[[Any], None], outcome: object) -> None:
        if not self.future.done():
            set_outcome(outcome)


class ReplyTimer:
    """Times out one reply at a time.

    Nearly all replies arrive in time, so they share a timer, which is set again only if one is awaited when it fires.
    """

    def __init__(self) -> None:
        self._reply: Reply | None = None
        self._deadline_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    async def wait(self, reply: Reply, deadline_s: float) -> Any:  # noqa: ANN401 - whatever the client returns
        """Return the reply's result, or raise its exception; `TimeoutError` at `deadline_s` on the loop's clock."""
        if self._reply is not None:  # a custom workload may overlap the calls of one client
            return await ReplyTimer().wait(reply, deadline_s)
        self._reply, self._deadline_s = reply, deadline_s
        if self._timer is None or deadline_s < self._timer.when():
            self._set_timer()
        try:
            return await reply.future
        finally:
            self._reply = None

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_at(self._deadline_s, self._on_timer, self._deadline_s)

    def _on_timer(self, time_s: float) -> None:
        self._timer = None
        if self._reply is None:
            return
        if time_s < self._deadline_s:
            self._set_timer()
        else:
            self._reply.time_out()
