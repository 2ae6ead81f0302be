"""The runtime of environments with real nodes: asyncio on real time.

It also shuts a run down gracefully: signals cancel `main` once, and only a second Ctrl-C aborts the teardown.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import signal
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any, TypeVar, cast

from splitbrain.harness.errors import HEAL_HINT, EnvironmentFailure, Interrupted, UsageError
from splitbrain.harness.nodes.runtime import Future, Origin, Runtime

T = TypeVar("T")
_GRACE_S = 4.0
"""How long a teardown may take after a second Ctrl-C. Listing the leftovers adds up to a second, for five in all."""


def boot_id() -> str:
    """Return the id of this boot of the machine, which also identifies its monotonic clock."""
    return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()


def _may_follow_from_stop(error: BaseException | None) -> bool:
    """Return whether a signal to the agents and the nodes can explain the error, if any. A bug must not be hidden."""
    return error is None or isinstance(error, EnvironmentFailure | UsageError | OSError)


class AsyncioRuntime(Runtime):
    """The runtime that provides time and tasks on asyncio."""

    def __init__(self) -> None:
        self._origin = Origin(boot_id(), time.monotonic_ns(), time.time_ns())
        self._tasks: set[asyncio.Task[None]] = set()
        self._main: asyncio.Task[Any] | None = None
        self._loop_thread: threading.Thread | None = None
        self._task_error: BaseException | None = None
        self._is_stopping = False
        """`main` has been cancelled or is in its teardown, and must not be cancelled again."""
        self._closed = False
        """No task or timer may begin any more."""

    @property
    def origin(self) -> Origin:
        return self._origin

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """See `Runtime.run`. Raises `Interrupted` if a second Ctrl-C cut the teardown short.

        The event loop is then not closed, because that would wait for whatever hangs. If the teardown after a signal
        completes, this raises KeyboardInterrupt with the signal's name.
        """
        runner = asyncio.Runner()
        abandoned = False
        try:
            return runner.run(self._supervise(main))
        except Interrupted:
            abandoned = True
            raise
        finally:
            if not abandoned:
                runner.close()

    async def _supervise(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `main` and return its result. A signal, or an unhandled exception in a task, cancels it.

        After a cancellation, raise KeyboardInterrupt or the task's exception; `Interrupted` if the teardown outlasts
        the grace period after a second Ctrl-C. The remaining tasks are cancelled once `main` has ended.
        """
        loop = asyncio.get_running_loop()
        self._is_stopping = self._closed = False
        self._loop_thread = threading.current_thread()
        self._main = task = loop.create_task(main())
        interrupted: list[signal.Signals] = []
        grace_expired = asyncio.Event()
        grace_task = loop.create_task(grace_expired.wait())

        def interrupt(number: signal.Signals) -> None:
            if interrupted and number is signal.SIGINT:  # not SIGTERM, which a service manager may send twice
                loop.call_later(_GRACE_S, grace_expired.set)
            interrupted.append(number)
            self._cancel_main()

        previous_handlers = _current_signal_handlers()
        for number in previous_handlers:
            loop.add_signal_handler(number, interrupt, number)
        try:
            await asyncio.wait([task, grace_task], return_when=asyncio.FIRST_COMPLETED)
            if not task.done():
                raise Interrupted(f"the teardown was cut short: {await self._describe_leftovers()}")
            if interrupted and not task.cancelled() and _may_follow_from_stop(task.exception()):
                raise KeyboardInterrupt(interrupted[0].name)
            return await task
        except asyncio.CancelledError:
            self._cancel_main()
            await asyncio.wait([task])
            if interrupted and _may_follow_from_stop(self._task_error):
                raise KeyboardInterrupt(interrupted[0].name) from None
            if self._task_error is not None:
                raise self._task_error from None
            raise
        finally:
            for number, handler in previous_handlers.items():
                loop.remove_signal_handler(number)
                signal.signal(number, handler)
            grace_task.cancel()
            if task.done():
                await self._cancel_tasks()

    async def _describe_leftovers(self) -> str:
        """Return what an interrupted teardown has left behind, and what to do about it, within a second."""
        return HEAL_HINT

    async def _begin_teardown(self) -> None:
        """Cancel all tasks except `main`, and stop signals from cancelling `main`."""
        self._is_stopping = True
        await self._cancel_tasks()

    async def _cancel_tasks(self) -> None:
        """Disable all timers, then cancel the spawned tasks and wait until they have ended."""
        self._closed = True  # otherwise timers could start tasks that are never cancelled
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def now_ns(self) -> int:
        return time.monotonic_ns() - self._origin.monotonic_ns

    def call_at(self, time_ns: int, callback: Callable[[], None]) -> None:
        delay_s = max(0, time_ns - self.now_ns()) / 1e9
        asyncio.get_running_loop().call_later(delay_s, self._run_callback, callback)

    def _run_callback(self, callback: Callable[[], None]) -> None:
        """Run a timer's callback and propagate its exception. asyncio would only log it, and the run would hang."""
        if self._closed:
            return
        try:
            callback()
        except Exception as error:  # noqa: BLE001 - handed to `run`, which raises it
            self._fail_run(error)

    def spawn(self, task: Coroutine[Any, Any, None]) -> None:
        spawned = asyncio.get_running_loop().create_task(task)
        self._tasks.add(spawned)
        spawned.add_done_callback(self._on_task_done)

    def _call_from_thread(self, work: Callable[[], Coroutine[Any, Any, T]], deadline_s: float) -> T:
        """Run `work` on the event loop, and block the calling thread, which must be another one, until it is done.

        Raises what `work` raises, or `EnvironmentFailure` after `deadline_s` or once the teardown has begun.
        """
        is_over = EnvironmentFailure("the run is over")

        async def run_until_teardown() -> T:
            if self._closed:
                raise is_over
            task: asyncio.Task[Any] = asyncio.create_task(work())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            return cast(T, await task)

        if self._main is None or self._closed:
            raise is_over
        future = asyncio.run_coroutine_threadsafe(run_until_teardown(), self._main.get_loop())
        try:
            return future.result(deadline_s)
        except concurrent.futures.CancelledError:
            raise is_over from None
        except TimeoutError:
            future.cancel()
            raise EnvironmentFailure(f"no answer within {deadline_s:.0f} s") from None

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        """Forget a finished task, and end the run if the task raised an exception."""
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._fail_run(error)

    def _fail_run(self, error: BaseException) -> None:
        """End `run` with this exception, if it is the first and does not come from the final cancellation."""
        if self._task_error is None and not self._closed:
            self._task_error = error
        self._cancel_main()

    def _cancel_main(self) -> None:
        """Cancel `main`, but only once: a second Ctrl-C, or a second failing task, must not cut its teardown short."""
        if self._main is not None and not self._is_stopping:
            self._is_stopping = True
            self._main.cancel()

    def future(self) -> Future[Any]:
        return asyncio.get_running_loop().create_future()

    def sleep(self, seconds: float) -> Awaitable[None]:
        return asyncio.sleep(seconds)


def _current_signal_handlers() -> dict[signal.Signals, Any]:
    """Return the current handlers of the signals that end a run, without a SIGHUP that nohup ignores."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    if handlers[signal.SIGHUP] is signal.SIG_IGN:
        del handlers[signal.SIGHUP]
    return handlers
