"""Support for libfaketime, which shifts the wall clock of one process: check that it works, and measure the shift.

The library reads its configuration file whenever the process asks libc for the time. The file's access time therefore
shows whether the process has read the clock since the file was replaced, and a second process with the same environment
variables shows which time it got.
"""

from __future__ import annotations

import glob
import mmap
import os
import re
import subprocess
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from .measurements import ClockShift

FILE = "faketime"
"""The name of the file that holds the clock offset."""

_DATE_TIMEOUT_S = 1.0
_GO_BUILD_INFO = b"\xff Go buildinf:"
"""A marker in every Go executable (see Go's package debug/buildinfo)."""
_WALL_DEADLINES = {
    # A timerfd with an absolute time, such as "clockid: 0\nticks: 0\nsettime flags: 01".
    "fdinfo/*": r"^clockid: 0\n.*\nsettime flags: 0[13]$",
    "timers": r"^ClockID: 0$",
    # A futex with FUTEX_CLOCK_REALTIME and a timeout, or an absolute clock_nanosleep, on x86-64 and arm64.
    # For example `202 0x7f10 0x189 0x0 0x7f20` or `230 0x0 0x1 0x7f20`.
    "task/*/syscall": r"^(?:(?:202|98|219|128) \S+ 0x1[08]9 \S+ 0x[^0]|(?:230|115) 0x0 0x1 )",
}
"""How the files of a process in /proc show a timer or a wait that ends at a time of the wall clock."""


def find_library(root: Path = Path("/usr")) -> Path | None:
    """Return the library, from where Debian, Fedora, Arch or `make install` put it; None if it is not installed."""
    folders = ("lib/*", "lib64", "lib", "local/lib")
    candidates = (path for folder in folders for path in sorted(root.glob(f"{folder}/faketime/libfaketimeMT.so.1")))
    return next(candidates, None)


def environment_variables(directory: Path) -> dict[str, str] | None:
    """Return the environment variables of a process whose clock follows FILE; None if the library is not installed."""
    library = find_library()
    if library is None:
        return None
    return {
        # Preload libc to force its allocator: libfaketime hangs with others, such as jemalloc in Redis.
        "LD_PRELOAD": f"{library}:libc.so.6",
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        # Otherwise timed waits on the monotonic clock are prolonged: Python with two threads stalls for up to a second.
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        "FAKETIME_DISABLE_SHM": "1",
        "FAKETIME_TIMESTAMP_FILE": str(directory / FILE),
    }


def find_obstacle(pid: int, directory: Path) -> str | None:
    """Return why the clock of a running process cannot be shifted or the shift not be verified; None if both can.

    The result is also None if the process cannot be inspected.
    """
    if os.statvfs(directory).f_flag & os.ST_NOATIME:
        return f"{directory} is mounted with noatime, which hides whether the program reads the clock"
    try:
        if "libfaketime" not in Path(f"/proc/{pid}/maps").read_text(encoding="utf-8", errors="replace"):
            return "the program has not loaded libfaketime: it must be linked dynamically, and get its variables"
        with (
            Path(f"/proc/{pid}/exe").open("rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as program,
        ):
            if program.find(_GO_BUILD_INFO) >= 0:
                return "the program is written in Go, and does not ask libc for the time"
    except OSError:  # it has exited, or belongs to another user
        return None
    return None


def has_wall_deadline(pid: int) -> bool:
    """Return whether a process waits for a time of the wall clock. The library translates that only when it is set."""
    for files, pattern in _WALL_DEADLINES.items():
        for path in glob.glob(f"/proc/{pid}/{files}"):
            with suppress(OSError):  # it is gone
                if re.search(pattern, Path(path).read_text(encoding="ascii", errors="replace"), re.MULTILINE):
                    return True
    return False


def measure_shift(directory: Path, variables: Mapping[str, str]) -> ClockShift:
    """Return the clock offset that a process with these variables has seen.

    Its `off_ns` is None if FILE has not been read since it was replaced, or if the measurement fails.
    """
    status = (directory / FILE).stat()
    if status.st_atime_ns <= status.st_ctime_ns:
        return ClockShift()
    begin_ns = time.time_ns()
    try:
        result = subprocess.run(
            ["date", "+%s%N"], env=dict(variables), capture_output=True, timeout=_DATE_TIMEOUT_S, check=True
        )
    except subprocess.SubprocessError:  # on a busy machine, say
        return ClockShift()
    half_ns = (time.time_ns() - begin_ns) // 2
    return ClockShift(int(result.stdout) - begin_ns - half_ns, half_ns)
