"""Files and directories of a store, opened so that nothing outside of it can be read.

A path is opened first, and then the kernel is asked where that led. So neither a link nor a rename in between leads
out. Only regular files are read, since a pipe or a device may never answer.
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

_BLOCK = 1 << 16
_MOST_ENTRIES = 10_000


class Place(NamedTuple):
    """A file or a directory of the store: its real path, relative to the store."""

    path: Path
    is_directory: bool


class Entry(NamedTuple):
    """An entry of a directory."""

    name: str
    is_directory: bool
    size: int
    modified: float


def locate(store: Path, name: str) -> Place | None:
    """Return what has that name; None if there is nothing, or only something outside of the store."""
    found = _descriptor(store, name)
    if found is None:
        return None
    descriptor, place = found
    os.close(descriptor)
    return place


def open_file(store: Path, name: str) -> BinaryIO | None:
    """Return a regular file, opened for reading; None if there is none in the store."""
    found = _descriptor(store, name)
    if found is None:
        return None
    descriptor, place = found
    try:
        return None if place.is_directory else open(f"/proc/self/fd/{descriptor}", "rb")
    except OSError:
        return None
    finally:
        os.close(descriptor)


def entries(directory: Path) -> list[Entry]:
    """Return what a directory has, by name: directories first, without links, and at most ten thousand."""
    found = []
    with os.scandir(directory) as listed:
        for _, entry in zip(range(_MOST_ENTRIES), listed, strict=False):
            if entry.is_file(follow_symlinks=False) or entry.is_dir(follow_symlinks=False):
                known = entry.stat(follow_symlinks=False)
                found.append(Entry(entry.name, stat.S_ISDIR(known.st_mode), known.st_size, known.st_mtime))
    return sorted(found, key=lambda entry: (not entry.is_directory, entry.name))


def blocks(file: BinaryIO) -> Iterator[bytes]:
    """Yield the content of a file, and close it."""
    with file:
        while block := file.read(_BLOCK):
            yield block


def zipped(directory: Path) -> Iterator[bytes]:
    """Yield a directory as a zip archive, piece by piece. Links are left out, and so is what cannot be read."""
    pieces = _Pieces()
    with zipfile.ZipFile(pieces, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for folder, _, names, descriptor in os.fwalk(directory):
            for name in sorted(names):
                within = Path(folder, name).relative_to(directory.parent)
                if (file := _regular(name, descriptor)) is None:
                    continue
                modified = time.localtime(max(os.fstat(file.fileno()).st_mtime, 1e9))
                entry = zipfile.ZipInfo(str(within).encode(errors="backslashreplace").decode(), modified[:6])
                entry.compress_type = zipfile.ZIP_DEFLATED
                with archive.open(entry, "w", force_zip64=True) as target:
                    for block in blocks(file):
                        target.write(block)
                        yield pieces.take()
    yield pieces.take()


def _descriptor(store: Path, name: str) -> tuple[int, Place] | None:
    """Return a descriptor that only names the file, and its place. Opened like that, no device notices."""
    if ".." in name.split("/") or "\0" in name:
        return None
    try:
        descriptor = os.open(store / name.strip("/"), os.O_PATH | os.O_CLOEXEC)
    except (OSError, ValueError):
        return None
    real, mode = Path(os.readlink(f"/proc/self/fd/{descriptor}")), os.fstat(descriptor).st_mode
    if real.is_relative_to(store) and (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
        return descriptor, Place(real.relative_to(store), stat.S_ISDIR(mode))
    os.close(descriptor)
    return None


def _regular(name: str, directory: int) -> BinaryIO | None:
    try:
        descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=directory)
    except OSError:
        return None
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return os.fdopen(descriptor, "rb")
    os.close(descriptor)
    return None


class _Pieces(io.RawIOBase):
    """A file that keeps what is written only until it is taken."""

    def __init__(self) -> None:
        self._written: list[bytes] = []

    def writable(self) -> bool:
        return True

    def write(self, data: object) -> int:
        piece = bytes(data)  # type: ignore[call-overload]  # any buffer
        self._written.append(piece)
        return len(piece)

    def take(self) -> bytes:
        taken, self._written = b"".join(self._written), []
        return taken
