"""Run a command and measure its whole process."""

import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile

POLL_INTERVAL_S = 0.01


@dataclass(frozen=True)
class TimedProcess:
    """A process that has ended. `exit_code` is None if it was killed at the timeout.

    Linux counts the memory of the parent at the time of the fork, so `peak_mb` is never less than that.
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
    with TemporaryDirectory() as empty, TemporaryFile("w+") as stdout:
        folder = str(home or empty)
        variables = {**environment, "HOME": folder, "XDG_CACHE_HOME": folder, "TMPDIR": folder}
        variables.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has bytecode, so a checkout may too
        start = time.monotonic()
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, env=variables)
        has_timed_out = False
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            if time.monotonic() - start > timeout_s:
                has_timed_out = True
                os.kill(process.pid, signal.SIGKILL)  # Popen.kill might reap the process and lose its resource usage
            time.sleep(POLL_INTERVAL_S)
        _, status, usage = ended
        process.returncode = os.waitstatus_to_exitcode(status)
        stdout.seek(0)
        return TimedProcess(
            exit_code=None if has_timed_out else process.returncode,
            stdout=stdout.read(),
            cpu_s=round(usage.ru_utime + usage.ru_stime, 3),
            wall_s=round(time.monotonic() - start, 2),
            peak_mb=usage.ru_maxrss >> 10,
        )
