"""libfaketime, which shifts the wall clock of one process: whether it reaches that process, and what the process reads.

The library reads its file whenever the process asks libc for the time. So the file's access time tells whether that has
happened since the file was replaced, and a second process with the same variables tells what the answer was.
"""

from __future__ import annotations

import mmap
import os
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path

from .measurements import ClockShift

FILE = "faketime"
"""The name of the file that says by how much the clock is shifted."""

_DATE_S = 1.0
_GO = b"\xff Go buildinf:"
"""What every program has in it that was written in Go (see the package debug/buildinfo there)."""


def find_library(root: Path = Path("/usr")) -> Path | None:
    """Return the library, from where Debian, Fedora, Arch or `make install` put it; None if it is not installed."""
    folders = ("lib/*", "lib64", "lib", "local/lib")
    found = (path for folder in folders for path in sorted(root.glob(f"{folder}/faketime/libfaketimeMT.so.1")))
    return next(found, None)


def variables(directory: Path) -> dict[str, str] | None:
    """Return the environment variables of a process whose clock follows FILE; None if the library is not installed."""
    library = find_library()
    if library is None:
        return None
    return {
        # With the memory allocator of libc, since the library hangs on others, such as jemalloc in Redis.
        "LD_PRELOAD": f"{library}:libc.so.6",
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        # Otherwise timed waits on the monotonic clock are prolonged: Python with two threads stalls for up to a second.
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        "FAKETIME_DISABLE_SHM": "1",
        "FAKETIME_TIMESTAMP_FILE": str(directory / FILE),
    }


def obstacle(pid: int, directory: Path) -> str | None:
    """Return why the clock of a running process cannot be shifted, or not be seen to be; None if it seems possible."""
    if os.statvfs(directory).f_flag & os.ST_NOATIME:
        return f"{directory} is mounted with noatime, which hides whether the program reads the clock"
    try:
        if "libfaketime" not in Path(f"/proc/{pid}/maps").read_text(encoding="utf-8", errors="replace"):
            return "the program has not loaded libfaketime: it must be linked dynamically, and get its variables"
        with (
            Path(f"/proc/{pid}/exe").open("rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as program,
        ):
            if program.find(_GO) >= 0:
                return "the program is written in Go, and does not ask libc for the time"
    except OSError:  # it has exited, or belongs to another user
        return None
    return None


def measure(directory: Path, variables: Mapping[str, str]) -> ClockShift:
    """Return by how much the clock is off that a process with these variables has read since FILE was replaced."""
    seen = (directory / FILE).stat()
    if seen.st_atime_ns <= seen.st_ctime_ns:
        return ClockShift()
    begin_ns = time.time_ns()
    try:
        shown = subprocess.run(["date", "+%s%N"], env=dict(variables), capture_output=True, timeout=_DATE_S, check=True)
    except subprocess.SubprocessError:  # on a busy machine, say
        return ClockShift()
    half_ns = (time.time_ns() - begin_ns) // 2
    return ClockShift(int(shown.stdout) - begin_ns - half_ns, half_ns)
