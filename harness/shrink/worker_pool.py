"""The processes that run candidates, and the CPU time that they use.

The kernel ends a process whose candidate exceeds its allowance, so neither a long run nor a hung one breaks the budget.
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

_SLOWEST = 200
"""A call that takes this many times its allowance by the wall clock is waiting for something, and is given up."""


class Simulators:
    """Up to `jobs` processes. `problems` says why calls ended without a result."""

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
        """The CPU time so far, of this process too."""
        return self._spent_s + time.process_time()

    def map(self, calls: Sequence[Callable[[], T]], allowance_s: float) -> list[T | None]:
        """Make at most `jobs` calls at once, which share the allowance. The result of one that broke off is None."""
        each_s = max(allowance_s / len(calls), 1e-3)
        while len(self._workers) < len(calls):
            self._workers.append(_Worker(self._scratch.name))
        busy = self._workers[: len(calls)]
        for worker, call in zip(busy, calls, strict=True):
            with suppress(OSError):  # noticed when its answer is due
                worker.connection.send((call, each_s))
        self.runs += len(calls)
        return [self._answer(worker, each_s) for worker in busy]

    def _answer(self, worker: _Worker, allowance_s: float) -> Any:  # noqa: ANN401 - what the call returned
        with suppress(EOFError, OSError):
            if worker.connection.poll(min(allowance_s * _SLOWEST + 10, 86400)):
                result, problem, cpu_s = worker.connection.recv()
                self._spent_s += cpu_s
                self.problems += [problem] if problem else []
                return result
        self._workers.remove(worker)
        self._spent_s += allowance_s
        if (code := worker.stop()) != -signal.SIGPROF:
            self.problems.append(f"its process ended with status {code}")
        return None


class _Worker:
    def __init__(self, scratch: str) -> None:
        context = multiprocessing.get_context("fork")  # to import everything anew would cost as much as fifty runs
        self.connection, theirs = context.Pipe()
        self._process = context.Process(target=_serve, args=(theirs, self.connection, scratch), daemon=True)
        with theirs:
            self._process.start()

    def stop(self) -> int | None:
        self._process.kill()
        self._process.join()
        self.connection.close()
        return self._process.exitcode


def _serve(connection: Connection, other_end: Connection, scratch: str) -> None:
    """Answer calls until the parent has ended, which also decides what a signal means."""
    other_end.close()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    tempfile.tempdir = scratch
    gc.freeze()
    reported_s = 0.0
    with suppress(EOFError, OSError):
        while True:
            call, allowance_s = connection.recv()
            signal.setitimer(signal.ITIMER_PROF, allowance_s)
            outcome = _outcome(call)
            signal.setitimer(signal.ITIMER_PROF, 0)
            before_s, reported_s = reported_s, time.process_time()
            connection.send((*outcome, reported_s - before_s))


def _outcome(call: Callable[[], object]) -> tuple[object, str | None]:
    try:
        return call(), None
    except UsageError:  # an edit may make a test impossible
        return None, None
    except Exception as error:  # noqa: BLE001 - a crash is another failure than the one that is wanted
        return None, repr(error)
