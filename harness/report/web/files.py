"""Open the files and directories of a store in a way that cannot read anything outside it.

A path is opened first, and the kernel is then asked for the real path of the descriptor, so neither a symlink nor a
concurrent rename can escape the store. Only regular files are read, since a pipe or a device may block forever.
"""

from __future__ import annotations

import io
import os
import stat
import time
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, NamedTuple

_BLOCK_BYTES = 1 << 16
_MAX_ENTRIES = 10_000


class StorePath(NamedTuple):
    """A file or a directory of the store: its real path, relative to the store."""

    path: Path
    is_directory: bool


class DirectoryEntry(NamedTuple):
    """An entry of a directory."""

    name: str
    is_directory: bool
    size: int
    modified: float


def resolve_path(store: Path, name: str) -> StorePath | None:
    """Resolve a name within the store. Return None if it does not exist or leads outside the store."""
    opened = _open_path(store, name)
    if opened is None:
        return None
    descriptor, resolved = opened
    os.close(descriptor)
    return resolved


def open_file(store: Path, name: str) -> BinaryIO | None:
    """Return a regular file, opened for reading; None if there is none in the store."""
    opened = _open_path(store, name)
    if opened is None:
        return None
    descriptor, resolved = opened
    try:
        return None if resolved.is_directory else open(f"/proc/self/fd/{descriptor}", "rb")
    except OSError:
        return None
    finally:
        os.close(descriptor)


def list_directory(directory: Path) -> list[DirectoryEntry]:
    """List up to `_MAX_ENTRIES` files and directories, sorted by name with directories first. Symlinks are omitted."""
    entries = []
    with os.scandir(directory) as listing:
        for _, entry in zip(range(_MAX_ENTRIES), listing, strict=False):
            if entry.is_file(follow_symlinks=False) or entry.is_dir(follow_symlinks=False):
                status = entry.stat(follow_symlinks=False)
                entries.append(
                    DirectoryEntry(entry.name, stat.S_ISDIR(status.st_mode), status.st_size, status.st_mtime)
                )
    return sorted(entries, key=lambda entry: (not entry.is_directory, entry.name))


def read_blocks(file: BinaryIO) -> Iterator[bytes]:
    """Yield the content of a file, and close it."""
    with file:
        while block := file.read(_BLOCK_BYTES):
            yield block


def stream_zip(directory: Path) -> Iterator[bytes]:
    """Yield a zip archive of a directory in chunks. Symlinks and unreadable files are omitted."""
    buffer = _DrainableBuffer()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for folder, _, names, descriptor in os.fwalk(directory):
            for name in sorted(names):
                archive_path = Path(folder, name).relative_to(directory.parent)
                if (file := _open_regular_file(name, descriptor)) is None:
                    continue
                modified = time.localtime(max(os.fstat(file.fileno()).st_mtime, 1e9))
                entry = zipfile.ZipInfo(str(archive_path).encode(errors="backslashreplace").decode(), modified[:6])
                entry.compress_type = zipfile.ZIP_DEFLATED
                with archive.open(entry, "w", force_zip64=True) as target:
                    for block in read_blocks(file):
                        target.write(block)
                        yield buffer.drain()
    yield buffer.drain()


def _open_path(store: Path, name: str) -> tuple[int, StorePath] | None:
    """Return an `O_PATH` descriptor and the real path, or None unless that is a file or directory inside the store.

    Opening with `O_PATH` has no side effects on devices.
    """
    if ".." in name.split("/") or "\0" in name:
        return None
    try:
        descriptor = os.open(store / name.strip("/"), os.O_PATH | os.O_CLOEXEC)
    except (OSError, ValueError):
        return None
    real = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
    mode = os.fstat(descriptor).st_mode
    if real.is_relative_to(store) and (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
        return descriptor, StorePath(real.relative_to(store), stat.S_ISDIR(mode))
    os.close(descriptor)
    return None


def _open_regular_file(name: str, directory: int) -> BinaryIO | None:
    """Open a file in the directory with this descriptor. Return None for symlinks, special files and errors."""
    try:
        descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=directory)
    except OSError:
        return None
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return os.fdopen(descriptor, "rb")
    os.close(descriptor)
    return None


class _DrainableBuffer(io.RawIOBase):
    """A write-only stream that buffers its data until `drain` is called."""

    def __init__(self) -> None:
        self._chunks: list[bytes] = []

    def writable(self) -> bool:
        return True

    def write(self, data: object) -> int:
        chunk = bytes(data)  # type: ignore[call-overload]  # any buffer
        self._chunks.append(chunk)
        return len(chunk)

    def drain(self) -> bytes:
        """Return the bytes written since the last call, and empty the buffer."""
        data = b"".join(self._chunks)
        self._chunks = []
        return data
