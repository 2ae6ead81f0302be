"""Temporary directories that are removed even if their owner was killed.

The owner holds a lock on its directory (flock), which the kernel releases however the owner dies. Any process that can
take the lock may remove the directory. Process ids are not used, because they mean nothing across namespaces.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from splitbrain.harness.environments.local.users import restore_ownership


class ScratchDirectory:
    """A locked temporary directory, by default in $TMPDIR or /var/tmp: in /tmp, a sync often proves nothing."""

    def __init__(self, prefix: str, parent: str | None = None) -> None:
        self.path = Path(tempfile.mkdtemp(prefix=prefix, dir=parent or _parent_directory()))
        self._descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        fcntl.flock(self._descriptor, fcntl.LOCK_EX)

    def remove(self) -> None:
        """Remove the directory and everything in it. Raises OSError if that fails."""
        shutil.rmtree(self.path)
        os.close(self._descriptor)


def remove_abandoned(prefix: str, say: Callable[[str], None] = lambda line: None, parent: str | None = None) -> None:
    """Remove the directories whose owners have died, and report each; never those of other users."""
    for path in sorted(Path(parent or _parent_directory()).glob(f"{prefix}*")):
        if _remove_if_abandoned(path):
            say(f"removed {path}, left by a harness that died")


def _remove_if_abandoned(path: Path) -> bool:
    """Remove the directory if it is this user's, is not locked and is not empty. Return whether it was removed."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    except OSError:  # gone already, not a directory, or not readable for us
        return False
    try:
        if os.fstat(descriptor).st_uid != os.geteuid():
            return False
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if not any(path.iterdir()):  # perhaps just created and not locked yet
            return False
        restore_ownership([str(path)])
        shutil.rmtree(path)
    except BlockingIOError:  # its owner is alive
        return False
    finally:
        os.close(descriptor)
    return True


def _parent_directory() -> str:
    """Return the directory that holds scratch directories: `TMPDIR`, or else /var/tmp."""
    return os.environ.get("TMPDIR", "/var/tmp")
