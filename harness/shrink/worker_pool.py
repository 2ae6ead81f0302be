"""A pool of processes that run candidates, with accounting of their CPU time.

The kernel kills a process whose candidate exceeds its CPU budget, so neither a slow run nor a hung one can overrun the
total budget.
"""

from __future__ import annotations

import gc
import multiprocessing
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any, Self, TypeVar

from splitbrain.harness.errors import UsageError

T = TypeVar("T")

_WALL_CLOCK_FACTOR = 200
"""A call that takes this many times its CPU budget in wall-clock time is blocked, and is abandoned."""


class WorkerPool:
    """Up to `jobs` processes. `problems` describes the calls that crashed or hung, but not those out of CPU time."""

    def __init__(self, jobs: int) -> None:
        self.jobs = jobs
        self.runs = 0
        self.problems: list[str] = []
        self._spent_s = -time.process_time()
        self._scratch = tempfile.TemporaryDirectory(prefix="splitbrain-shrink-")
        self._workers: list[_Worker] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        for worker in self._workers:
            worker.stop()
        self._scratch.cleanup()

    @property
    def cpu_s(self) -> float:
        """The CPU seconds used so far by the workers and this process."""
        return self._spent_s + time.process_time()

    def map(self, calls: Sequence[Callable[[], T]], budget_s: float) -> list[T | None]:
        """Run at most `jobs` calls in parallel, splitting the CPU budget evenly, and return their results in order.

        The result is None for a call that was aborted or raised an exception.
        """
        each_s = max(budget_s / len(calls), 1e-3)
        while len(self._workers) < len(calls):
            self._workers.append(_Worker(self._scratch.name))
        busy = self._workers[: len(calls)]
        for worker, call in zip(busy, calls, strict=True):
            with suppress(OSError):  # a dead worker is noticed when its result is read
                worker.connection.send((call, each_s))
        self.runs += len(calls)
        return [self._receive_result(worker, each_s) for worker in busy]

    def _receive_result(self, worker: _Worker, budget_s: float) -> Any:  # noqa: ANN401 - what the call returned
        """Return the worker's result and add its CPU time. If it dies or times out, stop it and return None.

        It is then charged all of `budget_s`. Crashes and hangs are added to `problems`.
        """
        with suppress(EOFError, OSError):
            if worker.connection.poll(min(budget_s * _WALL_CLOCK_FACTOR + 10, 86400)):
                result, problem, cpu_s = worker.connection.recv()
                self._spent_s += cpu_s
                self.problems += [problem] if problem else []
                return result
        self._workers.remove(worker)
        self._spent_s += budget_s
        if (code := worker.stop()) != -signal.SIGPROF:
            self.problems.append(f"its process ended with status {code}")
        return None


class _Worker:
    def __init__(self, scratch: str) -> None:
        context = multiprocessing.get_context("fork")  # a fresh import would cost as much as fifty runs
        self.connection, child_end = context.Pipe()
        self._process = context.Process(target=_serve, args=(child_end, self.connection, scratch), daemon=True)
        with child_end:
            self._process.start()

    def stop(self) -> int | None:
        """Kill the worker's process, and return its exit code."""
        self._process.kill()
        self._process.join()
        self.connection.close()
        return self._process.exitcode


def _serve(connection: Connection, other_end: Connection, scratch: str) -> None:
    """Execute calls until the parent closes the connection. Termination signals are left to the parent.

    Each reply has the result, the exception's description and the CPU time. A call that exceeds its CPU budget kills
    the process.
    """
    other_end.close()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    tempfile.tempdir = scratch
    gc.freeze()
    reported_s = 0.0
    with suppress(EOFError, OSError):
        while True:
            call, budget_s = connection.recv()
            signal.setitimer(signal.ITIMER_PROF, budget_s)
            outcome = _run_call(call)
            signal.setitimer(signal.ITIMER_PROF, 0)
            before_s, reported_s = reported_s, time.process_time()
            connection.send((*outcome, reported_s - before_s))


def _run_call(call: Callable[[], object]) -> tuple[object, str | None]:
    """Return the call's result, and the description of its exception if it crashed.

    A `UsageError` is no crash: it gives (None, None).
    """
    try:
        return call(), None
    except UsageError:  # an edit may make a test impossible
        return None, None
    except Exception as error:  # noqa: BLE001  # a crash is not the failure being shrunk
        return None, repr(error)
