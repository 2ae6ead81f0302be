"""The most frequent errors of a run's operations, from its history, since not every run has them in its results."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.checkers.formats.files import open_binary
from splitbrain.checkers.history import Event
from splitbrain.harness.run.client_errors import error_shares
from splitbrain.harness.untrusted_files import BadRecord, require_file


def error_lines(history: Path) -> list[str]:
    """Return the most frequent errors, each with its share of all operations; none if there is no history."""
    try:
        require_file(history)
        with open_binary(history) as lines:
            operations = sum(b'"type":"invoke"' in line for line in lines)
        with open_binary(history) as lines:
            shares = error_shares(_with_errors(lines), operations)
    except (OSError, ValueError, BadRecord):
        return []
    return [f"errors         {one.count} x {one.error} ({one.share:.1%} of operations)" for one in shares]


def _with_errors(lines: Iterable[bytes]) -> Iterator[Event]:
    for line in lines:
        if b'"error":' in line:  # few have one, and the others need no decoding
            with suppress(msgspec.DecodeError):  # the last line of a run that was killed
                yield msgspec.json.decode(line, type=Event)
