"""Run user client code in separate threads, so that the harness keeps running whatever that code does.

Each client gets a thread for its blocking methods. The coroutines of all clients share one event loop, because clients
may share objects that are bound to a loop, such as a connection pool. If a method blocks that loop, however, clients
run one at a time, and operations recorded as concurrent were not. In that case each client gets its own loop.

All threads are daemons, since a call that hangs must not keep the harness from exiting.

Passing calls and outcomes between threads must be cheap enough for every operation.

`asyncio.wrap_future` and `asyncio.run_coroutine_threadsafe` take several locks and wake the other thread for each call.
That costs more than all the rest of an operation, so they serve only rare calls, such as opening a client.
"""

from __future__ import annotations

import asyncio
import gc
import threading
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Generator, Iterable
from concurrent.futures import Future, wait
from contextlib import suppress
from functools import cached_property
from inspect import isawaitable
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class WakeQueue:
    """A queue that wakes threads one after the other: each wakes the next as soon as it runs.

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
            must_wake = self._is_waiting
            self._is_waiting = False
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
    """An inbox that runs callbacks from any thread on an event loop, in order.

    The loop is woken once for all that are waiting.
    """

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
    """A timer that times out one reply at a time.

    Nearly all replies arrive in time, so they share a timer, which is set again only if a reply is awaited when it
    fires.
    """

    def __init__(self) -> None:
        self._reply: Reply | None = None
        self._deadline_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    async def wait(self, reply: Reply, deadline_s: float) -> Any:  # noqa: ANN401 - whatever the client returns
        """Return the reply's result, or raise its exception; `TimeoutError` at `deadline_s` on the loop's clock."""
        if self._reply is not None:  # a custom workload may overlap the calls of one client
            return await ReplyTimer().wait(reply, deadline_s)
        self._reply = reply
        self._deadline_s = deadline_s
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


_Call = tuple[Callable[[], object], Future[Any] | Reply]

_MIN_BLOCKING_S = 0.001
"""A coroutine step shorter than this never counts as blocking. A send or a receive takes much less."""

_ALWAYS_BLOCKING_S = 0.015
"""A step of this length counts as blocking even if the method spends more time awaiting."""

_GC_THRESHOLD = 700
"""Python's default, which the command line raises. Clients without `close` hold their sockets until collected."""

_MIN_BLOCKING_CALLS = 3
"""How many calls must block before a method counts as blocking. A single slow call may be due to machine load."""

_MAX_CANCELLATIONS = 10
"""A task that waits during its clean-up is cancelled again at once, or it might still print after the verdict."""


class ClientThread:
    """A thread that makes the calls of one client, since some libraries tie their objects to a thread."""

    def __init__(self, wake_queue: WakeQueue | None = None) -> None:
        self._calls: ThreadQueue[_Call | None] = ThreadQueue(wake_queue or WakeQueue())
        self._is_running = False

    def submit(self, call: Callable[[], object]) -> Future[Any]:
        """Queue the call, and return a future for its result. It is made even if the caller stops waiting."""
        future: Future[Any] = Future()
        future.set_running_or_notify_cancel()
        self.start(call, future)
        return future

    def start(self, call: Callable[[], object], reply: Future[Any] | Reply) -> None:
        """Queue the call, which sets the reply. It is skipped if the reply is cancelled before its turn."""
        if not self._is_running:
            self._is_running = True
            threading.Thread(target=self._run, name="client", daemon=True).start()
        self._calls.put((call, reply))

    def end(self) -> None:
        """Stop the thread once all queued calls have finished."""
        self._calls.put(None)

    def _run(self) -> None:
        """Run queued calls in order until `end`, storing each result or exception in its reply."""
        while (task := self._calls.get()) is not None:
            call, reply = task
            if reply.cancelled():
                continue
            try:
                reply.set_result(call())
            except BaseException as error:  # noqa: BLE001 - handed to the caller
                reply.set_exception(_to_ordinary_exception(error))


async def in_client_thread(call: Callable[[], T], deadline_s: float) -> T:
    """Run user code in a new thread and return its result. After `deadline_s`, abandon it and raise `TimeoutError`."""
    thread = ClientThread()
    try:
        async with asyncio.timeout(deadline_s):
            result: T = await asyncio.wrap_future(thread.submit(call))
            return result
    finally:
        thread.end()


class ClientLoop:
    """An event loop in its own thread, started on first use."""

    def __init__(self) -> None:
        self._inbox: Inbox | None = None
        self._has_ended = False

    @property
    def inbox(self) -> Inbox:
        """The inbox of the loop, which this starts if necessary."""
        if self._inbox is None:
            self._inbox = Inbox(asyncio.new_event_loop(), WakeQueue())
            threading.Thread(target=self._run, args=(self._inbox.loop,), name="clients", daemon=True).start()
        return self._inbox

    def submit(self, call: Callable[[], Awaitable[Any]]) -> Future[Any]:
        """Run the coroutine that `call` returns on this loop, and return a future for its result."""
        return asyncio.run_coroutine_threadsafe(_await_safely(call), self.inbox.loop)

    def end(self) -> None:
        """Have the loop cancel its remaining tasks and stop. Returns without waiting."""
        self._has_ended = True
        if self._inbox is not None:
            with suppress(RuntimeError):  # it is closed already
                self._inbox.loop.call_soon_threadsafe(self._inbox.loop.stop)

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        """Run the event loop until `end`, restarting it after any exception, and then close it."""
        while not self._has_ended:
            with suppress(BaseException):  # such as SystemExit, raised by a background task of a library
                loop.run_forever()
        loop.set_exception_handler(lambda loop, context: None)  # which would complain about the tasks that are left
        _cancel_tasks(loop)
        loop.close()


def _cancel_tasks(loop: asyncio.AbstractEventLoop) -> None:
    """Let the tasks of a stopped loop clean up. The garbage collector would run that code after the loop is closed."""
    for _ in range(_MAX_CANCELLATIONS):
        tasks = asyncio.all_tasks(loop)
        if not tasks:
            return
        for task in tasks:
            task.cancel()
        with suppress(BaseException):  # whatever the tasks raise
            loop.run_until_complete(asyncio.sleep(0))


async def _await_safely(call: Callable[[], Awaitable[Any]]) -> Any:  # noqa: ANN401 - whatever the client returns
    """Await `call()` and return its result, converting exceptions such as `SystemExit` to ordinary ones."""
    try:
        return await call()
    except (Exception, asyncio.CancelledError, GeneratorExit):  # the last if an abandoned call is garbage collected
        raise
    except BaseException as error:
        raise _to_ordinary_exception(error) from error


def _to_ordinary_exception(error: BaseException) -> Exception:
    """Wrap exceptions that would end more than the call, such as `SystemExit`, in a `RuntimeError`."""
    if isinstance(error, Exception) and not isinstance(error, StopIteration):
        return error
    return RuntimeError(f"the client raised {type(error).__name__}: {error}")


class TimedCoroutine:
    """A coroutine that measures its longest step between two suspensions, during which it blocks its loop."""

    def __init__(self, call: Callable[[], Awaitable[Any]], reply: Reply) -> None:
        self._call = call
        self._reply = reply
        self._task: asyncio.Task[None] | None = None
        self._began_s: float | None = None
        self._step_began_s: float | None = None
        self._longest_s = 0.0
        self._took_s = 0.0

    def start(self) -> None:
        """Run the coroutine in a task of its own, which sets the reply. Must be called on the client's loop."""
        self._task = asyncio.get_running_loop().create_task(self._run())

    def cancel(self) -> None:
        """Cancel the task. Must be called on the client's loop."""
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        try:
            self._reply.set_result(await self)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - handed to the caller
            self._reply.set_exception(error)

    def __await__(self) -> Generator[Any, Any, Any]:
        coroutine = _await_safely(self._call)
        resume: Callable[[Any], Any] = coroutine.send
        value: Any = None
        began_s = self._began_s = time.monotonic()
        while True:
            step_s = self._step_began_s = time.monotonic()
            try:
                waits_for = resume(value)
            except StopIteration as end:
                return end.value
            finally:
                now_s = time.monotonic()
                self._step_began_s = None
                self._longest_s = max(self._longest_s, now_s - step_s)
                self._took_s = now_s - began_s
            try:
                value = yield waits_for
                resume = coroutine.send
            except BaseException as error:  # noqa: BLE001 - passed on to the coroutine
                value = error
                resume = coroutine.throw

    def blocked_s(self) -> float:
        """Return the call's longest step so far, even one in progress; 0 if it is too short to count as blocking."""
        longest_s = self._longest_s
        took_s = self._took_s
        if (step_s := self._step_began_s) is not None and self._began_s is not None:
            now_s = time.monotonic()
            longest_s = max(longest_s, now_s - step_s)
            took_s = now_s - self._began_s
        return longest_s if longest_s >= max(_MIN_BLOCKING_S, min(took_s / 2, _ALWAYS_BLOCKING_S)) else 0.0


class ClientLoops:
    """The clients' event loops.

    This class decides on which loop each client runs, and waits for the clients that are being closed.

    Creating it sets the threshold of this process's garbage collector to `_GC_THRESHOLD`, until `finish`.
    """

    def __init__(self) -> None:
        self._thresholds = gc.get_threshold()
        gc.set_threshold(_GC_THRESHOLD)
        self._shared = ClientLoop()
        self._calls: Counter[str] = Counter()
        self._blocked: dict[str, list[float]] = {}
        self._stuck: set[str] = set()
        self._closing: dict[Future[Any], None] = {}
        self._must_share = False
        self.wake_queue = WakeQueue()
        """Wakes the threads of all clients, and then the loop that waits for their replies."""
        self.are_apart = False
        """Whether each client has a loop of its own."""

    @cached_property
    def caller_inbox(self) -> Inbox:
        """The inbox of the loop that calls the clients. They all share it, so that their replies arrive in batches."""
        return Inbox(asyncio.get_running_loop(), self.wake_queue)

    def loop_for_new_client(self) -> ClientLoop:
        """Return a new event loop if clients are kept apart, and otherwise the shared one."""
        return ClientLoop() if self.are_apart else self._shared

    def record_call(self, method: str, coroutine: TimedCoroutine, timed_out: bool) -> None:
        """Record whether a call blocked its loop. A single call marks the method as blocking if it also timed out.

        Once a method counts as blocking, each client gets its own loop, unless `record_error` has ruled that out.
        """
        self._calls[method] += 1
        if blocked_s := coroutine.blocked_s():
            self._blocked.setdefault(method, []).append(blocked_s)
            if timed_out:
                self._stuck.add(method)
            self.are_apart = self.are_apart or (method in self.blocking and not self._must_share)

    @property
    def blocking(self) -> dict[str, float]:
        """The methods that usually block their loop, and for how many seconds at most."""
        return {
            method: max(durations)
            for method, durations in self._blocked.items()
            if method in self._stuck
            or (len(durations) >= _MIN_BLOCKING_CALLS and 2 * len(durations) > self._calls[method])
        }

    def record_error(self, error: Exception) -> None:
        """Return to one shared loop permanently if asyncio reports that clients share an object bound to a loop.

        asyncio has no exception class for this, so its message has to be matched.
        """
        if self.are_apart and isinstance(error, RuntimeError) and ("loop" in str(error) or "a task" in str(error)):
            self.are_apart = False
            self._must_share = True

    def close(self, close: Callable[[], object], thread: ClientThread, loop: ClientLoop) -> None:
        """Call a client's `close` in its thread, and await the result on its loop if it is a coroutine.

        Returns without waiting. Afterwards the loop is stopped, unless it is the shared one.
        """

        def close_and_wait() -> None:
            result = close()
            if isawaitable(result):
                loop.submit(lambda: result).result()

        future = thread.submit(close_and_wait)
        self._closing[future] = None
        future.add_done_callback(lambda _: self._closing.pop(future, None))
        future.add_done_callback(lambda _: self.end(loop))

    def end(self, loop: ClientLoop) -> None:
        """Stop a client's event loop, unless it is the shared one."""
        if loop is not self._shared:
            loop.end()

    async def finish(self, limit_s: float) -> None:
        """Wait up to `limit_s` for all clients to close, then stop the shared loop and restore the GC threshold."""
        waiting = ClientThread()
        closing = list(self._closing)
        await asyncio.wrap_future(waiting.submit(lambda: _wait_in_order(closing, limit_s)))
        waiting.end()
        self._shared.end()
        gc.set_threshold(*self._thresholds)


def _wait_in_order(futures: Iterable[Future[Any]], limit_s: float) -> None:
    """Wait up to `limit_s` for all futures. Given several, `wait` would lock them in the order of their addresses."""
    deadline_s = time.monotonic() + limit_s
    for future in futures:
        wait([future], max(deadline_s - time.monotonic(), 0))
