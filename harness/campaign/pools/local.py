"""Run tests in parallel on this machine, each in a subprocess with limits on time and memory.

However this process ends, its runs receive SIGTERM and tear down their nodes (see `forkserver`).

Each run is forked by a fork server (see `forkserver`).
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Generator, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

import msgspec

from splitbrain.harness.agent.deadline import Deadline, scale_to_load
from splitbrain.harness.agent.processes.procfs import read_process_state
from splitbrain.harness.campaign.pools.exits import RESULTS_LOST, ProcessExit, record_exit
from splitbrain.harness.definition.options import to_arguments
from splitbrain.harness.errors import (
    BAD_INPUT,
    HEAL_HINT,
    INTERRUPTED,
    INVALID,
    OUT_OF_MEMORY,
    Interrupted,
    is_out_of_memory,
)
from splitbrain.harness.run.files import violation_marker
from splitbrain.harness.store import HISTORY, RESULTS
from splitbrain.harness.stored_runs.files import Assignment
from splitbrain.harness.stored_runs.row import Row

FORK_SERVER_COMMAND = (sys.executable, "-P", "-m", "splitbrain.harness.campaign.pools.forkserver")
_PROCESS_POLL_S = 0.01

OUTPUT = "output.txt"
_GRACE_S = 30.0
"""How long a run may take to tear down before it is killed: containers are slow to stop."""
_POLL_S = 1.0
"""How often a waiting thread checks whether the pool is stopping."""
_FORCED_GRACE_S = 5.0
"""How long runs may still tear down after a second Ctrl-C."""
_INTERRUPTED_EXIT_CODES = (INTERRUPTED, -signal.SIGTERM, -signal.SIGINT, -signal.SIGHUP)
_TAIL_BYTES = 64 << 10


class ForkServerError(ChildProcessError):
    """The error for a fork server that has exited, with its exit `code`."""

    def __init__(self, code: int) -> None:
        super().__init__(f"the process that starts runs has ended with exit code {code}")
        self.code = code


class ForkServer:
    """A handle to a fork server, which serves one run at a time. Its standard error goes to `errors`."""

    def __init__(self, errors: BinaryIO) -> None:
        parent_end, child_end = socket.socketpair()
        # The socket file is unbuffered, so that closing it cannot fail.
        with child_end, parent_end:
            self._requests = parent_end.makefile("rwb", buffering=0)
            # The server gets its own process group, so that Ctrl-C does not reach it.
            self._process = subprocess.Popen(
                FORK_SERVER_COMMAND, stdin=child_end.fileno(), stdout=subprocess.DEVNULL, stderr=errors, process_group=0
            )

    def send_request(self, request: str) -> int:
        """Send one line to the server, and return its reply. Raises `OSError` if the server has exited."""
        with suppress(ConnectionError):
            self._requests.write(request.encode() + b"\n")
            if answer := self._requests.readline():
                return int(answer)
        raise ForkServerError(self._process.wait())

    def is_alive(self) -> bool:
        return self._process.poll() is None

    def close(self) -> int:
        """Kill the server if it is still running, and return its exit code."""
        with self._requests:
            self._process.kill()
        return self._process.wait()


class RunProcess:
    """The process of a run, which leads a process group. Its process id cannot be reused until it is reaped."""

    def __init__(self, server: ForkServer, arguments: Sequence[str], memory_mb: int, output: Path, module: str) -> None:
        """Start the module with these arguments. Raises `OSError` if the fork server has exited."""
        self.server = server
        request = {"module": module, "words": arguments, "memory_bytes": memory_mb << 20, "output": str(output)}
        self.pid = server.send_request(json.dumps(request))

    def wait_for_exit(self, seconds: float) -> bool:
        """Wait up to `seconds` for the process to exit, and return whether it did.

        This polls because only the fork server can call `waitpid`, and the Python builds of conda-forge and uv have no
        `os.pidfd_open`.
        """
        deadline = time.monotonic() + seconds
        while (state := read_process_state(self.pid)) is not None and state.is_alive:
            if time.monotonic() >= deadline:
                return False
            time.sleep(_PROCESS_POLL_S)
        return True

    def signal_group(self, number: signal.Signals) -> None:
        """Send the signal to the run's process group, if the group still exists."""
        with suppress(ProcessLookupError):
            os.killpg(self.pid, number)

    def reap(self) -> int:
        """Return the exit code. Call this after the whole group has ended. Raises `OSError` if the fork server has
        exited.
        """
        return self.server.send_request("reap")


class ChildProcesses:
    """The processes of the current runs. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: set[RunProcess] = set()
        self._idle_servers: list[ForkServer] = []
        self.stopping = False

    def start(
        self, arguments: Sequence[str], memory_mb: int, output: Path, module: str = "splitbrain"
    ) -> RunProcess | None:
        """Start the module with these arguments, from an idle or new fork server, with its stderr in `output`.

        Return None if `stop` has been called. Raises `OSError`.
        """
        with self._lock, output.open("wb") as errors:
            if self.stopping:
                return None
            server = self._take_idle_server() or ForkServer(errors)
        try:
            process = RunProcess(server, arguments, memory_mb, output, module)  # a new server takes a second to reply
        except BaseException:
            server.close()
            raise
        with self._lock:
            self._running.add(process)
            if self.stopping:
                process.signal_group(signal.SIGTERM)
        return process

    def reap(self, process: RunProcess) -> int:
        """Forget a process that has ended with its whole group, and return its exit code.

        Its fork server becomes idle. If that server has died, the exit code is the server's.
        """
        with self._lock:
            self._running.discard(process)
        try:
            code = process.reap()
        except OSError:  # the fork server was killed, and the run with it
            return process.server.close()
        with self._lock:
            self._idle_servers.append(process.server)
            if self.stopping:
                self._close_idle()
        return code

    def stop(self) -> None:
        """Send SIGTERM to all processes, close the idle fork servers, and start no more."""
        with self._lock:
            self.stopping = True
            self._signal_all(signal.SIGTERM)
            self._close_idle()

    def interrupt(self) -> None:
        """Send SIGINT, which makes runs abandon their teardown within seconds and report what they leave behind."""
        with self._lock:
            self._signal_all(signal.SIGINT)

    def _signal_all(self, number: signal.Signals) -> None:
        for process in self._running:
            process.signal_group(number)

    def _take_idle_server(self) -> ForkServer | None:
        """Remove and return an idle fork server that is still alive, or None. Dead servers are discarded."""
        while self._idle_servers:
            server = self._idle_servers.pop()
            if server.is_alive():
                return server
            server.close()
        return None

    def _close_idle(self) -> None:
        while self._idle_servers:
            self._idle_servers.pop().close()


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
    assignment = task.assignment
    arguments = [*to_arguments(assignment.to_options()), "--seed", str(assignment.seed)]
    try:
        violation_marker.reserve(task.run)  # on a remote worker, the directory does not have it yet
        process_exit = run_process(arguments, task.run, task.store, task.limits, children)
    except OSError as error:  # the process could not be started
        is_stop = isinstance(error, ForkServerError) and error.code in _INTERRUPTED_EXIT_CODES
        process_exit = ProcessExit("interrupted" if is_stop or children.stopping else "crash", 0.0, str(error))
    return record_exit(task.store, task.run, assignment, process_exit)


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
    last_line = read_last_line(run / OUTPUT)
    # Results are written last and atomically, so they decide whether the run completed. The exit code does not: the
    # process may fail after writing them, and Python itself exits with 1 if it cannot start.
    if (run / RESULTS).exists():
        return ProcessExit("ended", seconds, last_line)
    # A history shows that the run did start, so exit code 1 means a violation. A read-only disk leaves no other sign.
    if code == INVALID and (run / HISTORY).exists():
        return ProcessExit("crash", seconds, RESULTS_LOST, may_have_lost_violation=True)
    if children.stopping:
        return ProcessExit("interrupted", seconds, last_line)
    if not in_time:
        return ProcessExit("out of time", seconds, f"stopped after {limits.wall_s:g} s")
    return ProcessExit(_classify_exit(code, _read_tail(run / OUTPUT)), seconds, last_line)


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
            return process.wait_for_exit(min(remaining_s, scale_to_load(_GRACE_S)))
        if process.wait_for_exit(min(remaining_s, _POLL_S)):
            return True
    return False


def terminate_process(process: RunProcess) -> None:
    """Terminate the whole process group: SIGTERM first, so that the run can tear down, then SIGKILL."""
    if not process.wait_for_exit(0):
        process.signal_group(signal.SIGTERM)
        deadline = Deadline(_GRACE_S)  # not one that watches the run, whose nodes may be busy while it hangs
        while not process.wait_for_exit(deadline.poll_s):
            if deadline.has_passed():
                break
    process.signal_group(signal.SIGKILL)


def _classify_exit(code: int, tail: str) -> str:
    """Return the value of `ProcessExit.ended` for a run that left no results."""
    if code == BAD_INPUT:
        return "refused"
    # A SIGKILL within the time limit is attributed to the kernel's out-of-memory killer.
    if code == -signal.SIGKILL or is_out_of_memory(tail):
        return OUT_OF_MEMORY
    # A service manager such as systemd signals the campaign and its runs at the same time.
    return "interrupted" if code in _INTERRUPTED_EXIT_CODES else "crash"


def read_last_line(path: Path) -> str:
    return (_read_tail(path).strip().splitlines() or [""])[-1]


def _read_tail(path: Path) -> str:
    with path.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
        return file.read().decode(errors="replace")
