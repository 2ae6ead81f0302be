"""Call a function in a process that the kernel ends at a deadline, whatever it is doing then.

Searches read the clock themselves. A long sort, a compiler or a pipe that nobody writes to does not. Windows cannot
fork, so there the function runs in a thread that is abandoned at the deadline.
"""

import os
import pickle
import signal
import threading
import traceback
from collections.abc import Callable
from typing import NoReturn, TypeVar

Answer = TypeVar("Answer")
LONGEST_S = 10**8  # that a timer takes


class KilledError(Exception):
    """The process ended without an answer, at the deadline if `is_late`."""

    def __init__(self, is_late: bool) -> None:
        self.is_late = is_late


def within(seconds: float, function: Callable[[], Answer]) -> Answer:
    """Return or raise what the function does. Raises KilledError."""
    if not hasattr(os, "fork"):
        return _within_thread(seconds, function)
    reading, writing = os.pipe()
    child = os.fork()
    if not child:
        os.close(reading)
        _answer(seconds, function, writing)
    try:
        os.close(writing)
        with open(reading, "rb") as pipe:
            sent = pipe.read()
    except BaseException:
        os.kill(child, signal.SIGKILL)
        raise
    finally:
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if code:
        raise KilledError(code == -signal.SIGALRM)
    answer: Answer | Exception = pickle.loads(sent)
    if isinstance(answer, Exception):
        raise answer
    return answer


def _within_thread(seconds: float, function: Callable[[], Answer]) -> Answer:
    from concurrent.futures import Future

    outcome: Future[Answer] = Future()

    def call() -> None:
        try:
            outcome.set_result(function())
        except BaseException as error:  # noqa: BLE001 - raised again in the caller
            outcome.set_exception(error)

    thread = threading.Thread(target=call, daemon=True)
    thread.start()
    thread.join(min(seconds, threading.TIMEOUT_MAX))
    if not outcome.done():
        raise KilledError(is_late=True)
    return outcome.result()


def _answer(seconds: float, function: Callable[[], object], writing: int) -> NoReturn:
    try:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.setitimer(signal.ITIMER_REAL, min(seconds, LONGEST_S))
        try:
            answer = function()
        except Exception as error:  # noqa: BLE001 - raised again in the parent
            error.add_note(traceback.format_exc())
            answer = error
        signal.setitimer(signal.ITIMER_REAL, 0)
        with open(writing, "wb") as pipe:
            pickle.dump(answer, pipe)
        os._exit(0)
    finally:
        os._exit(1)  # never return into the parent's code
