"""Run a command on Linux, and measure it together with the processes that it starts."""

import ctypes
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from resource import struct_rusage
from tempfile import TemporaryDirectory, TemporaryFile

POLL_INTERVAL_S = 0.01
PR_SET_CHILD_SUBREAPER = 36


@dataclass(frozen=True)
class TimedProcess:
    """A command that has ended. `exit_code` is None if it was killed at the timeout.

    `cpu_s` is the sum over its processes, and `peak_mb` the peak of the largest one. Linux counts the memory of the
    parent at the time of the fork, so that is never less than the size of the measuring process.
    """

    exit_code: int | None
    stdout: str
    cpu_s: float
    wall_s: float
    peak_mb: int


def run_timed(
    command: Sequence[str],
    environment: Mapping[str, str] = os.environ,
    timeout_s: float = float("inf"),
    home: Path | None = None,
) -> TimedProcess:
    """Run the command. Unless `home` is given, it gets an empty directory as its home and for its caches."""
    with TemporaryDirectory() as empty, TemporaryFile("w+") as stdout, adopting_orphans():
        folder = str(home or empty)
        variables = {**environment, "HOME": folder, "XDG_CACHE_HOME": folder, "TMPDIR": folder}
        variables.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has bytecode, so a checkout may too
        start = time.monotonic()
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, env=variables, process_group=0)
        try:
            has_ended = wait_without_reaping(process.pid, start + timeout_s)
            wall_s = time.monotonic() - start
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            usages = reap_group(process)
        stdout.seek(0)
        return TimedProcess(
            exit_code=process.returncode if has_ended else None,
            stdout=stdout.read(),
            cpu_s=round(sum(usage.ru_utime + usage.ru_stime for usage in usages), 3),
            wall_s=round(wall_s, 2),
            peak_mb=max(usage.ru_maxrss for usage in usages) >> 10,
        )


@contextmanager
def adopting_orphans() -> Iterator[None]:
    """Become the parent of descendants whose parent exits. Otherwise their work would not be counted."""
    prctl = ctypes.CDLL(None).prctl
    prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    try:
        yield
    finally:
        prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(0))


def wait_without_reaping(pid: int, deadline: float) -> bool:
    """Return whether the process ends before the deadline."""
    while not os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_INTERVAL_S)
    return True


def reap_group(leader: subprocess.Popen[bytes]) -> list[struct_rusage]:
    """Wait for every process of the leader's group, and return what each used. Set the leader's `returncode`."""
    usages = []
    with suppress(ChildProcessError):
        while True:
            pid, status, usage = os.wait4(-leader.pid, 0)
            usages.append(usage)
            if pid == leader.pid:
                leader.returncode = os.waitstatus_to_exitcode(status)
    return usages
