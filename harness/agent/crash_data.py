"""Copy a node's data after each crash, before the node recovers it.

Whether a copy is needed is known only when the run ends, and the node waits for each. So a copy is a plain tar file in
the node's directory, without the holes of preallocated files. Only the few that the harness fetches are compressed.
"""

from __future__ import annotations

import gzip
import os
import shutil
import stat
import tarfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from .deadline import Deadline
from .disk_layer.backing_store import find_extents

DIRECTORY = ".crashes"

MAX_BYTES = 256 << 20
_MAX_COPY_S = 2.0
_MAX_COMPRESSION_S = 10.0
_MAX_TOTAL_BYTES = 512 << 20
_MIN_FREE_BYTES = 1 << 30
_CHUNK_BYTES = 1 << 20


class Entry(NamedTuple):
    """A path below `data`. `content` is the descriptor of a regular file, or the target of a symbolic link."""

    path: bytes
    mode: int
    modified_ns: int
    content: int | bytes = b""


class CrashData:
    """The copies in a node's directory, by the number of their crash. Methods raise OSError, also at a limit."""

    def __init__(self, directory: Path) -> None:
        self._data = directory / "data"
        self._copies = directory / DIRECTORY

    def save(self, number: int, write: Callable[[Path], object] | None = None) -> None:
        """Copy the data, or have `write` do that. Deletes the oldest copies if all together are too large."""
        self._copies.mkdir(exist_ok=True)
        if shutil.disk_usage(self._copies).free < _MIN_FREE_BYTES:
            raise OSError(f"less than {_MIN_FREE_BYTES >> 30} GiB of the node's disk was free")
        path = self._copies / f"{number:09}.tar"
        if write:
            write(path)
        else:
            write_archive(path, _list_entries(bytes(self._data)))
        total = 0
        for copy in sorted(self._copies.glob("*.tar"), reverse=True):
            if (total := total + copy.stat().st_size) > _MAX_TOTAL_BYTES:
                copy.unlink()

    def compress(self, number: int) -> str:
        """Return the name of the compressed copy, relative to the node's directory."""
        path = self._copies / f"{number:09}.tar"
        deadline = Deadline(_MAX_COMPRESSION_S)
        if not path.exists():
            raise OSError(f"the copies of later crashes reached the limit of {_MAX_TOTAL_BYTES >> 20} MiB")
        with path.open("rb") as source, gzip.open(f"{path}.gz", "wb", compresslevel=1) as target:
            while chunk := source.read(_CHUNK_BYTES):
                target.write(chunk)
                if deadline.has_passed():
                    raise OSError(f"compressing it reached the limit of {_MAX_COMPRESSION_S:g} s")
        return f"{DIRECTORY}/{path.name}.gz"

    def remove(self) -> None:
        shutil.rmtree(self._copies, ignore_errors=True)


def write_archive(path: Path, entries: Iterable[Entry]) -> None:
    """Write a tar file, or raise OSError and leave none: a part of the data could show a failure that never was."""
    deadline_s = time.monotonic() + _MAX_COPY_S
    try:
        with path.open("wb", buffering=0) as archive:
            for entry in entries:
                header, extents = _build_header(entry)
                size = sum(end - start for start, end in extents)
                if archive.tell() + size > MAX_BYTES:
                    raise OSError(f"it is larger than the limit of {MAX_BYTES >> 20} MiB")
                archive.write(header)
                for start, end in extents:
                    while start < end:
                        if not (sent := os.sendfile(archive.fileno(), int(entry.content), start, end - start)):
                            raise OSError("a file changed while it was copied")
                        start += sent
                archive.write(bytes(-size % tarfile.BLOCKSIZE))
                if time.monotonic() > deadline_s:
                    raise OSError(f"copying it reached the limit of {_MAX_COPY_S:g} s")
            archive.write(bytes(2 * tarfile.BLOCKSIZE))
    except OSError:
        path.unlink(missing_ok=True)
        raise


def _build_header(entry: Entry) -> tuple[bytes, Sequence[tuple[int, int]]]:
    """Return what precedes the entry's data, and the ranges of that."""
    if isinstance(entry.content, bytes):
        return _encode_header(*entry[:3], entry.content, 0, ()), ()
    size = os.fstat(entry.content).st_size
    extents = tuple(find_extents(entry.content, 0, size))
    return _encode_header(*entry[:3], b"", size, extents), extents


@lru_cache(maxsize=4096)  # most files stay the same, and this takes longer than to copy one
def _encode_header(
    path: bytes, mode: int, modified_ns: int, target: bytes, size: int, extents: tuple[tuple[int, int], ...]
) -> bytes:
    """`tarfile` reads GNU tar's sparse format 1.0, but does not write it."""
    member = tarfile.TarInfo(os.fsdecode(b"data/" + path))
    sparse_map = b""
    member.type = {stat.S_IFDIR: tarfile.DIRTYPE, stat.S_IFLNK: tarfile.SYMTYPE}.get(stat.S_IFMT(mode), tarfile.REGTYPE)
    member.mode = stat.S_IMODE(mode)
    member.mtime = modified_ns // 10**9
    member.linkname = os.fsdecode(target)
    member.size = sum(end - start for start, end in extents)
    if member.size < size:
        fields = {"major": "1", "minor": "0", "name": member.name, "realsize": str(size)}
        member.pax_headers = {f"GNU.sparse.{name}": value for name, value in fields.items()}
        ranges = b"".join(b"%d\n%d\n" % (start, end - start) for start, end in (*extents, (size, size)))
        sparse_map = b"%d\n%b" % (len(extents) + 1, ranges)
        sparse_map += bytes(-len(sparse_map) % tarfile.BLOCKSIZE)
        member.size += len(sparse_map)
    return member.tobuf() + sparse_map


def _list_entries(root: bytes, path: bytes = b"") -> Iterator[Entry]:
    """Yield a directory, file or link, and all below it. A descriptor is valid only until the next entry."""
    full = os.path.join(root, path)
    status = os.lstat(full)
    entry = Entry(path, status.st_mode, status.st_mtime_ns)
    if stat.S_ISDIR(status.st_mode):
        yield entry
        for name in sorted(os.listdir(full)):
            yield from _list_entries(root, os.path.join(path, name))
    elif stat.S_ISLNK(status.st_mode):
        yield entry._replace(content=os.readlink(full))
    elif stat.S_ISREG(status.st_mode):
        with open(os.open(full, os.O_RDONLY | os.O_NOFOLLOW), "rb", buffering=0) as file:
            yield entry._replace(content=file.fileno())
