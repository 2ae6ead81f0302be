"""A marker that a campaign's run has found a violation, for the case that the run cannot save its results.

The history of such a run is checked again (`campaign.stopped`), but other failures, such as a cluster that did not
recover, are in none of its files. The marker's file is created before the run and overwritten in place, which succeeds
even on a full disk.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import CHECK_STATE, replace_file

_NO_VIOLATION = b"none yet \n"
_VIOLATION = b"violation\n"
"""Both contents have the same length, so that the file never grows."""


def reserve(run: Path) -> None:
    """Create the file, unless it exists. Raises `OSError`."""
    if not (run / CHECK_STATE).exists():
        replace_file(run / CHECK_STATE, _NO_VIOLATION)


def release(run: Path) -> None:
    """Remove the file of a run whose row is saved. If the run has found a violation, the file stays."""
    if not is_set(run):
        with suppress(OSError):
            (run / CHECK_STATE).unlink(missing_ok=True)


def is_set(run: Path) -> bool:
    """Return whether the run has found a violation. An absent or damaged file was never set, since that is synced."""
    try:
        return untrusted.read(run / CHECK_STATE) == _VIOLATION
    except BadRecord:
        return False


def mark(run: Path) -> None:
    """Set the marker, if the run has one. A failure must not keep the run from reporting its verdict."""
    with suppress(OSError):
        descriptor = os.open(run / CHECK_STATE, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            os.write(descriptor, _VIOLATION)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
