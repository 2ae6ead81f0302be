"""Our own format, history.jsonl: one event per line, plain or gzipped."""

import gzip
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from splitbrain.checkers.formats.fields import MOST_IGNORED, OURS, Fields
from splitbrain.checkers.formats.files import line_count, open_binary
from splitbrain.checkers.formats.json_events import record
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.events import Recording
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits, raise_recursion_limit, too_deep_message
from splitbrain.checkers.history.operation import MISSING, Event, HistoryError

TruncatedTail = Literal["error", "drop"]
Batch = tuple[Sequence[int], Sequence[Event]]


class Line(Event, frozen=True, kw_only=True, gc=False):
    """An event as a line may have it: with null for what is unknown, and with fractional times."""

    index: int | None = MISSING  # type: ignore[assignment]
    time: int | float | None = MISSING  # type: ignore[assignment]
    version: int | UnsetType | None = UNSET  # type: ignore[assignment]
    error: str | UnsetType | None = UNSET  # type: ignore[assignment]
    replied: Any = UNSET  # only true counts: other programs may use the name for something else


def read(path: Path | str, *, truncated_tail: TruncatedTail = "error") -> History:
    """Return the history in that file. Raises HistoryError, which names file and line, or OSError.

    A last line that is no whole object was cut off in mid-write. That is an error unless `truncated_tail` is "drop",
    which ignores the line. This is sound: what was lost is a completion, whose operation becomes unknown, or an
    invocation whose effects nothing recorded could have seen.
    """
    with open_binary(path) as lines:
        recording = Recording(str(path))
        for numbers, found in _of_ours(lines.blocks(), str(path), truncated_tail):
            recording.add(numbers, found)
        return History.of_recording(recording)


def write(path: Path | str, events: Iterable[Event]) -> None:
    """Write the events, one per line, gzipped if the name ends in .gz."""
    opener = gzip.open if str(path).endswith(".gz") else open
    encode = msgspec.json.Encoder().encode
    with opener(path, "wb") as out:
        for event in events:
            out.write(encode(event) + b"\n")


def events(lines: Iterable[bytes], source: str, truncated_tail: TruncatedTail) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError for a malformed line."""
    for numbers, found in _of_ours(lines, source, truncated_tail):
        yield from zip(numbers, found, strict=True)


def _of_ours(blocks: Iterable[bytes], source: str, truncated_tail: TruncatedTail) -> Iterator[Batch]:
    return _batches(blocks, _Decoder(source, DEFAULT_LIMITS), truncated_tail)


def batches(
    blocks: Iterable[bytes], fields: Fields, truncated_tail: TruncatedTail, limits: FileLimits
) -> Iterator[Batch]:
    """Yield the line numbers and events of each block of whole lines, whoever wrote them. Raises HistoryError."""
    return _batches(blocks, _AnyDecoder(fields, limits), truncated_tail)


def _batches(blocks: Iterable[bytes], decoder: "_Decoder", truncated_tail: TruncatedTail) -> Iterator[Batch]:
    number, source = 1, decoder.source
    for block in filter(None, blocks):
        if not block.endswith(b"\n") and _is_whole(block[block.rfind(b"\n") + 1 :]):
            block += b"\n"  # many programs write none after the last line
        if not block.endswith(b"\n"):
            block, tail = block[: block.rfind(b"\n") + 1], number + block.count(b"\n")
            if truncated_tail == "error":
                decoder.one_by_one(block, number)
                raise HistoryError(
                    f"{source}:{tail}: the last line is cut off; --truncated-tail drop checks what comes before it"
                )
        count = line_count(block)
        found = decoder.at_once(block)
        yield (range(number, number + count), found) if len(found) == count else decoder.one_by_one(block, number)
        number += count


def _is_whole(line: bytes) -> bool:
    """Return whether the line is blank or a whole JSON object, so that nothing of it was cut off."""
    try:
        return line.isspace() or record(line) is not None
    except (msgspec.DecodeError, ValueError, RecursionError):
        return False


class _Decoder:
    """Decodes the lines that a run has written."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        self.source, self._limits = source, limits
        self._typed: msgspec.json.Decoder[Line] | None = msgspec.json.Decoder(Line)

    def at_once(self, block: bytes) -> Sequence[Event]:
        """Return the events of a block, or none if any line takes a closer look."""
        try:
            return self._typed.decode_lines(block) if self._typed else ()
        except RecursionError:
            raise_recursion_limit(self._limits)
        except (msgspec.DecodeError, UnicodeDecodeError):
            pass
        return ()

    def one_by_one(self, block: bytes, first: int) -> Batch:
        """Return the lines and events of any block. Raises HistoryError for the first malformed line."""
        numbers: list[int] = []
        found: list[Event] = []
        for number, line in enumerate(block.split(b"\n"), first):
            if not line or line.isspace():
                continue
            events = self.at_once(line)
            for event in events if len(events) == 1 else self._events(self._record(line, number), number):
                numbers.append(number)
                found.append(event)
        return numbers, found

    def _record(self, line: bytes, number: int) -> dict[str, Any]:
        try:
            if len(line) > self._limits.nesting:
                raise_recursion_limit(self._limits, line.count(b"[") + line.count(b"{"))
            return record(line)
        except RecursionError:
            raise HistoryError(f"{self.source}:{number}: {too_deep_message(self._limits)}") from None
        except (msgspec.DecodeError, ValueError) as error:
            raise self._no_event(number, error) from None

    def _no_event(self, number: int, error: Exception) -> HistoryError:
        return HistoryError(f"{self.source}:{number}: not an event: {error}; expected one JSON object per line")

    def _events(self, found: dict[str, Any], number: int) -> Sequence[Event]:
        """Return the event of an object whose key is neither a string nor a number."""
        try:
            return [replace(msgspec.convert(found | {"key": None}, Line), key=found.get("key"))]
        except msgspec.ValidationError as error:
            raise self._no_event(number, error) from None


class _AnyDecoder(_Decoder):
    """Decodes anybody's lines. Those with something new go through `Fields`, and the next of their kind need not."""

    def __init__(self, fields: Fields, limits: FileLimits) -> None:
        super().__init__(fields.source, limits)
        self._fields, self._known, self._typed = fields, 0, None
        self._is_raw = False

    def at_once(self, block: bytes) -> Sequence[Event]:
        if self._fields.raw_values and not self._is_raw:
            self._is_raw, self._known, self._typed = True, 0, None  # the next line makes a new decoder
        return super().at_once(block)

    def _events(self, found: dict[str, Any], number: int) -> Sequence[Event]:
        fields = self._fields
        events = fields.events(found, number)
        known = len(fields.seen) + len(fields.ignored)
        if fields.are_operations is False and not fields.given and known != self._known:
            self._known, self._typed = known, msgspec.json.Decoder(_line_with(fields, type(found.get("time")) is str))
        return events


def _line_with(fields: Fields, has_dates: bool) -> type[Line]:
    """Return the type of lines that have only the fields that were seen so far."""
    renamed = {role: name for role, name in fields.names.items() if name != role or (role == "time" and has_dates)}
    ours = [
        (one.name, Any if one.name == "time" else one.type, msgspec.field(name=renamed[one.name], default=one.default))
        for one in (msgspec.structs.fields(Line) if renamed else ())
        if one.name in renamed
    ]
    others = [
        (f"other_{number}", msgspec.Raw if name in fields.ignored else None, msgspec.field(name=name, default=None))
        for number, name in enumerate(fields.seen - OURS - set(fields.names.values()))
        if name.isprintable() and not {'"', "\\"} & set(name)  # which msgspec cannot match
    ]
    is_strict = len(fields.seen) < MOST_IGNORED
    raw = [("value", msgspec.Raw, None)] if fields.raw_values and "value" not in renamed else []
    made: Any = [*ours, *others, *raw]
    return msgspec.defstruct("Line", made, bases=(Line,), kw_only=True, forbid_unknown_fields=is_strict)  # type: ignore[return-value]
