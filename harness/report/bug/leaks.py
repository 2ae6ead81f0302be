"""Search a finished report for values. Its archives are untrusted, so they are only streamed, and within limits."""

from __future__ import annotations

import gzip
import os
import tarfile
import time
import zlib
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from io import BufferedIOBase
from pathlib import Path

from splitbrain.harness.safety.matching import Matcher, Value
from splitbrain.harness.safety.spellings import MAX_FORM_LENGTH

_CHUNK_BYTES = 1 << 20
_MAX_FILE_BYTES = 4 << 30
_MAX_MEMBERS = 100_000
_FILE_TIMEOUT_S = 60.0
_COMPRESSED = (b"\x1f\x8b\x08", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ\0", b"BZh9", b"PK\3\4", b"\x04\x22\x4d\x18")
"""How files of gzip, zstd, xz, bzip2, zip and lz4 begin."""
_READ_ERRORS = (OSError, EOFError, ValueError, RecursionError, zlib.error, tarfile.TarError)


class _BoundedGzip(gzip.GzipFile):
    """A gzip file that limits the size of each read.

    `tarfile` reads an extended header at once, whatever size that claims to have.
    """

    def read(self, size: int | None = -1) -> bytes:
        if size is None or not 0 <= size <= _CHUNK_BYTES:
            raise tarfile.ReadError("a header is too large")
        return super().read(size)


class LeakSearch:
    """A search for values in a report.

    A place is a path in the report, or a path in an archive: `n1/crash-1.tar.gz (data/config)`.
    """

    def __init__(self, values: Sequence[Value]) -> None:
        self._matcher = Matcher(values)
        longest = max((len(value.text) for value in values), default=1)
        self._overlap_bytes = min(longest * MAX_FORM_LENGTH, _CHUNK_BYTES)
        self.found: dict[str, set[Value]] = defaultdict(set)
        """The values at each place."""
        self.unsearched: set[str] = set()
        """The places that are damaged, too large, or compressed a second time."""

    def search_directory(self, directory: Path) -> None:
        for path in sorted(directory.rglob("*")):
            place = str(path.relative_to(directory))
            self._search_name(place, place)
            try:
                if path.is_symlink():
                    self._search_name(place, os.readlink(path))
                elif path.is_file() and path.name.endswith(".tar.gz"):
                    self._search_archive(place, path)
                elif path.is_file():
                    self._search_file(place, path)
            except _READ_ERRORS:
                self.unsearched.add(place)

    def _search_name(self, place: str, name: str) -> None:
        for match in self._matcher.find_all(name):
            self.found[place].add(match.value)

    def _search_file(self, place: str, path: Path) -> None:
        with path.open("rb") as file:
            for _, value in self._scan(file):
                self.found[place].add(value)

    def _search_archive(self, place: str, path: Path) -> None:
        """Search the raw stream, which also has the names, link targets and extended attributes, but no holes."""
        offsets = [0]
        places = [place]
        try:
            for offset, name, is_compressed in _list_members(path):
                offsets.append(offset)
                places.append(f"{place} ({name})")
                if is_compressed:
                    self.unsearched.add(places[-1])
        except _READ_ERRORS:
            self.unsearched.add(place)
            places[-1] = place  # it is not known where the last member ends

        with gzip.open(path) as stream:
            for offset, value in self._scan(stream):
                self.found[places[bisect_right(offsets, offset) - 1]].add(value)

    def _scan(self, stream: BufferedIOBase) -> Iterator[tuple[int, Value]]:
        """Yield the offset and the value of each match, some of them twice. Raises OSError at a limit."""
        deadline = time.monotonic() + _FILE_TIMEOUT_S
        window = b""
        while chunk := stream.read(_CHUNK_BYTES):
            window = window[-self._overlap_bytes :] + chunk
            text = os.fsdecode(window)
            offset = stream.tell() - len(window)
            position = 0
            for match in self._matcher.find_all(text):
                offset += len(os.fsencode(text[position : match.start]))
                position = match.start
                yield offset, match.value
            if stream.tell() > _MAX_FILE_BYTES or time.monotonic() > deadline:
                raise OSError("too large to search")


def _list_members(path: Path) -> Iterator[tuple[int, str, bool]]:
    """Yield the offset of each member's headers, its name, and whether its content is compressed."""
    with _BoundedGzip(path) as stream, tarfile.open(fileobj=stream, mode="r:") as archive:
        header_bytes = 0
        for count, member in enumerate(archive):
            # `tarfile` keeps all headers in memory.
            header_bytes += member.offset_data - member.offset
            has_too_many = count > _MAX_MEMBERS or header_bytes > _MAX_MEMBERS * 4 * tarfile.BLOCKSIZE
            if has_too_many or not member.offset < archive.offset <= _MAX_FILE_BYTES:
                raise tarfile.ReadError("too large to search")
            is_compressed = member.size > 0 and stream.peek(1).startswith(_COMPRESSED)
            yield member.offset, member.name, is_compressed
