"""The faults that are switched on, and the counters that show whether they had an effect."""

from __future__ import annotations

import errno
from dataclasses import dataclass, field

from .inodes import RefusedError


@dataclass(slots=True)
class Counts:
    """Totals since the mount."""

    writes: int = 0
    """Writes of data, changes of size, and changes of names."""
    synced: int = 0
    delayed: int = 0
    failed: int = 0
    refused: int = 0
    misread: int = 0
    """Reads that returned the flipped bit. They include what the kernel reads ahead."""
    writes_after_misread: int = 0
    """Writes between the first such read and the repair."""


@dataclass(slots=True)
class Faults:
    """What the handlers consult and update."""

    sync_delay_s: float = 0.0
    sync_error: bool = False
    write_error: bool = False
    is_full: bool = False
    errors_left: int | None = None
    """After this many errors, the disk works again."""
    has_misread: bool = False
    counts: Counts = field(default_factory=Counts)

    def count_write(self) -> None:
        """Note a change that succeeded."""
        self.counts.writes += 1
        if self.has_misread:
            self.counts.writes_after_misread += 1

    def require_space(self) -> None:
        """Refuse the operation if the disk is full."""
        if self.is_full:
            self.counts.refused += 1
            self._note_error()
            raise RefusedError(errno.ENOSPC)

    def fail(self) -> int:
        """Count a call that fails, and return its error number."""
        self.counts.failed += 1
        self._note_error()
        return errno.EIO

    def _note_error(self) -> None:
        if self.errors_left is not None:
            self.errors_left -= 1
            if not self.errors_left:
                self.sync_error = self.write_error = self.is_full = False
