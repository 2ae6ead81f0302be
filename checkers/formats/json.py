"""Read JSON that is not one object per line: an array of events, or objects that span several lines."""

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from splitbrain.checkers.formats.mapping.fields import FieldMapper
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits, too_deep_message
from splitbrain.checkers.history.operation import Event, HistoryError

# A string such as `"a"`, a bracket, a word such as `null`, or the quote of a string that does not end in this text.
TOKEN = rb'(?s)"[^"\\]*+(?:\\.[^"\\]*+)*+"|[\[\]{}]|[^\s,"\[\]{}]+|"'
# The rest of such a string, for example `a \" b"`.
STRING_END = rb'(?s)[^"\\]*+(?:\\.[^"\\]*+)*+"'
EXPECTED_FORMAT = "expected an array of JSON objects, each an event"
_decode = msgspec.json.Decoder(dict[str, Any]).decode


def parse_events(
    lines: Iterable[bytes], fields: FieldMapper, limits: FileLimits = DEFAULT_LIMITS
) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError."""
    for line, text in _split_objects(lines, fields.source, limits):
        try:
            record = decode_object(text)
        except RecursionError:
            raise HistoryError(f"{fields.source}:{line}: {too_deep_message(limits)}") from None
        except (msgspec.DecodeError, ValueError) as error:
            raise HistoryError(f"{fields.source}:{line}: not an event: {error}; {EXPECTED_FORMAT}") from None
        for event in fields.to_events(record, line):
            yield line, event


def decode_object(text: bytes) -> dict[str, Any]:
    """Decode a JSON object, accepting NaN and Infinity as Python writes them. Decoding errors propagate."""
    record: dict[str, Any]
    try:
        record = _decode(text)
    except msgspec.DecodeError:
        if not text.lstrip().startswith(b"{") or not re.search(b"NaN|Infinity", text):
            raise
        record = json.loads(text)
    return record


def _split_objects(lines: Iterable[bytes], source: str, limits: FileLimits) -> Iterator[tuple[int, bytes]]:
    """Yield (line, text) of each object, also from within an array. Raises HistoryError."""
    splitter = _Splitter(source, limits)
    number = 1
    for number, line in enumerate(lines, 1):
        yield from splitter.feed(line, number)
    splitter.end(number)


class _Splitter:
    """A scanner that finds where objects begin and end, without parsing their contents."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        self._source = source
        self._limits = limits
        self._depth = 0  # within an object
        self._has_array = self._is_array_closed = self._is_in_string = False
        self._object_line = 0
        self._pieces = list[bytes]()
        self._buffered_bytes = 0

    def feed(self, line: bytes, number: int) -> Iterator[tuple[int, bytes]]:
        """Yield the objects that end in this line."""
        start = 0
        offset = 0
        if self._is_in_string:
            end = re.match(STRING_END, line)
            offset = len(line) if end is None else end.end()
            self._is_in_string = end is None
        for match in re.compile(TOKEN).finditer(line, offset):
            token = match[0]
            if not self._depth:
                if self._handle_top_level_token(token, number):
                    self._depth = 1
                    self._object_line = number
                    start = match.start()
            elif token == b'"':
                self._is_in_string = True
                break
            elif token in (b"{", b"["):
                self._depth += 1
                if self._depth > self._limits.nesting + 1:
                    raise HistoryError(f"{self._source}:{self._object_line}: {too_deep_message(self._limits)}")
            elif token in (b"}", b"]"):
                self._depth -= 1
                if not self._depth:
                    yield self._object_line, b"".join([*self._pieces, line[start : match.end()]])
                    self._pieces = []
                    self._buffered_bytes = 0
        if self._depth:
            self._buffer(line[start:])

    def _handle_top_level_token(self, token: bytes, number: int) -> bool:
        """Process a token between objects, and return whether it opens one. Raises HistoryError if it is misplaced."""
        if token == b"{" and not self._is_array_closed:
            return True
        if token == b"[" and not self._has_array and not self._object_line:
            self._has_array = True
        elif token == b"]" and self._has_array and not self._is_array_closed:
            self._is_array_closed = True
        else:
            excerpt = token[:40].decode(errors="replace")
            raise HistoryError(f"{self._source}:{number}: {excerpt!r} between events; {EXPECTED_FORMAT}")
        return False

    def _buffer(self, piece: bytes) -> None:
        """Append a piece to the object being read. Raises HistoryError if the object exceeds the line limit."""
        self._pieces.append(piece)
        self._buffered_bytes += len(piece)
        if self._buffered_bytes > self._limits.line_bytes:
            limit = f"{self._limits.line_bytes:,} bytes"
            raise HistoryError(f"{self._source}:{self._object_line}: an object that is longer than {limit}")

    def end(self, number: int) -> None:
        """Signal the end of the file. Raises HistoryError if an object or the array is still open."""
        if self._depth or (self._has_array and not self._is_array_closed):
            unclosed = f"the object of line {self._object_line}" if self._depth else "the array"
            raise HistoryError(f"{self._source}:{number}: the file ends inside {unclosed}; it may be cut off")
