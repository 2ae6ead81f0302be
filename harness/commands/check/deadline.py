"""Call a function in a child process that the kernel kills at a deadline, whatever it is doing.

Searches check the clock themselves, but a long sort, the compiler or a read from an idle pipe does not. Windows cannot
fork, so there the function runs in a thread that is abandoned at the deadline.
"""

import os
import pickle
import signal
import threading
import traceback
from collections.abc import Callable
from typing import NoReturn, TypeVar

T = TypeVar("T")
MAX_TIMER_S = 10**8  # `setitimer` overflows on much larger values


class KilledError(Exception):
    """The child process ended without a result. `timed_out` is true if the deadline was the cause."""

    def __init__(self, timed_out: bool) -> None:
        self.timed_out = timed_out


def call_with_deadline(seconds: float, function: Callable[[], T]) -> T:
    """Return the function's result or raise its exception. Raises KilledError if it times out or is killed."""
    if not hasattr(os, "fork"):
        return _call_in_thread(seconds, function)
    read_fd, write_fd = os.pipe()
    child = os.fork()
    if not child:
        os.close(read_fd)
        _run_child(seconds, function, write_fd)
    try:
        os.close(write_fd)
        with open(read_fd, "rb") as pipe:
            pickled = pipe.read()
    except BaseException:
        os.kill(child, signal.SIGKILL)
        raise
    finally:
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if code:
        raise KilledError(code == -signal.SIGALRM)
    outcome: T | Exception = pickle.loads(pickled)
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


def _call_in_thread(seconds: float, function: Callable[[], T]) -> T:
    """Return the result of calling `function` in a daemon thread. On timeout, abandon it and raise `KilledError`."""
    from concurrent.futures import Future

    outcome: Future[T] = Future()

    def call() -> None:
        try:
            outcome.set_result(function())
        except BaseException as error:  # noqa: BLE001 - raised again in the caller
            outcome.set_exception(error)

    thread = threading.Thread(target=call, daemon=True)
    thread.start()
    thread.join(min(seconds, threading.TIMEOUT_MAX))
    if not outcome.done():
        raise KilledError(timed_out=True)
    return outcome.result()


def _run_child(seconds: float, function: Callable[[], object], write_fd: int) -> NoReturn:
    """Call the function under a timer, pickle its result or exception to `write_fd`, and exit."""
    try:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.setitimer(signal.ITIMER_REAL, min(seconds, MAX_TIMER_S))
        try:
            outcome = function()
        except Exception as error:  # noqa: BLE001 - raised again in the parent
            error.add_note(traceback.format_exc())
            outcome = error
        signal.setitimer(signal.ITIMER_REAL, 0)
        with open(write_fd, "wb") as pipe:
            pickle.dump(outcome, pipe)
        os._exit(0)
    finally:
        os._exit(1)  # never return into the parent's code
