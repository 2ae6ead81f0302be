"""The most frequent errors of clients. A run may be valid although most calls failed, so they are always shown."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import msgspec

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.escape import short
from splitbrain.harness.systems.client import ANSWERS

_MOST = 3


class ErrorShare(msgspec.Struct, frozen=True):
    error: str
    count: int
    share: float


def error_shares(events: Iterable[Event], operations: int) -> list[ErrorShare]:
    """Return the most frequent errors and the sum of all others, each with its share of so many operations."""
    failed = (event for event in events if event.error and event.error not in ANSWERS and event.process != NEMESIS)
    counts = Counter(f"{event.f}: {event.error}" for event in failed)
    listed = counts.most_common(_MOST)
    if rest := counts.total() - sum(count for _, count in listed):
        listed.append(("other errors", rest))
    return [ErrorShare(short(error), count, count / max(operations, count)) for error, count in listed]
