"""Events as JSON that is not one object per line: an array of events, or objects over several lines."""

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from splitbrain.checkers.formats.fields import Fields
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits, too_deep_message
from splitbrain.checkers.history.operation import Event, HistoryError

TOKEN = rb'(?s)"[^"\\]*+(?:\\.[^"\\]*+)*+"|[\[\]{}]|[^\s,"\[\]{}]+|"'
TEXT_ENDS = rb'(?s)[^"\\]*+(?:\\.[^"\\]*+)*+"'
EXPECTED = "expected an array of JSON objects, each an event"
_decode = msgspec.json.Decoder(dict[str, Any]).decode


def events(lines: Iterable[bytes], fields: Fields, limits: FileLimits = DEFAULT_LIMITS) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError."""
    for line, text in _objects(lines, fields.source, limits):
        try:
            found = record(text)
        except RecursionError:
            raise HistoryError(f"{fields.source}:{line}: {too_deep_message(limits)}") from None
        except (msgspec.DecodeError, ValueError) as error:
            raise HistoryError(f"{fields.source}:{line}: not an event: {error}; {EXPECTED}") from None
        for event in fields.events(found, line):
            yield line, event


def record(text: bytes) -> dict[str, Any]:
    """Return a JSON object, which may have NaN and Infinity as Python writes them. Raises what the decoders do."""
    found: dict[str, Any]
    try:
        found = _decode(text)
    except msgspec.DecodeError:
        if not text.lstrip().startswith(b"{") or not re.search(b"NaN|Infinity", text):
            raise
        found = json.loads(text)
    return found


def _objects(lines: Iterable[bytes], source: str, limits: FileLimits) -> Iterator[tuple[int, bytes]]:
    """Yield (line, text) of each object, also from within an array. Raises HistoryError."""
    splitter = _Splitter(source, limits)
    number = 1
    for number, line in enumerate(lines, 1):
        yield from splitter.feed(line, number)
    splitter.end(number)


class _Splitter:
    """Finds where objects begin and end, without parsing their contents."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        self._source, self._limits = source, limits
        self._depth = 0  # within an object
        self._around = self._over = self._in_text = False
        self._first, self._pieces, self._held = 0, list[bytes](), 0

    def feed(self, line: bytes, number: int) -> Iterator[tuple[int, bytes]]:
        """Yield the objects that end in this line."""
        start, at = 0, 0
        if self._in_text:
            end = re.match(TEXT_ENDS, line)
            at = len(line) if end is None else end.end()
            self._in_text = end is None
        for match in re.compile(TOKEN).finditer(line, at):
            token = match[0]
            if not self._depth:
                if self._outside(token, number):
                    self._depth, self._first, start = 1, number, match.start()
            elif token == b'"':
                self._in_text = True
                break
            elif token in (b"{", b"["):
                self._depth += 1
                if self._depth > self._limits.nesting + 1:
                    raise HistoryError(f"{self._source}:{self._first}: {too_deep_message(self._limits)}")
            elif token in (b"}", b"]"):
                self._depth -= 1
                if not self._depth:
                    yield self._first, b"".join([*self._pieces, line[start : match.end()]])
                    self._pieces, self._held = [], 0
        if self._depth:
            self._keep(line[start:])

    def _outside(self, token: bytes, number: int) -> bool:
        """Return whether an object begins. Raises HistoryError for anything misplaced between objects."""
        if token == b"{" and not self._over:
            return True
        if token == b"[" and not self._around and not self._first:
            self._around = True
        elif token == b"]" and self._around and not self._over:
            self._over = True
        else:
            shown = token[:40].decode(errors="replace")
            raise HistoryError(f"{self._source}:{number}: {shown!r} between events; {EXPECTED}")
        return False

    def _keep(self, piece: bytes) -> None:
        self._pieces.append(piece)
        self._held += len(piece)
        if self._held > self._limits.line_bytes:
            most = f"{self._limits.line_bytes:,} bytes"
            raise HistoryError(f"{self._source}:{self._first}: an object that is longer than {most}")

    def end(self, number: int) -> None:
        """Raise HistoryError if something is still open."""
        if self._depth or (self._around and not self._over):
            what = f"the object of line {self._first}" if self._depth else "the array"
            raise HistoryError(f"{self._source}:{number}: the file ends inside {what}; it may be cut off")
