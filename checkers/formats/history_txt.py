"""Jepsen's `history.txt`: one operation per line, `0 :invoke :read nil`, followed by an error if there was one.

Errors and the values of the nemesis are printed verbatim, and may span several lines. There are no times: events are in
order of lines.
"""

import re
from collections.abc import Iterable, Iterator

from msgspec import UNSET

from splitbrain.checkers.formats.jepsen_lines import (
    LOOKS_LIKE_ONE,
    OPERATION,
    CutOffError,
    OperationLines,
    Operations,
    shown,
)
from splitbrain.checkers.formats.jsonl import TruncatedTail
from splitbrain.checkers.history.file_limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.history.operation import Event, HistoryError

FORM = "0\\t:invoke\\t:read\\tnil"


def events(
    lines: Iterable[bytes], source: str, truncated_tail: TruncatedTail, limits: FileLimits = DEFAULT_LIMITS
) -> Iterator[tuple[int, Event]]:
    """Yield (line, event) pairs. Raises HistoryError."""
    operations = Operations(source, limits)
    record: OperationLines | None = None
    whole = True
    for number, raw in enumerate(lines, 1):
        try:
            text = raw.decode()
        except UnicodeDecodeError:
            raise HistoryError(f"{source}:{number}: not UTF-8 text") from None
        whole = text.endswith("\n")
        text = text.rstrip("\r\n")
        if re.match(OPERATION, text):
            if record:
                yield record.first[0], _event(operations, record, source)
            record = OperationLines(number, text)
        elif record and not re.match(LOOKS_LIKE_ONE, text):
            record.add(number, text, limits)
        elif text.strip():
            raise _none(source, number, text)
    if not record:
        return
    try:
        yield record.first[0], _event(operations, record, source, cut=not whole)
    except CutOffError:
        if truncated_tail == "error":
            raise


def _event(operations: Operations, record: OperationLines, source: str, *, cut: bool = False) -> Event:
    """Return the event. Only errors and values of the nemesis may have more lines than the value takes."""
    event = operations.event(record, cut=cut)
    if event.type in ("invoke", "ok") and event.error is UNSET:
        while left := operations.left():
            if left[1].strip():
                raise _none(source, *left)
    return event


def _none(source: str, line: int, text: str) -> HistoryError:
    return HistoryError(f"{source}:{line}: {shown(text)} is not an operation such as `{FORM}`")
