"""Search what a systemd unit has printed. Its output goes to the journal instead of `node.log`."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from contextlib import suppress

from .stream import CHUNK_BYTES, LogSearch, SearchedLog, Stream

_LIMIT_S = 5
_OMISSION = "the journal may drop lines without a trace; list the service's own log files in `logs` instead"
"""Journald limits the rate of a unit, and reports what it has dropped only when a later line arrives."""


def search_journal(unit: str, since_s: float, patterns: Sequence[str]) -> SearchedLog:
    """Return the unit's matching lines since a Unix time. The result can show a fatal line, but never its absence."""
    search = LogSearch(patterns)
    stream = Stream()
    options = [f"--unit={unit}", f"--since=@{since_s:.6f}", "--output=cat", "--all", "--quiet"]
    command = ["timeout", str(_LIMIT_S), "journalctl", *options]
    with suppress(OSError), subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as journal:
        assert journal.stdout is not None
        while chunk := journal.stdout.read(CHUNK_BYTES):
            search.add_chunk(stream, chunk)
    stream.unfinished.clear()  # a last line without a newline has been cut off by the time limit
    searched = search.report([stream])
    matches = [match._replace(offset=None) for match in searched.matches]
    return SearchedLog(matches, [_OMISSION], [logged._replace(offsets=()) for logged in searched.reports])
