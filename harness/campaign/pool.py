"""Run tests on this machine: each as a process with limits on time and memory, several at a time.

However this process ends, its runs get SIGTERM and tear down what they have started (see `starter`).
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
from splitbrain.harness.campaign.processes import ChildProcesses, RunProcess
from splitbrain.harness.catalogue.row import RESULTS_LOST, Row
from splitbrain.harness.catalogue.row_builder import ProcessExit, row_of_exit
from splitbrain.harness.catalogue.run_files import Assignment
from splitbrain.harness.errors import HEAL_HINT, OUT_OF_MEMORY, Interrupted, is_out_of_memory
from splitbrain.harness.run import check_state
from splitbrain.harness.store import HISTORY, RESULTS

OUTPUT = "output.txt"
_GRACE_S = 30.0
"""How long a run may take to tear down before it is killed: containers are slow to stop."""
_POLL_S = 1.0
"""How soon a waiting thread notices that everything is being stopped."""
_PATIENCE_S = 5.0
"""How long runs may still tear down after a second Ctrl-C."""
_INTERRUPTED = (exit_codes.INTERRUPTED, -signal.SIGTERM, -signal.SIGINT, -signal.SIGHUP)
_TAIL_BYTES = 64 << 10


class RunLimits(msgspec.Struct, frozen=True):
    """The most that one run may take."""

    wall_s: float
    memory_mb: int


class Task(msgspec.Struct, frozen=True, kw_only=True):
    """A run to make, in the directory that was created for it."""

    store: Path
    run: Path
    assignment: Assignment
    limits: RunLimits


def run_all(tasks: Iterable[Task], jobs: int) -> Generator[Row, None, None]:
    """Yield the rows of the tasks as they finish, with at most `jobs` under way. Tasks are taken lazily.

    If the generator is closed early, the runs under way are stopped and marked as interrupted. Raises `Interrupted` if
    a second Ctrl-C cuts that short.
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
    """Make the run, wait for it, and return its row, which is also saved in its directory."""
    words = [*task.assignment.cell.words(), "--seed", str(task.assignment.seed)]
    try:
        check_state.reserve(task.run)  # on a remote worker, the directory does not have it yet
        end = run_process(words, task.run, task.store, task.limits, children)
    except OSError as error:  # the process could not be started
        end = ProcessExit("crash", 0.0, str(error))
    return row_of_exit(task.store, task.run, task.assignment, end)


def run_process(
    words: Sequence[str], run: Path, store: Path, limits: RunLimits, children: ChildProcesses
) -> ProcessExit:
    """Call `splitbrain run` with these arguments, in the run's directory, and return how its process ended."""
    began = time.monotonic()
    command = ["run", *words, "--store", str(store), "--directory", str(run), "--json"]
    process = children.start(command, limits.memory_mb, run / OUTPUT)
    if process is None:
        return ProcessExit("interrupted", 0.0)
    try:
        in_time = _wait(process, limits.wall_s, children)
    finally:
        end_process(process)
        code = children.reap(process)
    seconds = time.monotonic() - began
    tail = _tail(run / OUTPUT)
    last_line = (tail.strip().splitlines() or [""])[-1]
    # Results are written last and at once. With them the run has ended, whatever its process did afterwards. Without
    # them it has not, whatever the exit code: Python itself exits with 1 if it cannot start.
    if (run / RESULTS).exists():
        return ProcessExit("ended", seconds, last_line)
    if code == exit_codes.INVALID and (run / HISTORY).exists():  # it did start; a read-only disk leaves no other sign
        return ProcessExit("crash", seconds, f"{RESULTS_LOST}; is the disk full?")
    if children.stopping:
        return ProcessExit("interrupted", seconds, last_line)
    if not in_time:
        return ProcessExit("out of time", seconds, f"stopped after {limits.wall_s:g} s")
    return ProcessExit(_end_without_results(code, tail), seconds, last_line)


def _await_teardown(pending: set[Future[Row]], children: ChildProcesses) -> None:
    """Wait until all runs have ended. A second Ctrl-C reaches them too, and leaves them five seconds."""
    try:
        wait(pending)
    except KeyboardInterrupt:
        with suppress(KeyboardInterrupt):
            children.interrupt()
            wait(pending, _PATIENCE_S)
        if late := [future for future in pending if not future.done()]:
            raise Interrupted(f"{len(late)} runs are still being torn down; {HEAL_HINT}") from None


def _wait(process: RunProcess, seconds: float, children: ChildProcesses) -> bool:
    """Return whether the process ended in time. Once everything is being stopped, it only has time to tear down."""
    deadline = time.monotonic() + seconds
    while (left := deadline - time.monotonic()) > 0:
        if children.stopping:
            return process.ends_within(min(left, _GRACE_S))
        if process.ends_within(min(left, _POLL_S)):
            return True
    return False


def end_process(process: RunProcess) -> None:
    """End the whole process group: ask first, so that it can tear down, then kill."""
    if not process.ends_within(0):
        process.signal_group(signal.SIGTERM)
        process.ends_within(_GRACE_S)
    process.signal_group(signal.SIGKILL)


def _end_without_results(code: int, tail: str) -> str:
    """Return the value of `ProcessExit.ended` for a run that left no results."""
    if code == exit_codes.BAD_INPUT:
        return "refused"
    # Nobody but the kernel kills a run that is within its time, and it does so when memory runs out.
    if code == -signal.SIGKILL or is_out_of_memory(tail):
        return OUT_OF_MEMORY
    # Whatever stops a whole service, such as systemd, signals the campaign and its runs at the same time.
    return "interrupted" if code in _INTERRUPTED else "crash"


def _tail(path: Path) -> str:
    with path.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
        return file.read().decode(errors="replace")
