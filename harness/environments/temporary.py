"""Temporary directories that are removed even if their owner was killed.

A name proves nothing, so each directory has a mark: a file that holds the directory's name and inode number. A copy of
the directory has another inode, and a directory that the user has renamed to keep it has another name.

The owner holds a lock on its directory (flock), which the kernel releases however the owner dies. Any process that can
take the lock may remove a marked directory. Process ids are not used, because they mean nothing across namespaces.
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

_MARK = ".splitbrain-owner"


class ScratchDirectory:
    """A locked temporary directory, by default in $TMPDIR or /var/tmp: in /tmp, a sync often proves nothing."""

    def __init__(self, prefix: str, parent: str | None = None) -> None:
        self.path = Path(tempfile.mkdtemp(prefix=prefix, dir=parent or _parent_directory()))
        self._descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        fcntl.flock(self._descriptor, fcntl.LOCK_EX)
        try:
            (self.path / _MARK).write_bytes(_identify(self.path))  # only now, or the directory would seem abandoned
        except OSError:
            self.remove()
            raise

    def remove(self) -> None:
        """Remove the directory and everything in it. Raises OSError if that fails."""
        try:
            _remove_directory(self.path)
        finally:
            os.close(self._descriptor)


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """Yield an empty directory for files that need not be synced, and remove it afterwards."""
    scratch = ScratchDirectory("splitbrain-scratch-", tempfile.gettempdir())
    try:
        path = scratch.path / "files"
        path.mkdir()
        yield path
    finally:
        with suppress(OSError):  # `heal` tries again
            scratch.remove()


def remove_all_abandoned(say: Callable[[str], None]) -> bool:
    """Remove the directories of every kind whose owners have died, and report each. Return whether none is left."""
    parents = {_parent_directory(), tempfile.gettempdir(), MEMORY_DIRECTORY}
    outcomes = [remove_abandoned("splitbrain-", say, parent) for parent in parents]
    return all(outcomes)


def remove_abandoned(prefix: str, say: Callable[[str], None] = lambda line: None, parent: str | None = None) -> bool:
    """Remove this user's marked directories whose owners have died, and report each. Return whether none is left.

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
    """Remove the directory if it is this user's, is marked and is not locked. Return whether it was removed."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    except OSError:  # gone already, not a directory, or not readable for us
        return False
    try:
        if os.fstat(descriptor).st_uid != os.geteuid() or not _is_marked(path):
            return False
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        restore_ownership([str(path)])
        _remove_directory(path)
    except BlockingIOError:  # its owner is alive
        return False
    finally:
        os.close(descriptor)
    return True


def _identify(directory: Path) -> bytes:
    return os.fsencode(f"{directory.name} {directory.lstat().st_ino}\n")


def _is_marked(directory: Path) -> bool:
    mark = directory / _MARK
    try:
        return mark.is_file() and mark.read_bytes() == _identify(directory)
    except OSError:
        return False


def _remove_directory(directory: Path) -> None:
    """Remove the mark last, so that a later call may finish a removal that has failed or was interrupted."""
    for path in directory.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.name != _MARK:
            path.unlink()
    (directory / _MARK).unlink(missing_ok=True)
    directory.rmdir()


def _parent_directory() -> str:
    """Return the directory that holds scratch directories: `TMPDIR`, or else /var/tmp."""
    return os.environ.get("TMPDIR", "/var/tmp")
