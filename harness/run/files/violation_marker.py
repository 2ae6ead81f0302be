"""Record the progress of a campaign run's check, so that a violation is not lost if the results cannot be saved.

The campaign creates a small file before the run starts, and the run overwrites it in place. Unlike saving the results,
that needs no free block, no free inode and no writable directory. A run without results is repeated, or tolerated as a
crash, only if this file shows that it cannot have found a violation.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum
from pathlib import Path

from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import CHECK_STATE, replace_file


class CheckState(Enum):
    """The content of the file. All values have the same length, so that the file never grows."""

    NO_VIOLATION = b"none yet \n"
    CHECKING = b"checking \n"
    VIOLATION = b"violation\n"


def reserve(run: Path) -> None:
    """Create the file, unless it exists. Raises `OSError`."""
    if not (run / CHECK_STATE).exists():
        replace_file(run / CHECK_STATE, CheckState.NO_VIOLATION.value)


def release(run: Path) -> None:
    """Remove the file of a run whose row is saved. If the run may have found a violation, the file stays."""
    if read(run) is CheckState.NO_VIOLATION:
        with suppress(OSError):
            (run / CHECK_STATE).unlink(missing_ok=True)


def read(run: Path) -> CheckState:
    """Return the state. A file that is absent or damaged was never overwritten, since each overwrite is synced."""
    try:
        return CheckState(untrusted.read(run / CHECK_STATE))
    except (BadRecord, ValueError):
        return CheckState.NO_VIOLATION


def write(run: Path, state: CheckState) -> None:
    """Overwrite the state, if the run has one. A failure must not keep the run from reporting its verdict."""
    with suppress(OSError):
        descriptor = os.open(run / CHECK_STATE, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            os.write(descriptor, state.value)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


@contextmanager
def checking(run: Path, is_deterministic: bool) -> Iterator[Callable[[], None]]:
    """A context manager around the check of a run. Yields the function to call as soon as a violation is found.

    A process that is killed during the check may have found a violation without recording it. That does not matter if
    the run `is_deterministic`, because repeating it finds the same violation.
    """
    if not is_deterministic:
        write(run, CheckState.CHECKING)
    try:
        yield lambda: write(run, CheckState.VIOLATION)
    finally:
        if read(run) is CheckState.CHECKING:
            write(run, CheckState.NO_VIOLATION)
