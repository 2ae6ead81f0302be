"""Render the page of a run in a subprocess, so that a huge or malicious history cannot harm the server."""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path

from splitbrain.harness import untrusted
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.store import HISTORY, PAGE, RESULTS, SUMMARY
from splitbrain.harness.stored_runs.run import MAX_HISTORY_BYTES
from splitbrain.harness.untrusted import BadRecord

_MAX_CONCURRENT_RENDERS = 2
_RENDER_TIMEOUT_S = 120.0
_IDLE_TIMEOUT_S = 300.0
"""A run or campaign that has written nothing for this long is considered ended, even if it has no results."""


class RunPageRenderer:
    """Renders the pages of runs, with a limit on concurrent subprocesses."""

    def __init__(self) -> None:
        self._semaphore = asyncio.Semaphore(_MAX_CONCURRENT_RENDERS)

    async def render(self, run: Path) -> str:
        """Return the run's stored page, or render one if it has none.

        Raises `UsageError` if the run cannot be shown, and `EnvironmentFailure` if rendering times out.
        """
        if (run / RESULTS).exists():
            try:
                return untrusted.read(run / PAGE).decode(errors="replace")
            except BadRecord:  # missing or too large
                pass
        if (size := _read_file_size(run / HISTORY)) > MAX_HISTORY_BYTES:
            raise UsageError(f"its history has {size >> 20} MB; see it with splitbrain report {run}")
        async with self._semaphore:
            return await _render_in_subprocess(run)


def is_live(directory: Path) -> bool:
    """Return whether a run or campaign is still in progress: it has no results, and was written to recently."""
    if any((directory / name).exists() for name in (RESULTS, SUMMARY)):
        return False
    files = [file for file in (directory, directory / HISTORY) if file.exists()]
    return time.time() - max(file.stat().st_mtime for file in files) < _IDLE_TIMEOUT_S


async def _render_in_subprocess(run: Path) -> str:
    """Return the run's HTML page, rendered by `splitbrain report` in a subprocess with a timeout.

    Raises `EnvironmentFailure` on timeout, and `UsageError` if the command fails.
    """
    command = (sys.executable, "-P", "-m", "splitbrain", "report", str(run), "--output", "-")
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe)
    try:
        page, errors = await asyncio.wait_for(process.communicate(), _RENDER_TIMEOUT_S)
    except TimeoutError:
        raise EnvironmentFailure(
            f"no page within {_RENDER_TIMEOUT_S:g} s; see it with splitbrain report {run}"
        ) from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        last = errors.decode(errors="replace").strip().rpartition("\n")[2]
        raise UsageError(last.removeprefix("splitbrain: ") or f"splitbrain report ended with {process.returncode}")
    return page.decode(errors="replace")


def _read_file_size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0
