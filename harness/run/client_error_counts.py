"""Count the most frequent client errors. They are always shown, since a run can be valid although most calls failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import msgspec

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.escape import short
from splitbrain.harness.systems.client import ANSWERS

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
