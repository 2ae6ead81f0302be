"""A pool of processes that run candidates, with accounting of their CPU time.

The kernel kills a process whose candidate exceeds its CPU budget, so neither a slow run nor a hung run can overrun the
total budget. A candidate with simulated programs is interrupted instead (`cpu_limit`).
"""

from __future__ import annotations

import gc
import multiprocessing
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection
from typing import Any, Self, TypeVar

from splitbrain.harness.agent.deadline import scale_to_load
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import Interrupted, UsageError

T = TypeVar("T")

_WALL_CLOCK_FACTOR = 200
"""A call that takes this many times its CPU budget in wall-clock time is blocked, and is abandoned."""

_CLEANUP_TIMEOUT_S = 20.0


class RefusedError(UsageError):
    """A candidate was valid, but its programs could not be simulated. So it is unknown whether it would fail."""


def measure_cpu_s(has_programs: bool) -> float:
    """Return the CPU time of this process, including that of its simulated programs if it has any."""
    if not has_programs:
        return time.process_time()
    from splitbrain.harness.shrink.cpu_limit import measure_total_cpu_s

    return measure_total_cpu_s()


class WorkerPool:
    """A pool of up to `jobs` processes.

    `problems` describes the calls that crashed or hung, but not the calls that ran out of CPU time.

    `refusals` has the message of each `RefusedError`.
    """

    def __init__(self, jobs: int, has_programs: bool = False) -> None:
        self.jobs = jobs
        self.runs = 0
        self.problems: list[str] = []
        self.refusals: list[str] = []
        self._has_programs = has_programs
        self._spent_s = -time.process_time()
        self._resources = ExitStack()
        self._scratch = self._resources.enter_context(scratch_directory())
        self._workers: list[_Worker] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        for worker in self._workers:
            worker.stop()
        self._resources.close()

    @property
    def cpu_s(self) -> float:
        """The CPU seconds used so far by the workers and this process."""
        return self._spent_s + time.process_time()

    @property
    def undecided(self) -> int:
        """The number of calls that crashed, hung or were refused."""
        return len(self.problems) + len(self.refusals)

    def map(self, calls: Sequence[Callable[[], T]], budget_s: float) -> list[T | None]:
        """Run at most `jobs` calls in parallel, splitting the CPU budget evenly, and return their results in order.

        The result is None for a call that was aborted or raised an exception.
        """
        each_s = max(budget_s / len(calls), 1e-3)
        while len(self._workers) < len(calls):
            self._workers.append(_Worker(str(self._scratch), self._has_programs))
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
                result, problem, refusal, cpu_s = worker.connection.recv()
                self._spent_s += cpu_s
                if problem:
                    self.problems.append(problem)
                if refusal:
                    self.refusals.append(refusal)
                return result
        self._workers.remove(worker)
        self._spent_s += budget_s
        if (code := worker.stop()) != -signal.SIGPROF:
            self.problems.append(f"its process ended with status {code}")
        return None


class _Worker:
    def __init__(self, scratch: str, has_programs: bool) -> None:
        self._has_programs = has_programs
        context = multiprocessing.get_context("fork")  # a fresh import would cost as much as fifty runs
        self.connection, child_end = context.Pipe()
        arguments = child_end, self.connection, scratch, has_programs
        self._process = context.Process(target=_serve, args=arguments, daemon=True)
        with child_end:
            self._process.start()

    def stop(self) -> int | None:
        """Kill the worker's process, and return its exit code. One with programs first gets time to remove them."""
        if self._has_programs:
            with suppress(OSError):
                self.connection.send(None)
            self._process.join(scale_to_load(_CLEANUP_TIMEOUT_S))
        self._process.kill()
        self._process.join()
        self.connection.close()
        return self._process.exitcode


def _serve(connection: Connection, other_end: Connection, scratch: str, has_programs: bool) -> None:
    """Execute calls until the parent sends None or closes the connection. Termination signals are left to the parent.

    Each reply has the outcome of a call and its CPU time.
    """
    other_end.close()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: None)  # programs would inherit SIG_IGN
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    tempfile.tempdir = scratch
    gc.freeze()
    reported_s = 0.0
    with suppress(EOFError, OSError):
        while (request := connection.recv()) is not None:
            outcome = _run_programs(connection, *request) if has_programs else _run_or_die(*request)
            before_s = reported_s
            reported_s = measure_cpu_s(has_programs)
            connection.send((*outcome, reported_s - before_s))
    if has_programs:  # `multiprocessing` runs no exit handlers
        from splitbrain.harness.environments.sim.programs.fork_server import close_idle_servers

        close_idle_servers()


_Outcome = tuple[object, str | None, str | None]
"""The result of a call, the description of its exception if it crashed, and the reason if it was refused."""


def _run_or_die(call: Callable[[], object], budget_s: float) -> _Outcome:
    """Make the call. If it exceeds its CPU budget, the kernel kills this process."""
    signal.setitimer(signal.ITIMER_PROF, budget_s)
    outcome = _run_call(call)
    signal.setitimer(signal.ITIMER_PROF, 0)
    return outcome


def _run_programs(connection: Connection, call: Callable[[], object], budget_s: float) -> _Outcome:
    """Make the call. It is interrupted if it exceeds its CPU budget, or if the parent no longer waits for it."""
    from splitbrain.harness.shrink.cpu_limit import interrupt_after

    with suppress(KeyboardInterrupt), interrupt_after(budget_s, connection.poll):
        return _run_call(call)
    return None, None, None


def _run_call(call: Callable[[], object]) -> _Outcome:
    try:
        return call(), None, None
    except RefusedError as error:
        return None, None, str(error)
    except (UsageError, Interrupted):  # an edit may make a test impossible, and the budget may end during teardown
        return None, None, None
    except Exception as error:  # noqa: BLE001  # a crash is not the failure being shrunk
        return None, repr(error), None
