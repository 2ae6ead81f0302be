"""Open history files: plain, compressed by gzip or zstd, a pipe, standard input, or the one in a directory.

Also enforces the limits on the length of a line, on the size of a compressed file's content, and on how long to wait
for a pipe.
"""

import io
import os
import select
import stat
import sys
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from splitbrain.checkers.budget import Budget, BudgetExceededError, Meter
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits, too_long_message
from splitbrain.checkers.history.operation import HistoryError

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

STANDARD_INPUT = "-"
BYTE_ORDER_MARK = b"\xef\xbb\xbf"
GZIP, ZSTD = b"\x1f", b"\x28\xb5\x2f\xfd"  # no text begins with byte 1F
BLOCK = 1 << 18
UNPACKED_FREELY = 1 << 24  # bytes that any compressed file may unpack to, since small files compress well
ZSTD_PIECE, ZSTD_WINDOW = 256, 1 << 27  # bytes
NAMES = ("history.jsonl", "history.edn", "history.txt", "jepsen.log", "history.json")
PACKED = ("", ".gz", ".zst")
JEPSEN = "test.jepsen"
NO_ZSTD = "compressed by zstd: install the module zstandard, or decompress the file first"


class Lines(io.BufferedReader):
    """The content of a history file. Iteration yields its lines, none longer than the limit."""

    def __init__(self, raw: io.RawIOBase, source: str, limits: FileLimits, meter: Meter) -> None:
        super().__init__(raw, BLOCK)
        self._source, self._limits, self._meter, self._number = source, limits, meter, 0

    def __next__(self) -> bytes:
        line = self.readline(self._most + 1)
        if not line:
            raise StopIteration
        self._require(len(line))
        self._number += 1
        return line

    def _require_each(self, block: bytes) -> None:
        for number, line in enumerate(block.splitlines(keepends=True)):
            self._require(len(line), number)

    @property
    def _most(self) -> int:
        left = self._meter.bytes_left
        return self._limits.line_bytes if left is None else min(left, self._limits.line_bytes)

    def _require(self, size: int, lines: int = 0) -> None:
        """Raise if a line, `lines` after the last one read, has too many bytes."""
        where = f"{self._source}:{self._number + lines + 1}:"
        if size > self._limits.line_bytes:
            raise HistoryError(f"{where} {too_long_message(self._limits)}")
        if size > self._most:
            self._meter.spend(0, size)
            raise BudgetExceededError(f"{where} {self._meter.exhausted} while this line was read")

    def blocks(self) -> Iterator[bytes]:
        """Yield the rest in blocks of whole lines. The last line may be incomplete."""
        rest: list[bytes] = []
        held = 0
        while block := self.read1(BLOCK):
            cut = block.rfind(b"\n") + 1
            if not cut:
                rest.append(block)
                held += len(block)
            else:
                whole = b"".join([*rest, block[:cut]])
                if len(whole) > self._most:
                    self._require_each(whole)
                yield whole
                self._number += line_count(whole)
                rest, held = [block[cut:]], len(block) - cut
            self._require(held)
        if held:
            yield b"".join(rest)


def line_count(block: bytes) -> int:
    """Return the number of line breaks. `replace` finds them with memchr, several times as fast as `count`."""
    return len(block) - len(block.replace(b"\n", b""))


@contextmanager
def open_binary(
    path: Path | str, *, limits: FileLimits = DEFAULT_LIMITS, meter: Meter | None = None
) -> Iterator[Lines]:
    """Open the file for reading bytes, decompressed and without a byte order mark.

    Malformed content raises HistoryError when it is reached, and BudgetExceededError once the meter's time is over.
    """
    source, meter = str(path), meter or Meter(Budget())
    with _PipeReader(path, source, meter) as raw:
        packed = io.BufferedReader(raw, BLOCK)
        begin = packed.peek(1)[:1]
        content: io.RawIOBase
        if begin == GZIP:
            content = _Decompressor(packed, source, limits, _gzip())
        elif begin == ZSTD[:1] and packed.peek(len(ZSTD))[: len(ZSTD)] == ZSTD:
            content = _Decompressor(packed, source, limits, _zstd(source))
        else:
            content = _Remainder(packed)
        lines = Lines(content, source, limits, meter)
        if lines.peek(len(BYTE_ORDER_MARK))[: len(BYTE_ORDER_MARK)] == BYTE_ORDER_MARK:
            lines.read(len(BYTE_ORDER_MARK))
        yield lines


class _PipeReader(io.RawIOBase):
    """The bytes as they are in the file. Waits for a pipe only as long as there is time."""

    def __init__(self, path: Path | str, source: str, meter: Meter) -> None:
        given = source == STANDARD_INPUT
        self._file = io.FileIO(0 if given else str(path), closefd=not given)
        self._source, self._meter, self._taken = source, meter, 0
        # On Windows, `select` accepts only sockets.
        self._may_wait = sys.platform != "win32" and not stat.S_ISREG(os.fstat(self._file.fileno()).st_mode)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: "WriteableBuffer") -> int:
        left = self._meter.seconds_left
        ready = not self._may_wait or left is None or select.select([self._file], [], [], left)[0]
        if not (ready and self._meter.read_clock()):
            self._meter.read_clock()
            why = self._meter.exhausted or "the time budget is spent"
            raise BudgetExceededError(f"{why} while {self._source} was read, after {self._taken:,} bytes")
        count = self._file.readinto(buffer) or 0
        self._taken += count
        return count

    def close(self) -> None:
        if hasattr(self, "_file"):  # the finalizer also calls this after the file could not be opened
            self._file.close()
        super().close()


class _Remainder(io.RawIOBase):
    """What a buffered reader has not returned yet."""

    def __init__(self, reader: "io.BufferedReader[Any]") -> None:
        self._reader = reader

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: "WriteableBuffer") -> int:
        return self._reader.readinto1(buffer)


class _Compression(NamedTuple):
    """A compression: its name, how many bytes are decompressed at once, how to begin a member, and its error."""

    name: str
    piece: int
    member: Callable[[], Any]
    unpacked: Callable[[Any, bytes], bytes]
    error: type[Exception]


def _gzip() -> _Compression:
    """Return how zlib decompresses: at most one block at once, whatever its ratio."""
    member = partial(zlib.decompressobj, wbits=31)
    return _Compression("gzip", BLOCK, member, lambda made, data: made.decompress(data, BLOCK), zlib.error)


def _zstd(source: str) -> _Compression:
    """Return how zstandard decompresses. It has no limit on the output, so that it gets little input at once."""
    try:
        zstandard = import_module("zstandard")
    except ImportError:
        raise HistoryError(f"{source}: {NO_ZSTD}") from None
    member = zstandard.ZstdDecompressor(max_window_size=ZSTD_WINDOW).decompressobj
    return _Compression("zstd", ZSTD_PIECE, member, lambda made, data: made.decompress(data), zstandard.ZstdError)


class _Decompressor(io.RawIOBase):
    """The content of a compressed file, member by member. Refuses disproportionate content before it is produced."""

    def __init__(self, file: "io.BufferedReader[Any]", source: str, limits: FileLimits, packed: _Compression) -> None:
        self._file, self._source, self._limits, self._packed = file, source, limits, packed
        self._member: Any = None
        self._left = b""  # compressed bytes that are still to be decompressed
        self._ready = b""
        self._taken = self._given = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: "WriteableBuffer") -> int:
        target = memoryview(buffer).cast("B")
        while not self._ready:
            if not self._unpack():
                return 0
        count = min(len(target), len(self._ready))
        target[:count], self._ready = self._ready[:count], self._ready[count:]
        return count

    def _unpack(self) -> bool:
        """Decompress a little more. Return false at the end."""
        if self._member is None and self._given:
            self._left = self._left.lstrip(b"\0")  # padding between members
        if not self._left:
            self._left = self._file.read1(BLOCK)
            if not self._left and self._member is not None:
                raise self._broken("it is cut off")
            return bool(self._left)
        if self._member is None:
            self._member = self._packed.member()
        piece, rest = self._left[: self._packed.piece], self._left[self._packed.piece :]
        try:
            self._ready = self._packed.unpacked(self._member, piece)
        except self._packed.error as error:
            raise self._broken(str(error)) from None
        unread = self._member.unused_data or self._member.unconsumed_tail
        self._left = unread + rest
        self._taken += len(piece) - len(unread)
        self._given += len(self._ready)
        if self._member.eof:
            self._member = None
        if self._given > UNPACKED_FREELY and self._given > self._limits.ratio * self._taken:
            times = f"it unpacks to more than {self._limits.ratio:,} times its size"
            raise HistoryError(f"{self._source}: {times}; decompress it first, or raise the limit (--max-ratio)")
        return True

    def _broken(self, why: str) -> HistoryError:
        name = self._packed.name
        return HistoryError(f"{self._source}: broken {name}: {why}; {name} -t should say the same; copy the file again")


def history_in(path: Path | str) -> Path | str:
    """Return the history file of a directory: the first of `NAMES` that is not empty. Return any other path as it is.

    Raises HistoryError for a directory without one.
    """
    if not isinstance(path, Path):
        return path if path == "-" else history_in(Path(path))
    if not path.is_dir():
        return path
    found = [one for name in NAMES for packed in PACKED if (one := path / f"{name}{packed}").is_file()]
    if found:
        return next((one for one in found if one.stat().st_size), found[0])
    if (path / JEPSEN).is_file():
        raise HistoryError(f"{path}: only {JEPSEN}, which is not supported; expected history.edn or history.txt")
    raise HistoryError(f"{path}: no history in this directory; expected one of {', '.join(NAMES)}")
