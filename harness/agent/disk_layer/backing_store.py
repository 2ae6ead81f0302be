"""The newest content of every file, in a hidden directory inside the covered directory. All failures raise OSError."""

from __future__ import annotations

import errno
import os
import shutil
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import suppress

from .. import libc

STORE_NAME = ".splitbrain-disk-layer"
MAX_DESCRIPTORS = 256
_PUNCH_HOLE = 0x1 | 0x2  # FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE


def find_extents(descriptor: int, start: int, end: int) -> Iterator[tuple[int, int]]:
    """Return the parts of the range that are not holes."""
    while start < end:
        try:
            start = os.lseek(descriptor, start, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # there is no more data
                return
            raise
        hole = os.lseek(descriptor, start, os.SEEK_HOLE)
        if start < end:
            yield start, min(hole, end)
        start = hole


class BackingStore:
    """Files named by their inode numbers. They are reached through descriptors, since the mount hides their paths."""

    def __init__(self, covered: int) -> None:
        """Create an empty store in the directory with that descriptor, in place of one that a killed daemon left."""
        self.covered = covered
        with suppress(FileNotFoundError):
            shutil.rmtree(STORE_NAME, dir_fd=covered)
        os.mkdir(STORE_NAME, 0o700, dir_fd=covered)
        self._directory = os.open(STORE_NAME, os.O_RDONLY | os.O_DIRECTORY, dir_fd=covered)
        self._descriptors: OrderedDict[int, int] = OrderedDict()

    def create(self, number: int) -> None:
        """Create an empty file."""
        self._open(number, os.O_CREAT | os.O_EXCL)

    def read(self, number: int, offset: int, size: int) -> bytes:
        """Return the bytes, which are fewer only at the end of the file."""
        return os.pread(self.find_descriptor(number), size, offset)

    def write(self, number: int, offset: int, data: bytes | memoryview) -> None:
        """Write all of the data."""
        descriptor = self.find_descriptor(number)
        written = os.pwrite(descriptor, data, offset)
        while written < len(data):  # the next attempt reports the reason
            written += os.pwrite(descriptor, data[written:], offset + written)

    def resize(self, number: int, size: int) -> None:
        """Cut the file off, or extend it with a hole."""
        os.ftruncate(self.find_descriptor(number), size)

    def punch_hole(self, number: int, start: int, end: int) -> None:
        """Turn a range, which must not be empty, into zeros."""
        libc.call("fallocate", self.find_descriptor(number), _PUNCH_HOLE, start, end - start)

    def list_extents(self, number: int, start: int, end: int) -> list[tuple[int, int]]:
        """Return the parts of the range that are not holes."""
        return list(find_extents(self.find_descriptor(number), start, end))

    def is_hole(self, number: int, offset: int) -> bool:
        """Return whether the byte is in a hole. Unlike `list_extents`, this does not search for the end of data."""
        try:
            return os.lseek(self.find_descriptor(number), offset, os.SEEK_DATA) != offset
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return True

    def delete(self, number: int) -> None:
        """Release the space of a file."""
        if number in self._descriptors:
            os.close(self._descriptors.pop(number))
        os.unlink(str(number), dir_fd=self._directory)

    def move_out(self, number: int, path: bytes) -> None:
        """Rename a file to a path relative to the covered directory."""
        os.rename(str(number), path, src_dir_fd=self._directory, dst_dir_fd=self.covered)

    def destroy(self) -> None:
        """Remove the store with all files that are still in it."""
        for descriptor in (self._directory, *self._descriptors.values()):
            os.close(descriptor)
        shutil.rmtree(STORE_NAME, dir_fd=self.covered)

    def find_descriptor(self, number: int) -> int:
        """Return a descriptor that stays open at least until the next call."""
        if number not in self._descriptors:
            return self._open(number)
        self._descriptors.move_to_end(number)
        return self._descriptors[number]

    def _open(self, number: int, flags: int = 0) -> int:
        if len(self._descriptors) >= MAX_DESCRIPTORS:
            os.close(self._descriptors.popitem(last=False)[1])
        self._descriptors[number] = os.open(str(number), os.O_RDWR | flags, 0o600, dir_fd=self._directory)
        return self._descriptors[number]
