"""Jepsen's `history.txt`: one operation per line, `0 :invoke :read nil`, followed by an error if there was one.

Errors and the values of the nemesis are printed verbatim, and may span several lines. There are no times: events are in
order of lines.
"""

import re
from collections.abc import Iterable, Iterator

from msgspec import UNSET

from splitbrain.checkers.formats.jepsen_operation_lines import (
    LOOKS_LIKE_OPERATION,
    OPERATION,
    OperationLines,
    OperationParser,
    TruncatedLineError,
    format_excerpt,
)
from splitbrain.checkers.formats.jsonl import TruncatedTail
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import Event, HistoryError

EXAMPLE_LINE = "0\\t:invoke\\t:read\\tnil"


def parse_events(
    lines: Iterable[bytes], source: str, truncated_tail: TruncatedTail, limits: FileLimits = DEFAULT_LIMITS
) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError.

    A last line that may be cut off is dropped if `truncated_tail` is "drop".
    """
    parser = OperationParser(source, limits)
    record: OperationLines | None = None
    has_newline = True
    for number, raw in enumerate(lines, 1):
        try:
            text = raw.decode()
        except UnicodeDecodeError:
            raise HistoryError(f"{source}:{number}: not UTF-8 text") from None
        has_newline = text.endswith("\n")
        text = text.rstrip("\r\n")
        if re.match(OPERATION, text):
            if record:
                yield record.first[0], _parse_operation(parser, record, source)
            record = OperationLines(number, text)
        elif record and not re.match(LOOKS_LIKE_OPERATION, text):
            record.add(number, text, limits)
        elif text.strip():
            raise _not_an_operation_error(source, number, text)
    if not record:
        return
    try:
        yield record.first[0], _parse_operation(parser, record, source, is_truncated=not has_newline)
    except TruncatedLineError:
        if truncated_tail == "error":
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
