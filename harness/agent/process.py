"""A process that outlives its parent and is found again through a pid file, with all that it has started.

The file contains the pid and the start time of the process, because pids are reused.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_REAP_S = 5.0
_POLL_S = 0.002


class ProcessError(Exception):
    """A process did not react to a signal in time; the message is one line."""


class ProcessState(NamedTuple):
    """From `/proc/PID/stat`. `code`: R, S and D are running or waiting, T is stopped, Z is a zombie."""

    pid: int
    code: str
    parent: int
    group: int
    started: int
    """In clock ticks since the machine was booted."""

    @property
    def is_alive(self) -> bool:
        return self.code not in "ZX"


def state_of(pid: int) -> ProcessState | None:
    """Return the state of the process with that pid (proc(5), fields 3 to 5 and 22 of stat); None if there is none."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    # The command's name is in parentheses and may contain anything, so fields are counted after it.
    fields = stat.rpartition(")")[2].split()
    return ProcessState(pid, fields[0], int(fields[1]), int(fields[2]), int(fields[19]))


def all_pids() -> list[int]:
    """Return the pids of all processes that can be seen from here."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def descendants(root: int) -> list[ProcessState]:
    """Return the living descendants of a process, parents before their children."""
    children_of = _listed_children if Path("/proc/self/task", str(os.getpid()), "children").exists() else _searched()
    found = children_of(root)
    for state in found:  # which grows meanwhile
        found += children_of(state.pid)
    return [state for state in found if state.is_alive]


def _listed_children(parent: int) -> list[ProcessState]:
    """Return the children of a process, as the kernel lists them for each of its threads."""
    pids: list[str] = []
    with suppress(OSError):  # the process has just ended
        for thread in os.listdir(f"/proc/{parent}/task"):
            with suppress(OSError):  # only the thread has
                pids += Path(f"/proc/{parent}/task/{thread}/children").read_text(encoding="ascii").split()
    return [state for pid in pids if (state := state_of(int(pid))) is not None]


def _searched() -> Callable[[int], list[ProcessState]]:
    """Return the same for a kernel without such lists, after a look at all processes."""
    children: dict[int, list[ProcessState]] = {}
    for pid in all_pids():
        if (state := state_of(pid)) is not None:
            children.setdefault(state.parent, []).append(state)
    return lambda parent: children.get(parent, [])[:]


class Process:
    """The process in `pid_file`, whoever started it."""

    def __init__(self, pid_file: Path) -> None:
        self.pid_file = pid_file
        self._child: subprocess.Popen[bytes] | None = None

    def state(self) -> ProcessState | None:
        """Return the state of the process; None if it is not running."""
        if self._child is not None:
            self._child.poll()  # reaps it if it has exited
        try:
            pid, started = map(int, self.pid_file.read_text(encoding="ascii").split())
        except (OSError, ValueError):
            return None
        state = state_of(pid)
        return state if state is not None and state.started == started and state.is_alive else None

    def family(self) -> list[ProcessState]:
        """Return the process and all that it has started, as far as they live, parents before their children."""
        state = self.state()
        return [] if state is None else [state, *descendants(state.pid)]

    def is_stopped(self) -> bool:
        """Return whether all of the family is stopped."""
        family = self.family()
        return bool(family) and all(state.code == "T" for state in family)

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
        """Make a child of ours, which has just been started, the process."""
        if self._child is not None:  # it may still be exiting, and would stay a zombie
            with suppress(subprocess.TimeoutExpired):
                self._child.wait(_REAP_S)
        self._child = child
        self._remember(child.pid)

    def _remember(self, pid: int) -> None:
        state = state_of(pid)
        new = self.pid_file.with_suffix(".new")
        new.write_text(f"{pid} {state.started if state else 0}\n", encoding="ascii")
        new.replace(self.pid_file)

    def kill(self, deadline_s: float) -> int | None:
        """SIGKILL the family and wait until all are gone. Return the pid of the first, None if nobody was there."""
        return self._drive(signal.SIGKILL, "exit", lambda state: True, deadline_s)

    def stop(self, deadline_s: float) -> int | None:
        """SIGTERM the family, even if it is stopped, and wait until the process is gone. Returns as `kill` does.

        What is left of the family then is killed.
        """
        pid = self.signal(signal.SIGTERM)
        self.signal(signal.SIGCONT)
        wait_until(f"{self.pid_file.stem} did not exit", lambda: self.state() is None, deadline_s)
        self.kill(deadline_s)
        return pid

    def pause(self, deadline_s: float) -> int | None:
        """SIGSTOP the family and wait until the kernel has stopped all of it. Returns as `kill` does."""
        return self._drive(signal.SIGSTOP, "stop", lambda state: state.code != "T", deadline_s)

    def resume(self, deadline_s: float) -> int | None:
        """SIGCONT the family and wait until the kernel has resumed all of it. Returns as `kill` does."""
        return self._drive(signal.SIGCONT, "resume", lambda state: state.code == "T", deadline_s)

    def _drive(
        self, number: signal.Signals, what: str, is_due: Callable[[ProcessState], bool], deadline_s: float
    ) -> int | None:
        """Send the signal to those that are due until none is. Return the pid of the first, None if nobody was there.

        A process may fork while the family is looked up, so it must be found in order twice.
        """
        first = next((state.pid for state in self.family()), None)
        in_order = 0

        def is_done() -> bool:
            nonlocal in_order
            due = [state for state in self.family() if is_due(state)]
            _send(number, due)
            in_order = 0 if due else in_order + 1
            return in_order == 2

        wait_until(f"{self.pid_file.stem} did not {what}", is_done, deadline_s)
        return first

    def signal(self, number: signal.Signals) -> int | None:
        """Send the signal to the whole family. Return the pid of the first one, or None if nobody was there."""
        return _send(number, self.family())


def _send(number: signal.Signals, processes: Iterable[ProcessState]) -> int | None:
    """Send the signal, and return the pid of the first process that was there."""
    reached = []
    for state in processes:
        with suppress(ProcessLookupError):  # it has just exited
            os.kill(state.pid, number)
            reached.append(state.pid)
    return reached[0] if reached else None


def wait_until(problem: str, condition: Callable[[], bool], deadline_s: float) -> None:
    """Return once the condition holds. Raises `ProcessError` after the deadline."""
    end = time.monotonic() + deadline_s
    while not condition():
        if time.monotonic() > end:
            raise ProcessError(f"{problem} within {deadline_s:.0f} s")
        time.sleep(_POLL_S)
