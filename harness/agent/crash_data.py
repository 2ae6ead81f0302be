"""Copy a node's data after each crash, before the node recovers it.

Whether a copy is needed is known only when the run ends, and the node waits for each. So a copy is a plain tar file in
the node's directory, without the holes of preallocated files. Only the few that the harness fetches are compressed.
"""

from __future__ import annotations

import errno
import gzip
import os
import shutil
import stat
import tarfile
import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from .deadline import Deadline
from .disk_layer.backing_store import find_extents

DIRECTORY = ".crashes"

MAX_BYTES = 256 << 20
_TOO_LARGE = f"it is larger than the limit of {MAX_BYTES >> 20} MiB"
_MAX_COPY_S = 2.0
_MAX_COMPRESSION_S = 10.0
_MAX_TOTAL_BYTES = 512 << 20
_MIN_FREE_BYTES = 1 << 30
_CHUNK_BYTES = 1 << 20
_MAX_HEADER_TIME_S = 8**11 - 1


class Entry(NamedTuple):
    """A path below `data`. `content` is the descriptor of a regular file, or the target of a symbolic link.

    `extended` has the names and values of extended attributes. Regular files with the same `inode` are hard links.
    """

    path: bytes
    mode: int
    modified_ns: int
    content: int | bytes = b""
    extended: tuple[tuple[bytes, bytes], ...] = ()
    inode: Hashable = None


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
            write_archive(path, self._data, list_directory(bytes(self._data)))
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


def write_archive(path: Path, root: Path, entries: Iterable[Entry]) -> None:
    """Write a tar file, or raise OSError and leave none: a part of the data could show a failure that never was.

    `root` is where the node has the entries. It is not accessed.
    """
    deadline_s = time.monotonic() + _MAX_COPY_S
    try:
        with path.open("wb", buffering=0) as archive:
            for entry in _convert_links(entries, root):
                header, extents = _build_header(entry)
                size = sum(end - start for start, end in extents)
                if archive.tell() + size > MAX_BYTES:
                    raise OSError(_TOO_LARGE)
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


def read_extended_attributes(path: bytes) -> dict[bytes, bytes]:
    """Return those in the namespace `user`. The others belong to the machine, such as the labels of SELinux."""
    try:
        names = [os.fsencode(name) for name in os.listxattr(path, follow_symlinks=False) if name.startswith("user.")]
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        names = []
    return {name: os.getxattr(path, name, follow_symlinks=False) for name in names}


def _convert_links(entries: Iterable[Entry], root: Path) -> Iterator[Entry]:
    """Yield the entries with links that work wherever they are unpacked. A hard link gets its target as `content`."""
    first_paths: dict[Hashable, bytes] = {}
    for entry in entries:
        if stat.S_ISLNK(entry.mode) and isinstance(entry.content, bytes):
            yield entry._replace(content=_make_relative(entry.path, entry.content, root))
        elif stat.S_ISREG(entry.mode) and entry.inode in first_paths:
            yield entry._replace(content=b"data/" + first_paths[entry.inode], extended=())
        else:
            first_paths[entry.inode] = entry.path
            yield entry


def _make_relative(link: bytes, target: bytes, root: Path) -> bytes:
    """Return a symbolic link's target, which is changed only if it enters `root` from outside."""
    directory = os.path.dirname(link)
    from_root = os.path.normpath(os.path.join(directory, target))
    if not from_root.startswith((b"/", b"../")):
        return target
    # Only the parent is resolved, since the disk layer would wait for itself if it touched its own mount.
    for spelling in map(bytes, (root.absolute(), root.parent.resolve() / root.name)):
        absolute = os.path.normpath(os.path.join(spelling, from_root))
        if os.path.commonpath([spelling, absolute]) == spelling:
            return os.path.relpath(absolute, os.path.join(spelling, directory))
    return target


def _build_header(entry: Entry) -> tuple[bytes, Sequence[tuple[int, int]]]:
    """Return what precedes the entry's data, and the ranges of that."""
    if isinstance(entry.content, bytes):
        return _encode_header(entry, entry.content, 0, ()), ()
    size = os.fstat(entry.content).st_size
    extents = tuple(find_extents(entry.content, 0, size))
    cacheable = entry._replace(content=b"")
    return _encode_header(cacheable, b"", size, extents), extents


@lru_cache(maxsize=4096)  # most files stay the same, and this takes longer than to copy one
def _encode_header(entry: Entry, target: bytes, size: int, extents: tuple[tuple[int, int], ...]) -> bytes:
    """`tarfile` reads GNU tar's sparse format 1.0 and its binary attributes, but does not write them."""
    name = b"data/" + entry.path
    member = tarfile.TarInfo()
    member.mode = stat.S_IMODE(entry.mode)
    member.mtime = min(max(entry.modified_ns // 10**9, 0), _MAX_HEADER_TIME_S)
    member.size = sum(end - start for start, end in extents)
    if member.size > MAX_BYTES:  # it may not even fit into a header
        raise OSError(_TOO_LARGE)
    if stat.S_ISDIR(entry.mode):
        member.type = tarfile.DIRTYPE
    else:
        member.mode &= ~(stat.S_ISUID | stat.S_ISGID)  # the archive has no owners, so these would grant root's rights
    if target:
        member.type = tarfile.SYMTYPE if stat.S_ISLNK(entry.mode) else tarfile.LNKTYPE

    fields = {}
    if len(name) < tarfile.LENGTH_NAME:
        member.name = os.fsdecode(name)
    else:
        fields[b"path"] = name
    if len(target) < tarfile.LENGTH_LINK:
        member.linkname = os.fsdecode(target)
    else:
        fields[b"linkpath"] = target
    for attribute, value in entry.extended:
        fields[b"SCHILY.xattr." + attribute.replace(b"%", b"%25").replace(b"=", b"%3D")] = value

    sparse_map = b""
    if member.size < size:
        sparse = {b"major": b"1", b"minor": b"0", b"name": name, b"realsize": b"%d" % size}
        fields |= {b"GNU.sparse." + keyword: value for keyword, value in sparse.items()}
        ranges = b"".join(b"%d\n%d\n" % (start, end - start) for start, end in (*extents, (size, size)))
        sparse_map = _pad(b"%d\n%b" % (len(extents) + 1, ranges))
        member.size += len(sparse_map)
    return _encode_extension(fields) + member.tobuf(tarfile.USTAR_FORMAT) + sparse_map


def _encode_extension(fields: Mapping[bytes, bytes]) -> bytes:
    """Return the extended header of POSIX that applies to the next member, if it needs one."""
    if not fields:
        return b""
    records = b""
    for keyword, value in fields.items():
        record = b" %b=%b\n" % (keyword, value)
        # The length counts its own digits, which may make it one digit longer.
        estimate = len(record) + len(str(len(record)))
        records += b"%d%b" % (len(record) + len(str(estimate)), record)
    header = tarfile.TarInfo("././@PaxHeader")
    header.type = tarfile.XHDTYPE
    header.size = len(records)
    return header.tobuf(tarfile.USTAR_FORMAT) + _pad(records)


def _pad(data: bytes) -> bytes:
    return data + bytes(-len(data) % tarfile.BLOCKSIZE)


def list_directory(root: bytes, path: bytes = b"") -> Iterator[Entry]:
    """Yield a directory, file or link, and all below it. A descriptor is valid only until the next entry."""
    full = os.path.join(root, path)
    status = os.lstat(full)
    extended = tuple(read_extended_attributes(full).items())
    entry = Entry(path, status.st_mode, status.st_mtime_ns, extended=extended, inode=(status.st_dev, status.st_ino))
    if stat.S_ISDIR(status.st_mode):
        yield entry
        for name in sorted(os.listdir(full)):
            yield from list_directory(root, os.path.join(path, name))
    elif stat.S_ISLNK(status.st_mode):
        yield entry._replace(content=os.readlink(full))
    elif stat.S_ISREG(status.st_mode):
        with open(os.open(full, os.O_RDONLY | os.O_NOFOLLOW), "rb", buffering=0) as file:
            yield entry._replace(content=file.fileno())
