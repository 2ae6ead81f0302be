"""Events as JSON that is not one object per line: an array of events, or objects over several lines.

Such events are read leniently: names may have a keyword's colon, and errors and keys may be of any type.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.history.limits import DEFAULT, FileLimits, too_deep
from splitbrain.checkers.history.operation import MISSING, NEMESIS, Event, HistoryError

TOKEN = rb'(?s)"[^"\\]*+(?:\\.[^"\\]*+)*+"|[\[\]{}]|[^\s,"\[\]{}]+|"'
TEXT_ENDS = rb'(?s)[^"\\]*+(?:\\.[^"\\]*+)*+"'
EXPECTED = "expected an array of JSON objects, each an event"


def events(lines: Iterable[bytes], source: str, limits: FileLimits = DEFAULT) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError."""
    decode = msgspec.json.Decoder(dict[str, Any]).decode
    for line, text in _objects(lines, source, limits):
        where = f"{source}:{line}"
        try:
            found = decode(text)
        except RecursionError:
            raise HistoryError(f"{where}: {too_deep(limits)}") from None
        except (msgspec.DecodeError, UnicodeDecodeError, ValueError) as error:
            raise HistoryError(f"{where}: not an event: {error}; {EXPECTED}") from None
        yield line, event(found, where)


def event(found: dict[str, Any], where: str) -> Event:
    """Return the event that an object describes, ignoring unknown fields. Raises HistoryError."""
    process = _plain(found.get("process"))
    if process == NEMESIS:
        return Event(type="info", process=NEMESIS, f=NEMESIS, **_place(found))
    for name in ("type", "process", "f"):
        if found.get(name) is None:
            raise HistoryError(f"{where}: not an event: it has no {name}; every event needs type, process and f")
    error = found.get("error")
    fields = {name: found[name] for name in ("version", "actual", "replied") if name in found}
    return Event(
        **_place(found),
        type=_plain(found["type"]),
        process=process,
        f=_plain(found["f"]),
        key=found.get("key"),
        value=found.get("value"),
        error=UNSET if error is None else error if isinstance(error, str) else str(error),
        **fields,
    )


def leniently(found: object, kind: type[Event]) -> Event | None:
    """Return the event that an object describes, with any kind of key and error, or None if it is no event."""
    if not isinstance(found, dict):
        return None
    key, error = found.get("key"), found.get("error")
    fields = {name: _plain(value) if name in ("type", "process", "f") else value for name, value in found.items()}
    fields |= {"key": None, "error": error if isinstance(error, str) else str(error)}
    if error is None:
        del fields["error"]
    try:
        return replace(msgspec.convert(fields, kind), key=key)
    except msgspec.ValidationError:
        return None


def _place(found: dict[str, Any]) -> dict[str, Any]:
    return {"index": found.get("index", MISSING), "time": found.get("time", MISSING)}


def _plain(value: Any) -> Any:  # noqa: ANN401 - the history says what it may be
    """Return a keyword without its colon, and anything else as it is."""
    return value.removeprefix(":") if isinstance(value, str) else value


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
                    raise HistoryError(f"{self._source}:{self._first}: {too_deep(self._limits)}")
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
