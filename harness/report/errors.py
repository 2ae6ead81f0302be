"""The most frequent errors of a run's operations, which show a client that has a bug."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import msgspec

from splitbrain.checkers.formats import open_binary
from splitbrain.checkers.history import NEMESIS
from splitbrain.harness.escape import short
from splitbrain.harness.systems.client import ANSWERS
from splitbrain.harness.untrusted import BadRecord, require_file

_MOST = 3


class _Completion(msgspec.Struct, frozen=True):
    """An event, as far as it matters here."""

    process: int | str
    f: str
    error: str | None = None


class ErrorShare(msgspec.Struct, frozen=True):
    error: str
    count: int
    share: float


def error_lines(history: Path) -> list[str]:
    shares = error_shares(history)
    return [f"errors         {one.count} x {one.error} ({one.share:.1%} of operations)" for one in shares]


def error_shares(history: Path) -> list[ErrorShare]:
    """Return the most frequent errors and the rest, with their shares of all operations; none without a history."""
    counts: Counter[str] = Counter()
    operations = 0
    try:
        require_file(history)
        with open_binary(history) as lines:
            for line in lines:  # few have an error, and the others need no decoding
                operations += b'"type":"invoke"' in line
                if b'"error":' in line and (error := _error(line)):
                    counts[error] += 1
    except (OSError, ValueError, BadRecord):
        return []
    listed = counts.most_common(_MOST)
    if rest := counts.total() - sum(count for _, count in listed):
        listed.append(("other errors", rest))
    return [ErrorShare(short(error), count, count / max(operations, count)) for error, count in listed]


def _error(line: bytes) -> str | None:
    """Return the operation of a client and its error; None if that is none."""
    try:
        event = msgspec.json.decode(line, type=_Completion)
    except msgspec.DecodeError:  # the last line of a run that was killed
        return None
    return None if event.process == NEMESIS or event.error in (None, *ANSWERS) else f"{event.f}: {event.error}"
