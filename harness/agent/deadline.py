"""Deadlines for splitbrain's own work, which tell a peer that is stuck from a slow peer on a busy machine.

A `Deadline` counts only the time in which nothing seems to progress. What shows progress depends on the peer:

    a process on this machine        Deadline(10, watch_process(pid))    time does not count while it wants to run
    a peer with signs of life        Deadline(10, ignore_load)           each sign calls `renew`
    anything else                    Deadline(10)                        time is divided by the machine's load

A peer that spins looks like a peer that progresses, so every deadline also has an absolute bound.

Never use this for a timeout of the system under test. Such timeouts are part of the verdict; see `cluster.load`.
"""

from __future__ import annotations

import math
import os
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, AnyStr

from .processes.procfs import is_tree_working

_MAX_STRETCH = 20
_MAX_ADDED_S = 1800.0
_MIN_POLL_S = 0.001
_MAX_POLL_S = 0.25
_MAX_STEP_S = 2.0
"""A longer gap between two checks means that the waiting process did not run either, as after Ctrl-Z."""

Slowdown = Callable[[], float]
"""Returns by how much to divide the time that has just passed: 1 to count all of it, infinity to count none."""


def read_load() -> float:
    """Return how many threads compete for each processor, and at least 1."""
    try:
        average, _, _, threads, _ = Path("/proc/loadavg").read_text(encoding="ascii").split()
    except OSError:
        return 1.0
    # The average includes threads that wait for a disk, but it takes a minute to show a burst.
    runnable_count = int(threads.partition("/")[0])
    return max(1.0, max(float(average), runnable_count) / (os.cpu_count() or 1))


def ignore_load() -> float:
    """Return 1. A sign of life costs so little that a peer can give it under any load."""
    return 1.0


def watch_process(pid: int) -> Slowdown:
    """Return a slowdown that stops the count while the process or one of its descendants works."""
    return lambda: math.inf if is_tree_working(pid) else 1.0


def choose_bound_s(seconds: float) -> float:
    """Return after how long a deadline of `seconds` passes in spite of any progress."""
    return min(seconds * _MAX_STRETCH, seconds + _MAX_ADDED_S)


def scale_to_load(seconds: float) -> float:
    """Return a timeout that suits the current load, for a call that takes a number and cannot be resumed."""
    return min(seconds * read_load(), choose_bound_s(seconds))


class Deadline:
    """A deadline that passes after `seconds` without progress, or after `bound_s` in all.

    Check it at least every `poll_s`.
    """

    def __init__(self, seconds: float, slowdown: Slowdown = read_load, bound_s: float | None = None) -> None:
        self.seconds = seconds
        self.bound_s = choose_bound_s(seconds) if bound_s is None else bound_s
        self.poll_s = min(max(seconds / 4, _MIN_POLL_S), _MAX_POLL_S)
        self._slowdown = slowdown
        self._checked_s = time.monotonic()
        self._stalled_s = 0.0
        self._total_s = 0.0

    def renew(self) -> None:
        """Note a sign of life. The bound stays."""
        self._stalled_s = 0.0

    def has_passed(self) -> bool:
        """Return whether to give up. This is cheap enough for a tight loop."""
        now_s = time.monotonic()
        step_s = min(now_s - self._checked_s, _MAX_STEP_S)
        if step_s >= self.poll_s:
            self._checked_s = now_s
            self._total_s += step_s
            counted_s = step_s / self._slowdown()
            self._stalled_s += counted_s
        return self._stalled_s >= self.seconds or self._total_s >= self.bound_s

    @property
    def missed_s(self) -> float:
        """The limit that has passed, for a message."""
        return self.bound_s if self._total_s >= self.bound_s else self.seconds


def wait_for_data(connection: socket.socket, deadline: Deadline) -> None:
    """Return once the socket has data or has ended. Raises TimeoutError, or another OSError."""
    timeout_s = connection.gettimeout()
    connection.settimeout(deadline.poll_s)
    try:
        while not deadline.has_passed():
            with suppress(TimeoutError):
                connection.recv(1, socket.MSG_PEEK)
                return
    finally:
        connection.settimeout(timeout_s)
    raise TimeoutError("timed out")


def wait_for_output(process: subprocess.Popen[AnyStr], seconds: float) -> tuple[AnyStr, AnyStr]:
    """Return `process.communicate()`. Raises `TimeoutExpired` at a deadline of `seconds` that watches the process."""
    deadline = Deadline(seconds, watch_process(process.pid))
    while not deadline.has_passed():
        with suppress(subprocess.TimeoutExpired):
            return process.communicate(timeout=deadline.poll_s)
    raise subprocess.TimeoutExpired(process.args, deadline.missed_s)


def run_patiently(
    command: Sequence[str | Path],
    seconds: float,
    check: bool = False,
    **options: Any,  # noqa: ANN401 - those of `Popen`
) -> subprocess.CompletedProcess[Any]:
    """Return and raise what `subprocess.run` does with `capture_output`, but wait as `wait_for_output` does."""
    options.setdefault("stdin", subprocess.DEVNULL)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options) as process:
        try:
            output, errors = wait_for_output(process, seconds)
        finally:
            process.kill()
    result = subprocess.CompletedProcess(command, process.returncode, output, errors)
    if check:
        result.check_returncode()
    return result
