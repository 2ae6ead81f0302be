"""Asyncio helpers: await several calls, and run blocking functions and subprocesses with a deadline.

The Docker SDK and paramiko block, and some of their reads have no timeout. So each call gets its own daemon thread,
because a hung call must not keep the harness from exiting. Callers translate the exceptions of these libraries.
"""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TypeVar

from splitbrain.harness.agent.deadline import Deadline, scale_to_load, watch_process
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.proxies import read_user_variables

T = TypeVar("T")
_CANCEL_WAIT_S = 10.0
_PROGRESS_PERIOD_S = 15
_PINGS_PER_DEADLINE = 5


async def gather_all(calls: Iterable[Awaitable[T]]) -> list[T]:
    """Return the results of all calls. If any fail, raise the first exception after all of them have finished."""
    results = await asyncio.gather(*calls, return_exceptions=True)
    succeeded = []
    for result in results:
        if isinstance(result, BaseException):
            raise result
        succeeded.append(result)
    return succeeded


async def wait_for_result(future: asyncio.Future[T], deadline: Deadline) -> T:
    """Return the future's result, or raise its exception; TimeoutError at the deadline. It is never cancelled."""
    while not future.done():
        if deadline.has_passed():
            raise TimeoutError
        await asyncio.wait([future], timeout=deadline.poll_s)
    return future.result()


@contextmanager
def renew_by_pings(deadline: Deadline, ping: Callable[[], bool]) -> Iterator[None]:
    """While the block runs, renew the deadline whenever `ping`, which may block, says that the peer has answered."""
    has_ended = threading.Event()

    def keep_pinging() -> None:
        while not has_ended.wait(deadline.seconds / _PINGS_PER_DEADLINE):
            if ping():
                deadline.renew()

    _start_thread("ping", keep_pinging)
    try:
        yield
    finally:
        has_ended.set()


async def run_in_thread(name: str, work: Callable[[], T], deadline: Deadline | float) -> T:
    """Return what `work` returns, or raise what it raises; TimeoutError at the deadline.

    A number is plain seconds, for a timeout of the system under test.

    `work` keeps running after a timeout. A cancelled caller still waits for it, for up to `_CANCEL_WAIT_S`: a container
    created after the teardown would stay for ever.
    """
    future = asyncio.wrap_future(_start_thread(name, work))
    # asyncio complains about an exception that is never retrieved, as happens after a timeout.
    future.add_done_callback(lambda done: done.cancelled() or done.exception())
    try:
        if isinstance(deadline, Deadline):
            return await wait_for_result(future, deadline)
        async with asyncio.timeout(deadline):
            return await asyncio.shield(future)
    except asyncio.CancelledError:
        await asyncio.wait([future], timeout=scale_to_load(_CANCEL_WAIT_S))
        raise


def _start_thread(name: str, work: Callable[[], T]) -> Future[T]:
    """Run `work` in a new daemon thread, and return a future for its result or exception."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()  # so that it cannot be cancelled from outside

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - handed to the caller
            future.set_exception(error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return future


async def run_program(*command: str, deadline_s: float, stdin: str = "") -> str:
    """Return what the program printed to stdout and stderr.

    Raises `EnvironmentFailure`, with the last line printed, if it cannot be started, fails or takes too long. If it is
    still running at the deadline, or when the caller is cancelled, its process group is killed.
    """
    try:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env=read_user_variables(),  # a download may need the user's proxy
            start_new_session=True,
        )
    except OSError as error:
        raise EnvironmentFailure(f"cannot run {command[0]}: {error.strerror}") from error
    deadline = Deadline(deadline_s, watch_process(process.pid))
    finished = asyncio.create_task(process.communicate(stdin.encode()))
    try:
        output, _ = await wait_for_result(finished, deadline)
    except TimeoutError as error:
        raise EnvironmentFailure(f"{command[0]} did not finish within {deadline.missed_s:.0f} s") from error
    finally:
        finished.cancel()
        await _kill_process_group(process)
    text = output.decode(errors="replace").strip()
    if process.returncode != 0:
        raise EnvironmentFailure(f"{command[0]} failed: {(text.splitlines() or ['no output'])[-1]}")
    return text


async def _kill_process_group(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()


@asynccontextmanager
async def report_progress(say: Callable[[str], None], task: str) -> AsyncIterator[None]:
    """Report the task through `say`, and again every `_PROGRESS_PERIOD_S` while the block runs."""

    async def repeat() -> None:
        seconds = 0
        while True:
            await asyncio.sleep(_PROGRESS_PERIOD_S)
            seconds += _PROGRESS_PERIOD_S
            say(f"{task}: {seconds} s so far")

    say(task)
    repeating = asyncio.create_task(repeat())
    try:
        yield
    finally:
        repeating.cancel()
