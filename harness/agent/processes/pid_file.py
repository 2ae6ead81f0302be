"""Control a process and its descendants through a pid file, so that the process can outlive its parent.

The file contains the start time of the process as well as its pid, because pids are reused.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from ..deadline import Deadline, Slowdown, read_load, watch_process
from .procfs import ProcessState, descendants, read_process_state

_REAP_TIMEOUT_S = 5.0
_POLL_S = 0.002


class ProcessError(Exception):
    """A process did not react to a signal in time; the message is one line."""


class Process:
    """The process that `pid_file` names, which an earlier agent may have started."""

    def __init__(self, pid_file: Path) -> None:
        self.pid_file = pid_file
        self._child: subprocess.Popen[bytes] | None = None

    def state(self) -> ProcessState | None:
        """Return the state of the process; None if it is not running."""
        self.reap()
        try:
            pid, started = map(int, self.pid_file.read_text(encoding="ascii").split())
        except (OSError, ValueError):
            return None
        state = read_process_state(pid)
        return state if state is not None and state.started == started and state.is_alive else None

    def reap(self) -> bool:
        """Reap the process if it is a child of this one and has exited. Return whether no child is left."""
        return self._child is None or self._child.poll() is not None

    def tree(self) -> list[ProcessState]:
        """Return the process and its living descendants, parents before their children."""
        state = self.state()
        return [] if state is None else [state, *descendants(state.pid)]

    def is_stopped(self) -> bool:
        """Return whether every process in the tree is stopped; False if none is running."""
        tree = self.tree()
        return bool(tree) and all(state.code == "T" for state in tree)

    def start(self, command: Sequence[str], directory: Path, output: Path, variables: Mapping[str, str]) -> None:
        """Start the command unless the process is running. Its output is appended to a file. Raises OSError."""
        if self.state() is not None:
            return
        with output.open("ab") as log:
            child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=directory,
                env={**os.environ, **variables},
                start_new_session=True,  # so that no signal for the agent's group reaches it
            )
        self.adopt(child)

    def adopt(self, child: subprocess.Popen[bytes]) -> None:
        """Track a newly started child and write its pid file, after waiting briefly to reap the previous child."""
        if self._child is not None:  # it may still be exiting, and would stay a zombie
            with suppress(subprocess.TimeoutExpired):
                self._child.wait(_REAP_TIMEOUT_S)
        self._child = child
        self._write_pid_file(child.pid)

    def _write_pid_file(self, pid: int) -> None:
        """Atomically write the pid and the process's start time, which guards against pid reuse."""
        state = read_process_state(pid)
        temporary = self.pid_file.with_suffix(".new")
        temporary.write_text(f"{pid} {state.started if state else 0}\n", encoding="ascii")
        temporary.replace(self.pid_file)

    def kill(self, deadline_s: float) -> int | None:
        """SIGKILL the tree and wait until it is gone. Return the first pid, or None if no process was running.

        Raises `ProcessError` after `deadline_s`.
        """
        return self._signal_until_settled(signal.SIGKILL, "exit", lambda state: True, deadline_s)

    def kill_descendants(self, deadline_s: float) -> None:
        """SIGKILL the tree except for its root, and wait until those processes are gone."""
        if (root := self.state()) is not None:
            self._signal_until_settled(signal.SIGKILL, "exit", lambda state: state.pid != root.pid, deadline_s)

    def stop(self, deadline_s: float) -> int | None:
        """SIGTERM the tree, even if it is stopped, and wait until the main process is gone. Returns as `kill` does.

        Any remaining descendants are then killed. If the main process outlasts `deadline_s`, this raises
        `ProcessError` and kills nothing.
        """
        pid = self.signal(signal.SIGTERM)
        self.signal(signal.SIGCONT)
        wait_until(f"{self.pid_file.stem} did not exit", lambda: self.state() is None, deadline_s, self.watch())
        self.kill(deadline_s)
        return pid

    def pause(self, deadline_s: float) -> int | None:
        """SIGSTOP the tree and wait until every process in it is stopped. Returns as `kill` does."""
        return self._signal_until_settled(signal.SIGSTOP, "stop", lambda state: state.code != "T", deadline_s)

    def resume(self, deadline_s: float) -> int | None:
        """SIGCONT the tree and wait until no process in it is stopped. Returns as `kill` does."""
        return self._signal_until_settled(signal.SIGCONT, "resume", lambda state: state.code == "T", deadline_s)

    def _signal_until_settled(
        self, number: signal.Signals, action: str, needs_signal: Callable[[ProcessState], bool], deadline_s: float
    ) -> int | None:
        """Signal the processes that satisfy `needs_signal` until none does. Return the first pid, or None if there was
        none.

        A process may fork during a scan of the tree, so two consecutive scans must find nothing to signal.
        """
        first_pid = next((state.pid for state in self.tree()), None)
        settled_scans = 0

        def is_done() -> bool:
            nonlocal settled_scans
            pending = [state for state in self.tree() if needs_signal(state)]
            _send_signal(number, pending)
            settled_scans = 0 if pending else settled_scans + 1
            return settled_scans == 2

        wait_until(f"{self.pid_file.stem} did not {action}", is_done, deadline_s)
        return first_pid

    def watch(self) -> Slowdown:
        """Return the slowdown for a `Deadline` that waits for this process."""
        state = self.state()
        return read_load if state is None else watch_process(state.pid)

    def signal(self, number: signal.Signals) -> int | None:
        """Send the signal to the whole tree. Return the first pid, or None if no process was running."""
        return _send_signal(number, self.tree())


def _send_signal(number: signal.Signals, processes: Iterable[ProcessState]) -> int | None:
    """Send the signal to the processes, and return the pid of the first one that still existed."""
    reached = []
    for state in processes:
        with suppress(ProcessLookupError):  # it has just exited
            os.kill(state.pid, number)
            reached.append(state.pid)
    return reached[0] if reached else None


def wait_until(problem: str, condition: Callable[[], bool], deadline_s: float, slowdown: Slowdown = read_load) -> None:
    """Return once the condition holds. Raises `ProcessError` once the `Deadline` has passed."""
    deadline = Deadline(deadline_s, slowdown)
    while not condition():
        if deadline.has_passed():
            raise ProcessError(f"{problem} within {deadline.missed_s:.0f} s")
        time.sleep(_POLL_S)
