"""Summarise the most frequent operation errors of a run. They are read from its history, since not all results list
them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.checkers.formats.open_file import open_binary
from splitbrain.checkers.history import Event
from splitbrain.harness.run.client_error_summary import error_shares
from splitbrain.harness.untrusted_files import BadRecord, require_file


def render_error_lines(history: Path) -> list[str]:
    """Return the most frequent errors, each with its share of all operations; none if there is no history."""
    try:
        require_file(history)
        with open_binary(history) as lines:
            operations = sum(b'"type":"invoke"' in line for line in lines)
        with open_binary(history) as lines:
            shares = error_shares(_decode_error_events(lines), operations)
    except (OSError, ValueError, BadRecord):
        return []
    return [f"errors         {entry.count} x {entry.error} ({entry.share:.1%} of operations)" for entry in shares]


def _decode_error_events(lines: Iterable[bytes]) -> Iterator[Event]:
    for line in lines:
        if b'"error":' in line:  # most lines have no error and need not be decoded
            with suppress(msgspec.DecodeError):  # the last line of a run that was killed
                yield msgspec.json.decode(line, type=Event)
