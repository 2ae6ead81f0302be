"""Our own format, history.jsonl: one event per line, plain or gzipped."""

import gzip
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.checkers.formats.files import open_binary
from splitbrain.checkers.formats.json_events import leniently
from splitbrain.checkers.history import History
from splitbrain.checkers.history.limits import DEFAULT, FileLimits, make_room, too_deep
from splitbrain.checkers.history.operation import MISSING, Event, HistoryError
from splitbrain.checkers.history.recording import Recording

TruncatedTail = Literal["error", "drop"]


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
        for numbers, found in batches(lines.blocks(), str(path), truncated_tail):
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
    for numbers, found in batches(lines, source, truncated_tail):
        yield from zip(numbers, found, strict=True)


def batches(
    blocks: Iterable[bytes], source: str, truncated_tail: TruncatedTail, limits: FileLimits = DEFAULT
) -> Iterator[tuple[Sequence[int], Sequence[Event]]]:
    """Yield the line numbers and events of each block of whole lines. Raises HistoryError for a malformed line."""
    decoder = msgspec.json.Decoder(Line)
    number = 1
    for block in filter(None, blocks):
        if not block.endswith(b"\n") and _is_whole(block[block.rfind(b"\n") + 1 :]):
            block += b"\n"  # many programs write none after the last line
        if not block.endswith(b"\n"):
            block, tail = block[: block.rfind(b"\n") + 1], number + block.count(b"\n")
            if truncated_tail == "error":
                _one_by_one(decoder, block, number, source, limits)
                raise HistoryError(
                    f"{source}:{tail}: the last line is cut off; --truncated-tail drop checks what comes before it"
                )
        count = block.count(b"\n")
        try:
            found = decoder.decode_lines(block)
        except RecursionError:
            make_room(limits)
            found = []
        except (msgspec.DecodeError, UnicodeDecodeError):
            found = []
        if len(found) == count:
            yield range(number, number + count), found
        else:
            yield _one_by_one(decoder, block, number, source, limits)
        number += count


def _is_whole(line: bytes) -> bool:
    """Return whether the line is blank or a whole JSON object, so that nothing of it was cut off."""
    try:
        return line.isspace() or isinstance(msgspec.json.decode(line), dict)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False


def _one_by_one(
    decoder: "msgspec.json.Decoder[Line]", block: bytes, first: int, source: str, limits: FileLimits
) -> tuple[list[int], list[Event]]:
    """Return the same for a block with blank or malformed lines. Raises HistoryError for the first malformed one."""
    numbers: list[int] = []
    found: list[Event] = []
    for number, line in enumerate(block.split(b"\n"), first):
        if not line or line.isspace():
            continue
        try:
            found.append(_decoded(decoder, line))
        except RecursionError:
            raise HistoryError(f"{source}:{number}: {too_deep(limits)}") from None
        except (msgspec.DecodeError, UnicodeDecodeError, ValueError) as error:
            raise HistoryError(f"{source}:{number}: not an event: {error}; expected one JSON object per line") from None
        numbers.append(number)
    return numbers, found


def _decoded(decoder: "msgspec.json.Decoder[Line]", line: bytes) -> Event:
    """Return the event of a line, also if it has keywords, or a key or an error that is not a string."""
    try:
        return decoder.decode(line)
    except msgspec.ValidationError:
        event = leniently(msgspec.json.decode(line), Line)
        if event is None:
            raise
        return event
