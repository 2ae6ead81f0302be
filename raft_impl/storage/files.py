"""One directory of files that are appended to or replaced: all that storage needs from an operating system.

`DirectoryFiles` is a real directory. `MemoryFiles` (in `memory`) is a simulated disk that loses what was not synced.
What was written survives the death of the process; only what was synced survives a loss of power.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Protocol


class File(Protocol):
    """A file open for appending."""

    def append(self, data: bytes) -> None:
        """Write all of `data` at the end. After an OSError, nobody knows how much was written."""

    def sync_target(self) -> Callable[[], None]:
        """Return a function that makes everything appended so far durable. It may be called in another thread.

        It raises OSError if the disk fails. Nobody knows what is durable then, and a successful retry proves nothing,
        because the kernel may have dropped the dirty pages.
        """

    def close(self) -> None:
        """Release the file without syncing it."""


class Files(Protocol):
    """A flat directory. The name of a created file is durable only after `sync_directory`."""

    def names(self) -> list[str]:
        """Return the names of all files, sorted."""

    def read(self, name: str) -> bytes:
        """Return the content of a file."""

    def create(self, name: str) -> File:
        """Return a new, empty file; raises FileExistsError."""

    def open(self, name: str) -> File:
        """Return an existing file, open for appending."""

    def truncate(self, name: str, size: int) -> None:
        """Cut a file down to `size` bytes, durably."""

    def replace(self, name: str, data: bytes) -> None:
        """Write a whole file, durably and atomically: after a crash it has its old content or the new one."""

    def remove(self, name: str) -> None:
        """Delete a file. It may reappear after a loss of power."""

    def sync_directory(self) -> None:
        """Make the names of all files created so far durable."""


class _RealFile:
    def __init__(self, path: Path, flags: int) -> None:
        self._descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC | flags, 0o644)

    def append(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            view = view[os.write(self._descriptor, view) :]

    def sync_target(self) -> Callable[[], None]:
        return lambda: os.fdatasync(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)


class DirectoryFiles:
    """A real directory, locked so that no two processes write to it.

    Raises OSError if the directory cannot be created, read or locked (BlockingIOError: another process uses it).
    """

    def __init__(self, path: Path) -> None:
        import fcntl  # here, because simulations import this module and Windows has no fcntl

        self._path = path
        path.mkdir(parents=True, exist_ok=True)
        self._descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(self._descriptor)
            raise

    def names(self) -> list[str]:
        return sorted(entry.name for entry in self._path.iterdir())

    def read(self, name: str) -> bytes:
        return (self._path / name).read_bytes()

    def create(self, name: str) -> File:
        return _RealFile(self._path / name, os.O_CREAT | os.O_EXCL)

    def open(self, name: str) -> File:
        return _RealFile(self._path / name, 0)

    def truncate(self, name: str, size: int) -> None:
        descriptor = os.open(self._path / name, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.ftruncate(descriptor, size)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def replace(self, name: str, data: bytes) -> None:
        new = self._path / f"{name}.new"
        with new.open("wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        new.rename(self._path / name)
        self.sync_directory()

    def remove(self, name: str) -> None:
        (self._path / name).unlink()

    def sync_directory(self) -> None:
        os.fsync(self._descriptor)

    def close(self) -> None:
        """Release the lock."""
        os.close(self._descriptor)


def count_boot(files: Files) -> int:
    """Return how often the node has been started on these files, this time included; raises ValueError if damaged.

    The number tells the traces of one process from those of the next.
    """
    last = files.read("boot") if "boot" in files.names() else b"0"
    if not last.strip().isdigit():
        raise ValueError("boot at byte 0: not a number")
    boot = int(last) + 1
    files.replace("boot", b"%d\n" % boot)
    return boot
