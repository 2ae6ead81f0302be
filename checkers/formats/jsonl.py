"""Read and write the native format, history.jsonl: one event per line, plain or gzipped."""

import gzip
from collections.abc import Generator, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from splitbrain.checkers.formats.batches import Batch
from splitbrain.checkers.formats.files import count_lines, open_binary
from splitbrain.checkers.formats.json import decode_object
from splitbrain.checkers.formats.mapping.fields import MAX_IGNORED_FIELDS, NATIVE_FIELDS, NATIVE_LEASE, FieldMapper
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.events import Recording
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits, raise_recursion_limit, too_deep_message
from splitbrain.checkers.history.operation import MISSING, Event, HistoryError

TruncatedTail = Literal["error", "drop"]


class Line(Event, frozen=True, kw_only=True, gc=False):
    """An event as it may appear in a file: unknown fields may be null, and times may be fractional."""

    index: int | None = MISSING  # type: ignore[assignment]
    time: int | float | None = MISSING  # type: ignore[assignment]
    version: int | UnsetType | None = UNSET  # type: ignore[assignment]
    error: str | UnsetType | None = UNSET  # type: ignore[assignment]
    replied: Any = UNSET  # only true counts: other programs may use the name for something else


def read(path: Path | str, *, truncated_tail: TruncatedTail = "error") -> History:
    """Return the history in a native file. Raises OSError, or HistoryError, which names the file and the line.

    A last line that is not a complete object was truncated in mid-write. That is an error unless `truncated_tail` is
    "drop", which ignores the line. Dropping it is sound: it is either a completion, whose operation becomes
    indeterminate, or an invocation whose effects no recorded operation could have seen.
    """
    with open_binary(path) as lines:
        recording = Recording(str(path))
        for numbers, events in _parse_native_batches(lines.read_blocks(), str(path), truncated_tail):
            recording.add(numbers, events)
        return History.of_recording(recording)


def write(path: Path | str, events: Iterable[Event]) -> None:
    """Write the events, one per line, gzipped if the name ends in .gz."""
    opener = gzip.open if str(path).endswith(".gz") else open
    encode = msgspec.json.Encoder().encode
    with opener(path, "wb") as out:
        for event in events:
            out.write(encode(event) + b"\n")


def parse_events(lines: Iterable[bytes], source: str, truncated_tail: TruncatedTail) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError for a malformed line."""
    for numbers, events in _parse_native_batches(lines, source, truncated_tail):
        yield from zip(numbers, events, strict=True)


def _parse_native_batches(blocks: Iterable[bytes], source: str, truncated_tail: TruncatedTail) -> Iterator[Batch]:
    """Yield the line numbers and events of each block of a native file, under the default limits."""
    return _decode_blocks(blocks, _NativeDecoder(source, DEFAULT_LIMITS), truncated_tail)


def parse_batches(
    blocks: Iterable[bytes], fields: FieldMapper, truncated_tail: TruncatedTail, limits: FileLimits
) -> Iterator[Batch]:
    """Yield the line numbers and events of each block of lines, which any program may have written.

    Raises HistoryError.
    """
    fields.dropped_line = yield from _decode_blocks(blocks, _MappingDecoder(fields, limits), truncated_tail)


def _decode_blocks(
    blocks: Iterable[bytes], decoder: "_NativeDecoder", truncated_tail: TruncatedTail
) -> Generator[Batch, None, int]:
    """Yield the line numbers and events of each block. A cut-off last line is dropped or raises HistoryError.

    Returns the number of the dropped line, or 0.
    """
    number = 1
    tail = 0
    source = decoder.source
    for block in filter(None, blocks):
        if not block.endswith(b"\n") and _is_complete_line(block[block.rfind(b"\n") + 1 :]):
            block += b"\n"  # many programs write none after the last line
        if not block.endswith(b"\n"):
            tail = number + block.count(b"\n")
            block = block[: block.rfind(b"\n") + 1]
            if truncated_tail == "error":
                decoder.decode_each_line(block, number)
                raise HistoryError(
                    f"{source}:{tail}: the last line is cut off; --truncated-tail drop checks what comes before it"
                )
        count = count_lines(block)
        events = decoder.decode_block(block)
        yield (
            (range(number, number + count), events) if len(events) == count else decoder.decode_each_line(block, number)
        )
        number += count
    return tail


def _is_complete_line(line: bytes) -> bool:
    """Return whether the line is blank or a complete JSON object, and so was not truncated."""
    try:
        return line.isspace() or decode_object(line) is not None
    except (msgspec.DecodeError, ValueError, RecursionError):
        return False


class _NativeDecoder:
    """A decoder of lines that splitbrain itself has written."""

    def __init__(self, source: str, limits: FileLimits) -> None:
        self.source = source
        self._limits = limits
        self._typed: msgspec.json.Decoder[Line] | None = msgspec.json.Decoder(Line)

    def decode_block(self, block: bytes) -> Sequence[Event]:
        """Decode a whole block on the fast path. Return no events if any line needs the slow path.

        A line that is nested too deeply also increases Python's recursion limit, for the slow path.
        """
        try:
            return self._typed.decode_lines(block) if self._typed else ()
        except RecursionError:
            raise_recursion_limit(self._limits)
        except (msgspec.DecodeError, UnicodeDecodeError):
            pass
        return ()

    def decode_each_line(self, block: bytes, first_line: int) -> Batch:
        """Decode a block line by line. Raises HistoryError for the first malformed line."""
        numbers: list[int] = []
        decoded: list[Event] = []
        for number, line in enumerate(block.split(b"\n"), first_line):
            if not line or line.isspace():
                continue
            events = self.decode_block(line)
            if len(events) != 1:
                record = self._decode_record(line, number)
                events = self._convert_record(record, number)
            for event in events:
                numbers.append(number)
                decoded.append(event)
        return numbers, decoded

    def _decode_record(self, line: bytes, number: int) -> dict[str, Any]:
        """Decode one line as a JSON object. Raises HistoryError, which names line `number`."""
        try:
            if len(line) > self._limits.nesting:
                raise_recursion_limit(self._limits, line.count(b"[") + line.count(b"{"))
            return decode_object(line)
        except RecursionError:
            raise HistoryError(f"{self.source}:{number}: {too_deep_message(self._limits)}") from None
        except (msgspec.DecodeError, ValueError) as error:
            raise self._not_an_event_error(number, error) from None

    def _not_an_event_error(self, number: int, error: Exception) -> HistoryError:
        return HistoryError(f"{self.source}:{number}: not an event: {error}; expected one JSON object per line")

    def _convert_record(self, record: dict[str, Any], number: int) -> Sequence[Event]:
        """Convert a record that the fast path rejected, such as one whose key is neither a string nor a number."""
        try:
            return [replace(msgspec.convert(record | {"key": None}, Line), key=record.get("key"))]
        except msgspec.ValidationError as error:
            raise self._not_an_event_error(number, error) from None


class _MappingDecoder(_NativeDecoder):
    """A decoder of lines that any program has written.

    A line with a new field goes through the `FieldMapper`. The typed decoder is then rebuilt, so that similar lines
    take the fast path.
    """

    def __init__(self, fields: FieldMapper, limits: FileLimits) -> None:
        super().__init__(fields.source, limits)
        self._fields = fields
        self._known_fields = 0
        self._typed = None
        self._is_raw = False

    def decode_block(self, block: bytes) -> Sequence[Event]:
        if self._fields.raw_values and not self._is_raw:
            self._is_raw = True
            # The next line makes a new decoder.
            self._known_fields = 0
            self._typed = None
        return super().decode_block(block)

    def _convert_record(self, record: dict[str, Any], number: int) -> Sequence[Event]:
        """Convert a record with the `FieldMapper`, and rebuild the typed decoder if it has learned new event fields."""
        fields = self._fields
        events = fields.to_events(record, number)
        known_fields = len(fields.seen) + len(fields.ignored)
        if fields.are_operations is False and not fields.must_see_every_record and known_fields != self._known_fields:
            self._known_fields = known_fields
            self._typed = msgspec.json.Decoder(_define_line_type(fields, type(record.get("time")) is str))
        return events


def _define_line_type(fields: FieldMapper, has_dates: bool) -> type[Line]:
    """Return a subclass of `Line` that accepts the fields seen so far, under their names in the file."""
    renamed = {role: name for role, name in fields.names.items() if name != role or (role == "time" and has_dates)}
    defaults = {"f": fields.defaults["f"]} if fields.defaults else {}  # a line without a process may be an annotation
    renamed = {role: role for role in defaults} | renamed
    renamed_fields = [
        (
            field.name,
            Any if field.name == "time" else field.type,
            msgspec.field(name=renamed[field.name], default=defaults.get(field.name, field.default)),
        )
        for field in (msgspec.structs.fields(Line) if renamed else ())
        if field.name in renamed
    ]
    unmapped_fields = [
        (f"other_{number}", msgspec.Raw if name in fields.ignored else None, msgspec.field(name=name, default=None))
        for number, name in enumerate(fields.seen - NATIVE_FIELDS - set(fields.names.values()))
        if name.isprintable() and not {'"', "\\"} & set(name)  # which msgspec cannot match
    ]
    is_strict = len(fields.seen) < MAX_IGNORED_FIELDS
    raw = [("value", msgspec.Raw, None)] if fields.raw_values and "value" not in renamed else []
    # The mapper must see the first lease, because that field tells it the unit of the times.
    unseen = [] if NATIVE_LEASE in fields.seen else [(NATIVE_LEASE, UnsetType, UNSET)]
    all_fields: Any = [*renamed_fields, *unmapped_fields, *raw, *unseen]
    return msgspec.defstruct("Line", all_fields, bases=(Line,), kw_only=True, forbid_unknown_fields=is_strict)  # type: ignore[return-value]
