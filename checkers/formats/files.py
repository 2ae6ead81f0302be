"""Open history files: plain, compressed by gzip or zstd, a pipe, standard input, or the history in a directory.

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
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits, too_long_message
from splitbrain.checkers.history.operation import HistoryError

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

STANDARD_INPUT = "-"
BYTE_ORDER_MARK = b"\xef\xbb\xbf"
GZIP_MAGIC = b"\x1f"  # no text begins with this byte
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"
BLOCK_BYTES = 1 << 18
MAX_COPIED_BYTES = 1 << 26
RATIO_EXEMPT_BYTES = 1 << 24  # the ratio limit applies only above this size: small files compress well
ZSTD_CHUNK = 256  # bytes
ZSTD_WINDOW = 1 << 27  # bytes
HISTORY_FILE_NAMES = ("history.jsonl", "history.edn", "history.txt", "jepsen.log", "history.json")
COMPRESSION_SUFFIXES = ("", ".gz", ".zst")
JEPSEN_TEST_FILE = "test.jepsen"
ZSTD_NOT_INSTALLED = "compressed by zstd: install the module zstandard, or decompress the file first"


class LineReader(io.BufferedReader):
    """The content of a history file. Iteration yields its lines, none longer than the limit."""

    def __init__(self, raw: io.RawIOBase, source: str, limits: FileLimits, meter: Meter) -> None:
        super().__init__(raw, BLOCK_BYTES)
        self._source = source
        self._limits = limits
        self._meter = meter
        self._lines_read = 0

    def __next__(self) -> bytes:
        line = self.readline(self._max_line_bytes + 1)
        if not line:
            raise StopIteration
        self._check_line_length(len(line))
        self._lines_read += 1
        return line

    def _check_line_lengths(self, block: bytes) -> None:
        """Raise if any line of the block exceeds the line limit or the memory budget."""
        for number, line in enumerate(io.BytesIO(block)):
            self._check_line_length(len(line), number)

    @property
    def _max_line_bytes(self) -> int:
        """The maximum size of a line: the line limit, or the remaining memory budget if that is smaller."""
        bytes_left = self._meter.bytes_left
        return self._limits.line_bytes if bytes_left is None else min(bytes_left, self._limits.line_bytes)

    def _check_line_length(self, size: int, offset: int = 0) -> None:
        """Raise if `size` exceeds the line limit or the memory budget. `offset` is 0 for the next line of the file."""
        where = f"{self._source}:{self._lines_read + offset + 1}:"
        if size > self._limits.line_bytes:
            raise HistoryError(f"{where} {too_long_message(self._limits)}")
        if size > self._max_line_bytes:
            self._meter.spend(0, size)
            raise BudgetExceededError(f"{where} {self._meter.exhausted} while this line was read")

    def read_blocks(self) -> Iterator[bytes]:
        """Yield the rest in blocks of whole lines. The last line may be incomplete."""
        rest: list[bytes] = []
        rest_bytes = 0
        while block := self.read1(BLOCK_BYTES):
            cut = block.rfind(b"\n") + 1
            if not cut:
                rest.append(block)
                rest_bytes += len(block)
            else:
                complete_lines = b"".join([*rest, block[:cut]])
                if len(complete_lines) > self._max_line_bytes:
                    self._check_line_lengths(complete_lines)
                yield complete_lines
                self._lines_read += count_lines(complete_lines)
                rest = [block[cut:]]
                rest_bytes = len(block) - cut
            self._check_line_length(rest_bytes)
        if rest_bytes:
            yield b"".join(rest)


def count_lines(block: bytes) -> int:
    """Return the number of line breaks. `replace` finds them with memchr, several times as fast as `count`."""
    return len(block) - len(block.replace(b"\n", b""))


class PipeCopy:
    """The bytes that were read from a pipe, so that it can be read again, unless they exceed `MAX_COPIED_BYTES`."""

    def __init__(self) -> None:
        self.data = bytearray()
        self.size = 0

    def add(self, data: memoryview) -> None:
        """Append bytes, or discard all of them if there are too many."""
        self.size += len(data)
        if self.size > MAX_COPIED_BYTES:
            self.data.clear()
        else:
            self.data += data

    def reopen(self, source: str) -> io.BytesIO:
        """Return the bytes as a file. Raises PipeTooLongError if they were discarded."""
        if self.size > MAX_COPIED_BYTES:
            raise PipeTooLongError(
                f"{source}: the verdict needs a second reading, but a pipe of more than {MAX_COPIED_BYTES >> 20} MiB "
                "is not kept; save it to a file, or say what all fields mean with --field, --ignore and --numbers"
            )
        return io.BytesIO(self.data)


class PipeTooLongError(HistoryError):
    """A pipe cannot be read again."""


@contextmanager
def open_binary(
    path: Path | str, *, limits: FileLimits = DEFAULT_LIMITS, meter: Meter | None = None, copy: PipeCopy | None = None
) -> Iterator[LineReader]:
    """Open the file for reading bytes, decompressed, without a byte order mark, and with LF for line ends of only CR.

    A pipe is written to `copy` the first time, and read from there afterwards.
    Malformed content raises HistoryError when it is reached, and BudgetExceededError once the meter's time is over.
    """
    source = str(path)
    meter = meter or Meter(Budget())
    with _PipeReader(path, source, meter, copy) as raw:
        buffered = io.BufferedReader(raw, BLOCK_BYTES)
        first_byte = buffered.peek(1)[:1]
        content: io.RawIOBase
        if first_byte == GZIP_MAGIC:
            content = _Decompressor(buffered, source, limits, _create_gzip_codec())
        elif first_byte == ZSTD_MAGIC[:1] and buffered.peek(len(ZSTD_MAGIC))[: len(ZSTD_MAGIC)] == ZSTD_MAGIC:
            content = _Decompressor(buffered, source, limits, _create_zstd_codec(source))
        else:
            content = _Uncompressed(buffered)
        lines = LineReader(content, source, limits, meter)
        if lines.peek(len(BYTE_ORDER_MARK))[: len(BYTE_ORDER_MARK)] == BYTE_ORDER_MARK:
            lines.read(len(BYTE_ORDER_MARK))
        start = lines.peek()
        if b"\n" not in start and b"\r" in start[:-1]:
            lines = LineReader(_CarriageReturnsAsNewlines(lines), source, limits, meter)
        yield lines


class _PipeReader(io.RawIOBase):
    """A stream of the raw bytes of a file or pipe. It waits for a pipe only until the time budget runs out."""

    def __init__(self, path: Path | str, source: str, meter: Meter, copy: PipeCopy | None) -> None:
        is_stdin = source == STANDARD_INPUT
        self._file: io.BytesIO | io.FileIO = (
            copy.reopen(source) if copy and copy.size else io.FileIO(0 if is_stdin else str(path), closefd=not is_stdin)
        )
        is_pipe = isinstance(self._file, io.FileIO) and not stat.S_ISREG(os.fstat(self._file.fileno()).st_mode)
        # Standard input may be a regular file, but it cannot be opened again either.
        self._copy = copy if is_pipe or (is_stdin and isinstance(self._file, io.FileIO)) else None
        self._source = source
        self._meter = meter
        self._bytes_read = 0
        self._may_wait = is_pipe and sys.platform != "win32"  # on Windows, `select` accepts only sockets

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: "WriteableBuffer") -> int:
        """Read into the buffer and return the byte count. Raises BudgetExceededError if time runs out while waiting."""
        seconds_left = self._meter.seconds_left
        ready = not self._may_wait or seconds_left is None or select.select([self._file], [], [], seconds_left)[0]
        if not (ready and self._meter.read_clock()):
            self._meter.read_clock()
            reason = self._meter.exhausted or "the time budget is spent"
            raise BudgetExceededError(f"{reason} while {self._source} was read, after {self._bytes_read:,} bytes")
        count = self._file.readinto(buffer) or 0
        self._bytes_read += count
        if self._copy is not None:
            self._copy.add(memoryview(buffer)[:count])
        return count

    def close(self) -> None:
        if hasattr(self, "_file"):  # the finalizer also calls this after the file could not be opened
            self._file.close()
        super().close()


class _Uncompressed(io.RawIOBase):
    """A raw stream of the unread bytes of a buffered reader."""

    def __init__(self, reader: "io.BufferedReader[Any]") -> None:
        self._reader = reader

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: "WriteableBuffer") -> int:
        return self._reader.readinto1(buffer)


class _CarriageReturnsAsNewlines(_Uncompressed):
    """A stream that translates the line ends that some spreadsheets on macOS still write."""

    def readinto(self, buffer: "WriteableBuffer") -> int:
        view = memoryview(buffer)[: super().readinto(buffer)]
        view[:] = bytes(view).replace(b"\r", b"\n")
        return len(view)


class _Codec(NamedTuple):
    """A compression format. Each member of a file gets a new decompressor, which is fed `chunk_bytes` at a time."""

    name: str
    chunk_bytes: int
    create_decompressor: Callable[[], Any]
    decompress: Callable[[Any, bytes], bytes]
    error: type[Exception]


def _create_gzip_codec() -> _Codec:
    """Return the gzip codec. It produces at most one block per call, whatever the compression ratio."""
    member = partial(zlib.decompressobj, wbits=31)
    return _Codec(
        "gzip", BLOCK_BYTES, member, lambda decompressor, data: decompressor.decompress(data, BLOCK_BYTES), zlib.error
    )


def _create_zstd_codec(source: str) -> _Codec:
    """Return the zstd codec. zstandard cannot limit its output, so it is fed small chunks. Raises HistoryError."""
    try:
        zstandard = import_module("zstandard")
    except ImportError:
        raise HistoryError(f"{source}: {ZSTD_NOT_INSTALLED}") from None
    member = zstandard.ZstdDecompressor(max_window_size=ZSTD_WINDOW).decompressobj
    return _Codec(
        "zstd", ZSTD_CHUNK, member, lambda decompressor, data: decompressor.decompress(data), zstandard.ZstdError
    )


class _Decompressor(io.RawIOBase):
    """A stream that decompresses a file member by member.

    It raises HistoryError as soon as the compression ratio exceeds its limit.
    """

    def __init__(self, file: "io.BufferedReader[Any]", source: str, limits: FileLimits, codec: _Codec) -> None:
        self._file = file
        self._source = source
        self._limits = limits
        self._codec = codec
        self._member: Any = None
        self._input = b""  # compressed bytes that are still to be decompressed
        self._output = b""
        self._taken = self._bytes_produced = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: "WriteableBuffer") -> int:
        """Copy decompressed bytes into the buffer and return their number; 0 at the end of the file."""
        target = memoryview(buffer).cast("B")
        while not self._output:
            if not self._decompress_chunk():
                return 0
        count = min(len(target), len(self._output))
        target[:count] = self._output[:count]
        self._output = self._output[count:]
        return count

    def _decompress_chunk(self) -> bool:
        """Read or decompress the next chunk. Return False at the end of the file.

        The result replaces `_output`. Raises HistoryError if the data is corrupt, cut off, or exceeds the ratio limit.
        """
        if self._member is None and self._bytes_produced:
            self._input = self._input.lstrip(b"\0")  # padding between members
        if not self._input:
            self._input = self._file.read1(BLOCK_BYTES)
            if not self._input and self._member is not None:
                raise self._corruption_error("it is cut off")
            return bool(self._input)
        if self._member is None:
            self._member = self._codec.create_decompressor()
        chunk = self._input[: self._codec.chunk_bytes]
        rest = self._input[self._codec.chunk_bytes :]
        try:
            self._output = self._codec.decompress(self._member, chunk)
        except self._codec.error as error:
            raise self._corruption_error(str(error)) from None
        unread = self._member.unused_data or self._member.unconsumed_tail
        self._input = unread + rest
        self._taken += len(chunk) - len(unread)
        self._bytes_produced += len(self._output)
        if self._member.eof:
            self._member = None
        if self._bytes_produced > RATIO_EXEMPT_BYTES and self._bytes_produced > self._limits.ratio * self._taken:
            problem = f"it unpacks to more than {self._limits.ratio:,} times its size"
            raise HistoryError(f"{self._source}: {problem}; decompress it first, or raise the limit (--max-ratio)")
        return True

    def _corruption_error(self, reason: str) -> HistoryError:
        """Return (not raise) the error for a corrupt compressed file, with advice on verifying it."""
        name = self._codec.name
        return HistoryError(f"{self._source}: broken {name}: {reason}; verify with {name} -t, and copy the file again")


def find_history_txt(path: Path | str) -> Path | None:
    """Return the history.txt of the store that this history.edn belongs to, or None."""
    if Path(path).name not in (f"history.edn{suffix}" for suffix in COMPRESSION_SUFFIXES):
        return None
    return next(filter(Path.is_file, (Path(path).with_name(f"history.txt{s}") for s in COMPRESSION_SUFFIXES)), None)


def resolve_history_path(path: Path | str) -> Path | str:
    """Return the history file in a directory, or any other path unchanged.

    The first non-empty file of `HISTORY_FILE_NAMES` is preferred. Raises HistoryError if the directory has none of
    them.
    """
    if not isinstance(path, Path):
        return path if path == "-" else resolve_history_path(Path(path))
    if not path.is_dir():
        return path
    candidates = (path / f"{name}{suffix}" for name in HISTORY_FILE_NAMES for suffix in COMPRESSION_SUFFIXES)
    if files := [file for file in candidates if file.is_file()]:
        return next((file for file in files if file.stat().st_size), files[0])
    if (path / JEPSEN_TEST_FILE).is_file():
        raise HistoryError(
            f"{path}: only {JEPSEN_TEST_FILE}, which is not supported; expected history.edn or history.txt"
        )
    raise HistoryError(f"{path}: no history in this directory; expected one of {', '.join(HISTORY_FILE_NAMES)}")
