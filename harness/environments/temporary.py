"""Temporary directories that are removed even if their owner was killed.

The owner holds a lock on its directory (flock), which the kernel releases however the owner dies. Any process that can
take the lock may remove the directory. Process ids are not used, because they mean nothing across namespaces.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from splitbrain.harness.environments.local.users import restore_ownership

MEMORY_DIRECTORY = "/dev/shm"

_KINDS = ("base", "local", "scratch", "sim", "worker")
"""Only the directories `splitbrain-KIND-*` are locked. One with another name may be in use, or be the user's."""


class ScratchDirectory:
    """A locked temporary directory, by default in $TMPDIR or /var/tmp: in /tmp, a sync often proves nothing."""

    def __init__(self, prefix: str, parent: str | None = None) -> None:
        self.path = Path(tempfile.mkdtemp(prefix=prefix, dir=parent or _parent_directory()))
        self._descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        fcntl.flock(self._descriptor, fcntl.LOCK_EX)

    def remove(self) -> None:
        """Remove the directory and everything in it. Raises OSError if that fails."""
        try:
            shutil.rmtree(self.path)
        finally:
            os.close(self._descriptor)


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """Yield an empty directory for files that need not be synced, and remove it afterwards."""
    scratch = ScratchDirectory("splitbrain-scratch-", tempfile.gettempdir())
    try:
        path = scratch.path / "files"
        path.mkdir()  # an empty directory never counts as abandoned
        yield path
    finally:
        with suppress(OSError):  # `heal` tries again
            scratch.remove()


def remove_all_abandoned(say: Callable[[str], None]) -> bool:
    """Remove the directories of every kind whose owners have died, and report each. Return whether none is left."""
    parents = {_parent_directory(), tempfile.gettempdir(), MEMORY_DIRECTORY}
    outcomes = [remove_abandoned(f"splitbrain-{kind}-", say, parent) for parent in parents for kind in _KINDS]
    return all(outcomes)


def remove_abandoned(prefix: str, say: Callable[[str], None] = lambda line: None, parent: str | None = None) -> bool:
    """Remove this user's directories whose owners have died, and report each. Return whether none is left.

    One that cannot be removed stays for a later call: a child of its owner may still write there.
    """
    is_complete = True
    for path in sorted(Path(parent or _parent_directory()).glob(f"{prefix}*")):
        try:
            if _remove_if_abandoned(path):
                say(f"removed {path}, left by a splitbrain process that died")
        except OSError as error:
            if os.path.lexists(path):  # or another process has just removed it
                say(f"not cleaned up: {path}: {error}")
                is_complete = False
    return is_complete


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
