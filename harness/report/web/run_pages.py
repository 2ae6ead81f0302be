"""The page of a run, made by a process of its own: neither a huge history nor a hostile one can harm the server."""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path

from splitbrain.harness import untrusted_files
from splitbrain.harness.catalogue.saved_run import MAX_HISTORY_BYTES
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.store import HISTORY, PAGE, RESULTS, SUMMARY
from splitbrain.harness.untrusted_files import BadRecord

_AT_A_TIME = 2
_MOST_SECONDS = 120.0
_QUIET_S = 300.0
"""What has written nothing for so long has ended, even if it has no results."""


class Pages:
    """Makes pages, a few at a time."""

    def __init__(self) -> None:
        self._turn = asyncio.Semaphore(_AT_A_TIME)

    async def page(self, run: Path) -> str:
        """Return the page of a run: the one it came with, or a new one.

        Raises `UsageError` if it cannot be shown, `EnvironmentFailure` if that takes too long.
        """
        if (run / RESULTS).exists():
            try:
                return untrusted_files.read(run / PAGE).decode(errors="replace")
            except BadRecord:  # none, or too large
                pass
        if (size := _size(run / HISTORY)) > MAX_HISTORY_BYTES:
            raise UsageError(f"its history has {size >> 20} MB; see it with splitbrain report {run}")
        async with self._turn:
            return await _made(run)


def is_live(directory: Path) -> bool:
    """Return whether a run or a campaign is under way, as far as its files tell."""
    if any((directory / name).exists() for name in (RESULTS, SUMMARY)):
        return False
    files = [file for file in (directory, directory / HISTORY) if file.exists()]
    return time.time() - max(file.stat().st_mtime for file in files) < _QUIET_S


async def _made(run: Path) -> str:
    words = (sys.executable, "-P", "-m", "splitbrain", "report", str(run), "--output", "-")
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*words, stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe)
    try:
        page, errors = await asyncio.wait_for(process.communicate(), _MOST_SECONDS)
    except TimeoutError:
        raise EnvironmentFailure(f"no page within {_MOST_SECONDS:g} s; see it with splitbrain report {run}") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        last = errors.decode(errors="replace").strip().rpartition("\n")[2]
        raise UsageError(last.removeprefix("splitbrain: ") or f"splitbrain report ended with {process.returncode}")
    return page.decode(errors="replace")


def _size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0
