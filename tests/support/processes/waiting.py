"""Wait, on the wall clock, for something that another process or thread does.

Not responsible for waiting on the clock of an environment, which may be simulated (`stage` in tests/conformance).
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
POLL_S = 0.005


def eventually(
    what: str,
    condition: Callable[[], T],
    deadline_s: float,
    process: subprocess.Popen[Any] | None = None,
    poll_s: float = POLL_S,
) -> T:
    """Return the first true value of the condition. Fails after the deadline, or when `process` exits before.

    Poll less often if the condition takes processor time, which the others need.
    """
    deadline = time.monotonic() + deadline_s
    while not (value := condition()):
        assert process is None or process.poll() is None, f"exited before: {what}: {process.communicate()}"
        assert time.monotonic() < deadline, f"not within {deadline_s:g} s: {what}"
        time.sleep(poll_s)
    return value


async def async_eventually(what: str, condition: Callable[[], T | Awaitable[T]], deadline_s: float) -> T:
    """Return the first true value of the condition, while other tasks run."""
    deadline = time.monotonic() + deadline_s
    while not (value := await _value(condition())):
        assert time.monotonic() < deadline, f"not within {deadline_s:g} s: {what}"
        await asyncio.sleep(POLL_S)
    return value


async def _value(given: T | Awaitable[T]) -> T:
    return await given if isinstance(given, Awaitable) else given


@contextmanager
def only_builder(product: str = "images") -> Iterator[None]:
    """Hold a lock while building, so that parallel test processes do not all build the same product."""
    with Path(tempfile.gettempdir(), f"splitbrain-tests-{product}-{os.getuid()}.lock").open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
