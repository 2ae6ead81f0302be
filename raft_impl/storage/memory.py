"""A directory in memory that fails the way disks do.

Written data survives a killed process. A loss of power keeps what was synced, drops file names that were not synced,
and keeps any subset of the unsynced pages: the kernel writes them back in any order. A page that is lost reads as
zeros, unless it is at the end of the file. Randomness is injected, so a simulation can be repeated.
"""

import errno
import random
from collections.abc import Callable

PAGE_BYTES = 4096


class _Content:
    __slots__ = ("data", "name_durable", "synced")

    def __init__(self, data: bytes = b"", durable: bool = False) -> None:
        self.data = bytearray(data)
        self.synced = len(data) if durable else 0
        self.name_durable = durable


class _MemoryFile:
    def __init__(self, files: "MemoryFiles", content: _Content) -> None:
        self._files = files
        self._content = content

    def append(self, data: bytes) -> None:
        if self._files.capacity_bytes is not None:  # saves a call for nearly every write
            self._files.admit(len(data))
        self._content.data += data

    def sync_target(self) -> Callable[[], None]:
        content = self._content
        size = len(self._content.data)

        def sync() -> None:
            self._files.check_sync()
            if size > content.synced:
                content.synced = min(size, len(content.data))

        return sync

    def close(self) -> None:
        """Nothing to release."""


class MemoryFiles:
    """A faulty directory. `sync_error` makes every sync fail, `capacity_bytes` limits the size of the disk."""

    def __init__(self) -> None:
        self.sync_error: OSError | None = None
        self.capacity_bytes: int | None = None
        self._contents: dict[str, _Content] = {}

    # Files

    def names(self) -> list[str]:
        return sorted(self._contents)

    def read(self, name: str) -> bytes:
        return bytes(self._contents[name].data)

    def create(self, name: str) -> _MemoryFile:
        if name in self._contents:
            raise FileExistsError(errno.EEXIST, "file exists", name)
        self._contents[name] = _Content()
        return self.open(name)

    def open(self, name: str) -> _MemoryFile:
        return _MemoryFile(self, self._contents[name])

    def truncate(self, name: str, size: int) -> None:
        content = self._contents[name]
        del content.data[size:]
        content.synced = len(content.data)

    def replace(self, name: str, data: bytes) -> None:
        self.admit(len(data))
        self.check_sync()
        self._contents[name] = _Content(data, durable=True)

    def remove(self, name: str) -> None:
        del self._contents[name]

    def sync_directory(self) -> None:
        self.check_sync()
        for content in self._contents.values():
            content.name_durable = True

    # Faults

    def admit(self, size: int) -> None:
        """Raise ENOSPC if `size` more bytes do not fit."""
        used = sum(len(content.data) for content in self._contents.values()) if self.capacity_bytes is not None else 0
        if self.capacity_bytes is not None and used + size > self.capacity_bytes:
            raise OSError(errno.ENOSPC, "no space left on device")

    def check_sync(self) -> None:
        """Raise `sync_error` if it is set."""
        if self.sync_error is not None:
            raise self.sync_error

    def power_loss(self, rng: random.Random, tear: bool = True) -> int:
        """Lose unsynced data and return the number of bytes lost: all of it, or with `tear` a random part."""
        lost = 0
        for name in sorted(self._contents):
            content = self._contents[name]
            if not content.name_durable and not (tear and rng.random() < 0.5):
                del self._contents[name]
                lost += len(content.data)
                continue
            lost += _lose_pages(content, rng, tear)
        return lost


def _lose_pages(content: _Content, rng: random.Random, tear: bool) -> int:
    """Let each unsynced page survive whole, in part or not at all; return the number of bytes lost."""
    lost = 0
    end = content.synced
    for start in range(content.synced, len(content.data), PAGE_BYTES):
        stop = min(start + PAGE_BYTES, len(content.data))
        kept = rng.choice((0, rng.randint(0, stop - start), stop - start)) if tear else 0
        content.data[start + kept : stop] = bytes(stop - start - kept)
        lost += stop - start - kept
        end = start + kept if kept else end
    del content.data[end:]
    content.synced = len(content.data)
    content.name_durable = True
    return lost
