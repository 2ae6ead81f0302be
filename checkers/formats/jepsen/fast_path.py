"""The fast path for history.txt and jepsen.log: a kernel reads the regular lines.

A line is regular if it is a whole operation of a numbered process. Everything else goes to a general parser, which
reports all errors. So do two of several regular lines: the first, since earlier lines may make it an error, and the
last, since later lines may continue it.
"""

from collections.abc import Generator, Iterable, Iterator
from io import BytesIO
from typing import Protocol

from splitbrain.checkers.formats.batches import Batch, NumberedEvents, singly
from splitbrain.checkers.formats.edn.kernels.json import create_writer
from splitbrain.checkers.formats.edn.kernels.lines import Prefixes, read_lines
from splitbrain.checkers.formats.edn.kernels.values import create_scanner
from splitbrain.checkers.formats.jepsen.text import EventBuilder
from splitbrain.checkers.formats.mapping.fields import FieldMapper
from splitbrain.checkers.history.operation import Event

MASK_DIGITS = bytes.maketrans(b"123456789", b"0" * 9)


class LineParser(Protocol):
    """The general parser of a format. Its methods raise HistoryError."""

    def feed(self, number: int, raw: bytes) -> Iterator[tuple[int, Event]]:
        """Process a line, and yield the event of an earlier operation if that is now known to be complete."""

    def flush(self) -> Iterator[tuple[int, Event]]:
        """Yield the event of the current operation, if any, because the next line starts another."""

    def find_builder(self, prefix: bytes, has_tabs: bool) -> EventBuilder | None:
        """Return the function that builds the event of a line with this prefix, or None if the line must be fed.

        A question mark in the prefix may stand for any character that is not ASCII.
        """

    def end(self) -> Iterator[tuple[int, Event]]:
        """Yield the last event."""


def parse_each_line(lines: Iterable[bytes], parser: LineParser) -> NumberedEvents:
    """Yield (line, event) pairs without the fast path. Raises HistoryError."""
    for number, raw in enumerate(lines, 1):
        yield from parser.feed(number, raw)
    yield from parser.end()


def parse_batches(blocks: Iterable[bytes], parser: LineParser, fields: FieldMapper) -> Iterator[Batch]:
    """Yield the same events as `parse_each_line`, given blocks of whole lines. Raises HistoryError."""
    number = 1
    for block in blocks:
        try:
            text = block.decode()
        except UnicodeDecodeError:  # a log may quote any bytes in lines that are not operations
            for raw in BytesIO(block):
                yield from singly(parser.feed(number, raw))
                number += 1
        else:
            number = yield from _parse_text(text, number, parser, fields)
    yield from singly(parser.end())


def _parse_text(text: str, number: int, parser: LineParser, fields: FieldMapper) -> Generator[Batch, None, int]:
    """Yield the events that are complete after these lines, of which the first has this number. Return the next one."""
    scanner = create_scanner(text)
    writer = create_writer(len(text))
    prefixes = Prefixes(bytes(scanner.data).translate(MASK_DIGITS), parser.find_builder, {})
    start = 0
    while start < len(text):
        events = read_lines(scanner, prefixes, writer if fields.raw_values else None, start)
        end = text.find("\n", start) + 1 or len(text)
        yield from singly(parser.feed(number, text[start:end].encode()))
        if len(events) > 2:
            yield from singly(parser.flush())
            yield range(number + 1, number + len(events) - 1), events[1:-1]
            number += len(events) - 1
            start = text.rfind("\n", 0, scanner.offset - 1) + 1
        else:
            number += 1
            start = end
    return number
