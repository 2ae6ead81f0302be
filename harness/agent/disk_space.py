"""Fill a disk and free it again. This only ever touches a disk that is dedicated to the node."""

from __future__ import annotations

import errno
import os
from pathlib import Path

_BALLAST_FILE = "ballast"
_CHUNK = bytes(1 << 20)


def free_bytes(directory: Path) -> int | None:
    """Return the free space of the disk mounted at the directory; None if no disk is mounted there."""
    if not os.path.ismount(directory):
        return None
    disk = os.statvfs(directory)
    return disk.f_bavail * disk.f_frsize


def fill(directory: Path) -> None:
    """Fill the disk mounted at the directory with one large file. Raises OSError, also if no disk is mounted there."""
    if free_bytes(directory) is None:
        raise OSError(errno.EINVAL, f"{directory} is not a disk of its own")
    descriptor = os.open(directory / _BALLAST_FILE, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    try:
        while True:
            os.write(descriptor, _CHUNK)
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
    finally:
        os.close(descriptor)


def free(directory: Path) -> None:
    """Remove the file that fills the disk."""
    (directory / _BALLAST_FILE).unlink(missing_ok=True)
