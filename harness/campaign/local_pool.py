"""Run tests in parallel on this machine, each in a subprocess with limits on time and memory.

However this process ends, its runs receive SIGTERM and tear down their nodes (see `forkserver`).
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Generator, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness import exit_codes
from splitbrain.harness.campaign.forked_processes import ChildProcesses, RunProcess
from splitbrain.harness.campaign.record_run_exit import RESULTS_LOST, ProcessExit, record_exit
from splitbrain.harness.errors import HEAL_HINT, Interrupted
from splitbrain.harness.out_of_memory import OUT_OF_MEMORY, is_out_of_memory
from splitbrain.harness.run import violation_marker
from splitbrain.harness.store import HISTORY, RESULTS
from splitbrain.harness.stored_runs.job_and_row_files import Assignment
from splitbrain.harness.stored_runs.row import Row

OUTPUT = "output.txt"
_GRACE_S = 30.0
"""How long a run may take to tear down before it is killed: containers are slow to stop."""
_POLL_S = 1.0
"""How often a waiting thread checks whether the pool is stopping."""
_FORCED_GRACE_S = 5.0
"""How long runs may still tear down after a second Ctrl-C."""
_INTERRUPTED_EXIT_CODES = (exit_codes.INTERRUPTED, -signal.SIGTERM, -signal.SIGINT, -signal.SIGHUP)
_TAIL_BYTES = 64 << 10


class RunLimits(msgspec.Struct, frozen=True):
    """The wall-clock and memory limits of one run."""

    wall_s: float
    memory_mb: int


class Task(msgspec.Struct, frozen=True, kw_only=True):
    """A run to execute, and the directory that was created for it."""

    store: Path
    run: Path
    assignment: Assignment
    limits: RunLimits


def run_all(tasks: Iterable[Task], jobs: int) -> Generator[Row, None, None]:
    """Run up to `jobs` tasks in parallel, and yield their rows as they finish. `tasks` is consumed lazily.

    If the generator is closed early, the running tasks are stopped and marked as interrupted. Raises `Interrupted` if a
    second Ctrl-C cuts their teardown short.
    """
    children = ChildProcesses()
    source = iter(tasks)
    threads = ThreadPoolExecutor(jobs, thread_name_prefix="run")
    pending: set[Future[Row]] = set()
    try:
        while True:
            while len(pending) < jobs and (task := next(source, None)) is not None:
                pending.add(threads.submit(run_task, task, children))
            if not pending:
                return
            done, pending = wait(pending, return_when=FIRST_COMPLETED)
            for future in done:
                yield future.result()
    finally:
        children.stop()
        _await_teardown(pending, children)
        threads.shutdown()


def run_task(task: Task, children: ChildProcesses) -> Row:
    """Execute a run, and return its row, which is also saved in the run's directory.

    A process that cannot be started is recorded as a crash.
    """
    arguments = [*task.assignment.cell.to_arguments(), "--seed", str(task.assignment.seed)]
    try:
        violation_marker.reserve(task.run)  # on a remote worker, the directory does not have it yet
        process_exit = run_process(arguments, task.run, task.store, task.limits, children)
    except OSError as error:  # the process could not be started
        process_exit = ProcessExit("crash", 0.0, str(error))
    return record_exit(task.store, task.run, task.assignment, process_exit)


def run_process(
    arguments: Sequence[str], run: Path, store: Path, limits: RunLimits, children: ChildProcesses
) -> ProcessExit:
    """Call `splitbrain run` with these arguments, in the run's directory, and return how its process ended.

    The process is terminated after `limits.wall_s`. If the pool is stopping, none is started and the run is
    interrupted.
    """
    began = time.monotonic()
    command = ["run", *arguments, "--store", str(store), "--directory", str(run), "--json"]
    process = children.start(command, limits.memory_mb, run / OUTPUT)
    if process is None:
        return ProcessExit("interrupted", 0.0)
    try:
        in_time = _wait_for_exit(process, limits.wall_s, children)
    finally:
        terminate_process(process)
        code = children.reap(process)
    seconds = time.monotonic() - began
    tail = _read_tail(run / OUTPUT)
    last_line = (tail.strip().splitlines() or [""])[-1]
    # Results are written last and atomically, so they decide whether the run completed. The exit code does not: the
    # process may fail after writing them, and Python itself exits with 1 if it cannot start.
    if (run / RESULTS).exists():
        return ProcessExit("ended", seconds, last_line)
    # A history shows that the run did start, so exit code 1 means a violation. A read-only disk leaves no other sign.
    if code == exit_codes.INVALID and (run / HISTORY).exists():
        return ProcessExit("crash", seconds, RESULTS_LOST, may_have_lost_violation=True)
    if children.stopping:
        return ProcessExit("interrupted", seconds, last_line)
    if not in_time:
        return ProcessExit("out of time", seconds, f"stopped after {limits.wall_s:g} s")
    return ProcessExit(_classify_exit(code, tail), seconds, last_line)


def _await_teardown(pending: set[Future[Row]], children: ChildProcesses) -> None:
    """Wait until all runs have ended. A second Ctrl-C is forwarded to them and limits the wait to five seconds.

    Raises `Interrupted` if runs remain after that.
    """
    try:
        wait(pending)
    except KeyboardInterrupt:
        with suppress(KeyboardInterrupt):
            children.interrupt()
            wait(pending, _FORCED_GRACE_S)
        if late := [future for future in pending if not future.done()]:
            raise Interrupted(f"{len(late)} runs are still being torn down; {HEAL_HINT}") from None


def _wait_for_exit(process: RunProcess, seconds: float, children: ChildProcesses) -> bool:
    """Return whether the process exits within `seconds`. Once the pool is stopping, wait only for the grace period."""
    deadline = time.monotonic() + seconds
    while (remaining_s := deadline - time.monotonic()) > 0:
        if children.stopping:
            return process.wait_for_exit(min(remaining_s, _GRACE_S))
        if process.wait_for_exit(min(remaining_s, _POLL_S)):
            return True
    return False


def terminate_process(process: RunProcess) -> None:
    """Terminate the whole process group: SIGTERM first, so that the run can tear down, then SIGKILL."""
    if not process.wait_for_exit(0):
        process.signal_group(signal.SIGTERM)
        process.wait_for_exit(_GRACE_S)
    process.signal_group(signal.SIGKILL)


def _classify_exit(code: int, tail: str) -> str:
    """Return the value of `ProcessExit.ended` for a run that left no results."""
    if code == exit_codes.BAD_INPUT:
        return "refused"
    # A SIGKILL within the time limit is attributed to the kernel's out-of-memory killer.
    if code == -signal.SIGKILL or is_out_of_memory(tail):
        return OUT_OF_MEMORY
    # A service manager such as systemd signals the campaign and its runs at the same time.
    return "interrupted" if code in _INTERRUPTED_EXIT_CODES else "crash"


def _read_tail(path: Path) -> str:
    with path.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
        return file.read().decode(errors="replace")
