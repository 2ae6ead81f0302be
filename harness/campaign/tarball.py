"""Write a compressed tar file of directories that a system under test has filled with whatever it liked.

No single file makes that fail: what cannot be packed is left out, and listed. Links are never followed. The result is
safe to unpack, even as root: it has no owners, no special files, no set-user-id bits, and no link that leads upwards.
"""

from __future__ import annotations

import gzip
import os
import stat
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from splitbrain.harness.agent.disk_layer.backing_store import find_extents
from splitbrain.harness.outputs import open_output

MAX_FILE_BYTES = 2 << 30
"""Of one file's data. The holes of a sparse file do not count."""

_CHUNK_BYTES = 1 << 20
_COMPRESSION_LEVEL = 3  # higher levels take several times as long, and a CI job may have few minutes left

Extents = Sequence[tuple[int, int]]
"""The start and the end of each part of a file that is not a hole."""


class Omission(NamedTuple):
    """A member that is missing from the archive, or incomplete."""

    name: str
    reason: str


class _UnpackableError(Exception):
    """An error for one file that cannot be packed. Unlike an `OSError`, it never means that the archive is broken."""


class Tarball:
    """An archive that is being written. Methods raise `OSError` only if the archive itself cannot be written."""

    def __init__(self, stream: gzip.GzipFile) -> None:
        self._stream = stream
        self.omissions: list[Omission] = []

    def add_content(self, name: str, content: bytes, modified_s: float) -> None:
        """Add a regular file with that content."""
        member = tarfile.TarInfo(name)
        member.size = len(content)
        member.mtime = int(modified_s)
        self._stream.write(_encode_header(member) + _pad(content))

    def add_path(self, name: str, path: Path) -> list[str]:
        """Add a file, a link, or a directory without its entries. Return the names of a directory's entries."""
        try:
            return self._add_path(name, path)
        except _UnpackableError as error:
            self.omissions.append(Omission(name, str(error)))
            return []

    def _add_path(self, name: str, path: Path) -> list[str]:
        with _reading():
            status = path.lstat()
            entries = sorted(os.listdir(path)) if stat.S_ISDIR(status.st_mode) else []
            target = os.readlink(path) if stat.S_ISLNK(status.st_mode) else ""
        member = tarfile.TarInfo(name)
        member.mtime = int(status.st_mtime)
        # The user who unpacks the archive must be able to read and delete all of it.
        member.mode = status.st_mode & 0o755 | (0o700 if stat.S_ISDIR(status.st_mode) else 0o600)

        if stat.S_ISREG(status.st_mode):
            self._add_file(member, path)
            return []
        if stat.S_ISDIR(status.st_mode):
            member.type = tarfile.DIRTYPE
        elif not stat.S_ISLNK(status.st_mode):
            raise _UnpackableError("a socket, a pipe or a device")
        elif target.startswith("/") or ".." in PurePosixPath(target).parts:
            raise _UnpackableError(f"a link to {target}")
        else:
            member.type = tarfile.SYMTYPE
            member.linkname = target
        self._stream.write(_encode_header(member))
        return entries

    def _add_file(self, member: tarfile.TarInfo, path: Path) -> None:
        with _reading():
            # It may have become a link or a pipe since it was looked at.
            descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            with _reading():
                size = os.fstat(descriptor).st_size
                extents = list(find_extents(descriptor, 0, size))
            member.size = sum(end - start for start, end in extents)
            if member.size > MAX_FILE_BYTES:
                raise _UnpackableError(f"larger than {MAX_FILE_BYTES >> 30} GiB")
            is_sparse = member.size < size
            self._stream.write(_encode_sparse_header(member, extents, size) if is_sparse else _encode_header(member))
            if not self._copy(descriptor, extents):
                self.omissions.append(Omission(member.name, "could be read only in part; the rest is zeros"))
            self._stream.write(bytes(-member.size % tarfile.BLOCKSIZE))
        finally:
            os.close(descriptor)

    def _copy(self, descriptor: int, extents: Extents) -> bool:
        """Write exactly the bytes that the header has promised. Return whether the file still had all of them."""
        is_complete = True
        for start, end in extents:
            for offset in range(start, end, _CHUNK_BYTES):
                size = min(_CHUNK_BYTES, end - offset)
                chunk = b""
                with suppress(OSError):
                    chunk = os.pread(descriptor, size, offset)
                is_complete &= len(chunk) == size
                self._stream.write(chunk.ljust(size, b"\0"))
        return is_complete


@contextmanager
def create_tarball(path: Path) -> Iterator[Tarball]:
    """Yield an empty archive, which replaces `path` only once it is complete. Raises `OSError`."""
    with open_output(path) as file, gzip.GzipFile("", "wb", _COMPRESSION_LEVEL, file) as stream:
        yield Tarball(stream)
        stream.write(bytes(2 * tarfile.BLOCKSIZE))


@contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise _UnpackableError(error.strerror) from error


def _encode_header(member: tarfile.TarInfo) -> bytes:
    """Return a header in GNU's format, which takes any bytes as a name."""
    return member.tobuf(tarfile.GNU_FORMAT)


def _encode_sparse_header(member: tarfile.TarInfo, extents: Extents, size: int) -> bytes:
    """Return what precedes the data in GNU's sparse format 1.0, which `tarfile` reads but does not write."""
    ranges = [*extents, (size, size)]
    lines = [f"{len(ranges)}\n", *(f"{start}\n{end - start}\n" for start, end in ranges)]
    sparse_map = _pad("".join(lines).encode())

    header = copy(member)
    header.name = "GNUSparseFile"
    header.size += len(sparse_map)
    fields = {"major": "1", "minor": "0", "name": member.name, "realsize": str(size)}
    header.pax_headers = {f"GNU.sparse.{keyword}": value for keyword, value in fields.items()}
    return header.tobuf(tarfile.PAX_FORMAT) + sparse_map


def _pad(content: bytes) -> bytes:
    return content + bytes(-len(content) % tarfile.BLOCKSIZE)
