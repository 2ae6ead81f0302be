"""Decide whether a stored archive of a node's data is complete, and safe for `tar` to unpack, even as root.

`tarfile` and `tar` disagree about unusual headers, so a member could hide from `tarfile` and be unpacked by `tar`.
`tarfile` also reads headers of any size, and takes a damaged header for the end. So this module walks the blocks
itself, and accepts little more than what `agent.crash_data` writes.
"""

from __future__ import annotations

import gzip
import os
import re
import stat
import tarfile
import zlib
from collections.abc import Iterator, Mapping
from pathlib import Path
from tarfile import BLOCKSIZE, TarInfo

from splitbrain.harness.agent.crash_data import MAX_BYTES
from splitbrain.harness.safety.escape import short

_ROOT = "data"
_MAX_BYTES = 2 * MAX_BYTES
"""Of the uncompressed archive. The holes of sparse files do not count."""
_MAX_MEMBERS = 100_000
_MAX_PATH_LENGTH = 4096
_MAX_EXTENSION_BYTES = 1 << 20
_CHUNK_BYTES = 1 << 20

# A header whose mode, size and checksum are plain octal numbers, such as `0000644`, and whose name has no prefix.
_PLAIN_HEADER = rb"(?s).{100}[0-7]{7}\0.{16}[0-7]{11}\0.{12}[0-7]{6}\0.{102}ustar.{83}\0"
# The start of a record in an extended header, such as `17 path=`. The number is the length of the whole record.
_RECORD = rb"([1-9]\d{0,7}) ([^=\0]+)="
_HARMLESS_KEYWORD = (
    r"(?s)(link)?path|[acm]time|hdrcharset|GNU\.sparse\.(major|minor|name|realsize)|SCHILY\.xattr\.user\..*"
)
_MALFORMED = "it has a damaged or unsupported header"


class _BadArchiveError(Exception):
    """An error for an archive that cannot be used. The message is a clause about the archive."""


def find_archive_problem(path: Path) -> str | None:
    """Return why the archive must not be shipped or unpacked, as a clause such as "it is cut short", or None."""
    try:
        if not stat.S_ISREG(path.lstat().st_mode):
            return "it is not a regular file"
        if path.stat().st_size > _MAX_BYTES:
            return f"it is larger than {_MAX_BYTES >> 20} MiB"
        with gzip.GzipFile(path) as stream:
            _check_tree(_read_members(stream))
    except _BadArchiveError as error:
        return str(error)
    except EOFError:
        return "it is cut short"
    except (gzip.BadGzipFile, zlib.error):
        return "it is damaged, or not a gzip file"
    except tarfile.HeaderError:
        return _MALFORMED
    except OSError as error:
        return f"it cannot be read: {error.strerror}"
    return None


# -- the format


def _read_members(stream: gzip.GzipFile) -> Iterator[TarInfo]:
    while any(block := _read_blocks(stream, BLOCKSIZE)):
        member = _parse_header(block)
        fields: dict[str, str] = {}
        if member.type == tarfile.XHDTYPE:
            if member.size > _MAX_EXTENSION_BYTES:
                raise _BadArchiveError(_MALFORMED)
            fields = _parse_records(_read_blocks(stream, member.size))
            member = _parse_header(_read_blocks(stream, BLOCKSIZE))
        member.name = fields.get("GNU.sparse.name", fields.get("path", member.name))
        member.linkname = fields.get("linkpath", member.linkname)
        yield member

        end = stream.tell() + _round_up(member.size)
        if any(keyword.startswith("GNU.sparse.") for keyword in fields):
            _check_sparse_map(stream, fields, end)
        while stream.tell() < end:
            _read_blocks(stream, min(end - stream.tell(), _CHUNK_BYTES))

    # Only at its end does gzip compare the checksum.
    while stream.peek(1):
        if any(_read_blocks(stream, BLOCKSIZE)):
            raise _BadArchiveError("it has data after its end")


def _round_up(size: int) -> int:
    return size + -size % BLOCKSIZE


def _read_blocks(stream: gzip.GzipFile, size: int) -> bytes:
    """Return that many bytes, and skip the rest of their last block."""
    if stream.tell() + size > _MAX_BYTES:
        raise _BadArchiveError(f"it unpacks to more than {_MAX_BYTES >> 20} MiB")
    blocks = stream.read(_round_up(size))
    if len(blocks) < _round_up(size):
        raise EOFError
    return blocks[:size]


def _parse_header(block: bytes) -> TarInfo:
    if not re.match(_PLAIN_HEADER, block):
        raise _BadArchiveError(_MALFORMED)
    return TarInfo.frombuf(block, tarfile.ENCODING, "surrogateescape")


def _parse_records(records: bytes) -> dict[str, str]:
    fields = {}
    position = 0
    while position < len(records):
        start = re.compile(_RECORD).match(records, position)
        if start is None:
            raise _BadArchiveError(_MALFORMED)
        position += int(start[1])
        keyword = os.fsdecode(start[2])
        line = records[start.end() : position]
        if position > len(records) or not line.endswith(b"\n") or not re.fullmatch(_HARMLESS_KEYWORD, keyword):
            raise _BadArchiveError(_MALFORMED)
        fields[keyword] = os.fsdecode(line[:-1])
    return fields


def _check_sparse_map(stream: gzip.GzipFile, fields: Mapping[str, str], end: int) -> None:
    """Require that the ranges fill the member exactly: `tar` follows them, even beyond the next header."""
    if fields.get("GNU.sparse.major") != "1" or fields.get("GNU.sparse.minor") != "0":
        raise _BadArchiveError(_MALFORMED)

    def read_number() -> int:
        line = stream.readline(20)
        if not re.fullmatch(rb"\d{1,18}\n", line):
            raise _BadArchiveError(_MALFORMED)
        return int(line)

    range_count = read_number()
    if range_count > _MAX_BYTES // BLOCKSIZE:
        raise _BadArchiveError(_MALFORMED)
    size = 0
    for _ in range(range_count):
        read_number()  # the offset
        size += _round_up(read_number())
    stream.read(-stream.tell() % BLOCKSIZE)
    if stream.tell() + size != end:
        raise _BadArchiveError(_MALFORMED)


# -- the tree


def _check_tree(members: Iterator[TarInfo]) -> None:
    types: dict[str, bytes] = {_ROOT: tarfile.DIRTYPE}
    links = []
    count = 0
    for count, member in enumerate(members, 1):
        if max(count, len(types)) > _MAX_MEMBERS:
            raise _BadArchiveError(f"it has more than {_MAX_MEMBERS:,} members")
        if member.isdir():
            member.name = member.name.rstrip("/")
        problem = _find_member_problem(member) or _add_member(member, types)
        if problem:
            raise _BadArchiveError(f"its member {short(repr(member.name))} {problem}")
        if member.issym():
            links.append(member)
    if not count:
        raise _BadArchiveError("it is empty")
    for link in links:
        if not _is_link_inside(link, types):
            raise _BadArchiveError(f"its member {short(repr(link.name))} is a link that may lead out of `{_ROOT}`")


def _find_member_problem(member: TarInfo) -> str | None:
    if member.type not in (tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE):
        return "is not a plain file, a directory or a link"
    if any(len(path) > _MAX_PATH_LENGTH or "\0" in path for path in (member.name, member.linkname)):
        return "has an impossible name"
    parts = member.name.split("/")
    if parts[0] != _ROOT or {"", ".", ".."} & set(parts):
        return f"is not a plain path inside `{_ROOT}`"
    if member.size and not member.isreg():
        return "has content, but is not a file"
    if member.mode & (stat.S_ISUID | stat.S_ISGID) and not member.isdir():
        return "would run with the rights of its owner or group"
    return None


def _add_member(member: TarInfo, types: dict[str, bytes]) -> str | None:
    """Record the type of the member and of the directories that `tar` makes for it, or return why it does not fit."""
    if member.name in types:
        is_same_directory = member.isdir() and types[member.name] == tarfile.DIRTYPE
        return None if is_same_directory else "takes the place of a directory or of another member"
    if member.islnk() and types.get(member.linkname) != tarfile.REGTYPE:
        return "is a hard link to something other than a file of the archive"
    types[member.name] = member.type
    parent = member.name.rpartition("/")[0]
    while parent not in types:
        types[parent] = tarfile.DIRTYPE
        parent = parent.rpartition("/")[0]
    if types[parent] != tarfile.DIRTYPE:
        return "would be written through a link or a file"
    return None


def _is_link_inside(link: TarInfo, types: Mapping[str, bytes]) -> bool:
    """Return whether a symbolic link stays inside the root, provided that all others do."""
    if not link.linkname or link.linkname.startswith("/"):
        return False
    path = link.name.rpartition("/")[0]
    for part in link.linkname.split("/"):
        if part == "..":
            # The parent of another link is not the one in its name: with `a -> .`, `a/..` is outside.
            if path == _ROOT or types.get(path) != tarfile.DIRTYPE:
                return False
            path = path.rpartition("/")[0]
        elif part not in ("", "."):
            path += f"/{part}"
    return True
