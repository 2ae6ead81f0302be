"""The fast path for history.txt and jepsen.log: one regular expression splits a line into its fields.

A line is regular if it is a whole operation of a numbered process. Everything else goes to a general parser, which
reports all errors. So does the last of several regular lines, since the lines after it may continue it.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from io import BytesIO
from itertools import groupby
from operator import methodcaller
from typing import Protocol

from splitbrain.checkers.formats.batches import Batch, NumberedEvents, singly
from splitbrain.checkers.formats.edn_atoms import EdnError
from splitbrain.checkers.formats.edn_transactions import parse_values_lazily
from splitbrain.checkers.formats.edn_values import NAME, VALUE, parse_values
from splitbrain.checkers.formats.field_mapping import FieldMapper
from splitbrain.checkers.formats.jepsen_operation_lines import build_event
from splitbrain.checkers.history.operation import Event

CHUNK_BYTES = 1 << 15
SEPARATOR = r"(?(tab)\t| ++)"
OPERATION = (
    rf"(?P<process>[0-9]{{1,18}})(?:(?P<tab>\t)| ++):(?P<kind>invoke|ok|(?P<may_have_error>fail|info)){SEPARATOR}"
    rf":(?P<f>{NAME}){SEPARATOR}(?P<value>{VALUE})"
    rf"(?(may_have_error)(?:{SEPARATOR}(?P<error>[!-~](?:[ -~]*[!-~])?))?)\r?"
)


class LineParser(Protocol):
    """The general parser of a format. Its methods raise HistoryError."""

    prefix: str
    """The pattern of what precedes an operation in its line."""

    def feed(self, number: int, raw: bytes) -> Iterator[tuple[int, Event]]:
        """Process a line, and yield the event of an earlier operation if that is now known to be complete."""

    def flush(self) -> Iterator[tuple[int, Event]]:
        """Yield the event of the current operation, if any, because the next line starts another."""

    def adopt(self, events: list[Event], matches: Sequence[re.Match[str]]) -> list[Event] | None:
        """Return the events of regular lines as `feed` would yield them, or None if the lines must be fed."""

    def end(self) -> Iterator[tuple[int, Event]]:
        """Yield the last event."""


def parse_each_line(lines: Iterable[bytes], parser: LineParser) -> NumberedEvents:
    """Yield (line, event) pairs without the fast path. Raises HistoryError."""
    for number, raw in enumerate(lines, 1):
        yield from parser.feed(number, raw)
    yield from parser.end()


def parse_batches(blocks: Iterable[bytes], parser: LineParser, fields: FieldMapper) -> Iterator[Batch]:
    """Yield the same events as `parse_each_line`, given blocks of whole lines. Raises HistoryError."""
    pattern = re.compile(f"(?>{parser.prefix}){OPERATION}")  # atomic, so that the prefix ends where it would by itself
    first = 1  # the number of `lines[0]`
    for lines in _split_into_lines(blocks):
        end = 0
        for is_regular, group in groupby(_match_lines(lines, pattern), key=bool):
            matches = list(group)
            start, end = end, end + len(matches)
            if is_regular and (events := _convert_lines(matches[:-1], parser, fields)):  # type: ignore[arg-type]
                yield from singly(parser.flush())
                yield range(first + start, first + end - 1), events
                start = end - 1
            for index in range(start, end):
                yield from singly(parser.feed(first + index, lines[index]))
        first += len(lines)
    yield from singly(parser.end())


def _split_into_lines(blocks: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Yield the lines in lists that are short enough for their matches to take little memory."""
    for block in map(BytesIO, blocks):
        while lines := block.readlines(CHUNK_BYTES):
            yield lines


def _match_lines(lines: list[bytes], pattern: re.Pattern[str]) -> list[re.Match[str] | None]:
    """Return the match of each line, or None for a line that is not regular."""
    try:
        texts = b"".join(lines).decode().split("\n")[: len(lines)]
    except UnicodeDecodeError:  # a log may quote any bytes in lines that are not operations
        texts = [line.decode().removesuffix("\n") if line.isascii() else "" for line in lines]
    return [*map(pattern.fullmatch, texts)]


def _convert_lines(matches: Sequence[re.Match[str]], parser: LineParser, fields: FieldMapper) -> list[Event] | None:
    """Return the events of regular lines, or None if the general parser must read them."""
    if not matches:
        return None
    rows = map(methodcaller("group", "process", "kind", "f", "value", "error"), matches)
    processes, kinds, names, texts, errors = zip(*rows, strict=True)
    try:
        values = parse_values_lazily(texts) if fields.raw_values else parse_values(texts)
    except EdnError:
        return None
    return parser.adopt(list(map(build_event, map(int, processes), kinds, names, values, errors)), matches)
