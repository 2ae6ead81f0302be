"""Jepsen's `history.txt`: one operation per line, `0 :invoke :read nil`, followed by an error if there was one.

Errors and the values of the nemesis are printed verbatim, and may span several lines. There are no times: events are in
order of lines.
"""

import re
from collections.abc import Iterator

from msgspec import UNSET

from splitbrain.checkers.formats.jepsen_operation_lines import (
    LOOKS_LIKE_OPERATION,
    OPERATION,
    EventBuilder,
    OperationLines,
    OperationParser,
    TruncatedLineError,
    build_event,
    format_excerpt,
    is_fragment,
)
from splitbrain.checkers.formats.jsonl import TruncatedTail
from splitbrain.checkers.history.file_limits import FileLimits
from splitbrain.checkers.history.operation import Event, HistoryError

EXAMPLE_LINE = "0\\t:invoke\\t:read\\tnil"


class HistoryTxtParser:
    """Turns the lines of a history.txt into events. See `log_fast_path.LineParser`."""

    def __init__(self, source: str, truncated_tail: TruncatedTail, limits: FileLimits) -> None:
        self._source, self._truncated_tail, self._limits = source, truncated_tail, limits
        self._parser = OperationParser(source, limits)
        self._record: OperationLines | None = None
        self._has_newline = True

    def feed(self, number: int, raw: bytes) -> Iterator[tuple[int, Event]]:
        """Process a line. If it starts an operation, yield the event of the previous one."""
        if self._truncated_tail == "drop" and is_fragment(raw):
            return
        try:
            text = raw.decode()
        except UnicodeDecodeError:
            raise HistoryError(f"{self._source}:{number}: not UTF-8 text") from None
        self._has_newline = text.endswith("\n")
        text = text.rstrip("\r\n")
        if re.match(OPERATION, text):
            yield from self.flush()
            self._record = OperationLines(number, text)
        elif self._record and not re.match(LOOKS_LIKE_OPERATION, text):
            self._record.add(number, text, self._limits)
        elif text.strip():
            raise _not_an_operation_error(self._source, number, text)

    def flush(self, *, is_truncated: bool = False) -> Iterator[tuple[int, Event]]:
        """Yield the event of the current operation, if any, and clear it."""
        record, self._record = self._record, None
        if record:
            yield record.first[0], _parse_operation(self._parser, record, self._source, is_truncated=is_truncated)

    def find_builder(self, prefix: bytes, has_tabs: bool) -> EventBuilder | None:
        """Return `build_event`, unless something precedes the operation in its line."""
        return None if prefix else build_event

    def end(self) -> Iterator[tuple[int, Event]]:
        """Yield the last event. If its line may be cut off, it is dropped if `truncated_tail` is "drop"."""
        try:
            yield from self.flush(is_truncated=not self._has_newline)
        except TruncatedLineError:
            if self._truncated_tail == "error":
                raise


def _parse_operation(
    parser: OperationParser, record: OperationLines, source: str, *, is_truncated: bool = False
) -> Event:
    """Parse an operation. Raises HistoryError if lines remain that belong to neither its value nor an error."""
    event = parser.parse(record, is_truncated=is_truncated)
    if event.type in ("invoke", "ok") and event.error is UNSET:
        while unused := parser.next_unused_line():
            if unused[1].strip():
                raise _not_an_operation_error(source, *unused)
    return event


def _not_an_operation_error(source: str, line: int, text: str) -> HistoryError:
    return HistoryError(f"{source}:{line}: {format_excerpt(text)} is not an operation such as `{EXAMPLE_LINE}`")
