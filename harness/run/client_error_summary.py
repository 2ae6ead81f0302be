"""Count the most frequent client errors. They are always shown, since a run can be valid although most calls failed."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.escape import short
from splitbrain.harness.systems.client import ANSWERS
from splitbrain.harness.systems.timeouts import describe_setting

_MAX_LISTED_ERRORS = 3


class ErrorShare(msgspec.Struct, frozen=True):
    """An error message, how often it occurred, and that count as a fraction of all operations."""

    error: str
    count: int
    share: float


def error_shares(events: Iterable[Event], operations: int) -> list[ErrorShare]:
    """Return the most frequent errors and one entry for all others, each as a share of `operations`."""
    failed = (event for event in events if event.error and event.error not in ANSWERS and event.process != NEMESIS)
    counts = Counter(f"{event.f}: {event.error}" for event in failed)
    most_frequent = counts.most_common(_MAX_LISTED_ERRORS)
    if rest := counts.total() - sum(count for _, count in most_frequent):
        most_frequent.append(("other errors", rest))
    return [ErrorShare(short(error), count, count / max(operations, count)) for error, count in most_frequent]


def find_last_error(events: Sequence[Event]) -> object:
    """Return the error of the last client operation that got no regular reply; None if there is none."""
    errors = (event.error for event in reversed(events) if event.process != NEMESIS and event.error)
    return next((error for error in errors if error not in ANSWERS), None)


def is_timeout_error(error: object) -> bool:
    """Return whether an error reads like a timeout, be it ours or one in the words of a client library."""
    return re.search("timed out|timeout|deadline", str(error), re.IGNORECASE) is not None


def describe_last_error(error: object, operation_timeout_s: float) -> str:
    """Return `last error: ...`, with the setting to change if the error is a timeout."""
    hint = f"; if operations need more than {operation_timeout_s:g} s, raise {describe_setting('operation_timeout')}"
    return f"last error: {error}{hint if is_timeout_error(error) else ''}"
