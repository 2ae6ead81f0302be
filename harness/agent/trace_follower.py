"""Following a node's trace while it is written."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Collection
from pathlib import Path

_POLL_S = 0.001
_MAX_BACKLOG_BYTES = 1 << 18
"""Events that are further than this from the end of the file are too old to matter, and are skipped."""


class TraceFollower:
    """Reads what is appended to the file, which need not exist."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset: int | None = None

    def wait(self, kinds: Collection[str], limit_s: float) -> list[tuple[str, int]]:
        """Wait up to `limit_s` for new events of these kinds, and return the kind and age in nanoseconds of each.

        The age is 0 if the event has no timestamp.
        """
        deadline_s, quoted_kinds = time.monotonic() + limit_s, [json.dumps(kind).encode() for kind in kinds]
        while True:
            events = (
                _parse_event(line) for line in self._read_new_lines() if any(quoted in line for quoted in quoted_kinds)
            )
            matches = [(kind, age_ns) for kind, age_ns in events if kind in kinds]
            if matches or time.monotonic() >= deadline_s:
                return matches
            time.sleep(_POLL_S)

    def _read_new_lines(self) -> list[bytes]:
        """Return the whole lines appended since the last call, up to _MAX_BACKLOG_BYTES; [] on the first call."""
        try:
            size = os.stat(self._path).st_size
        except FileNotFoundError:
            size = 0
        self._offset = size if self._offset is None else max(self._offset, size - _MAX_BACKLOG_BYTES)
        if size <= self._offset:
            return []
        with self._path.open("rb") as file:
            file.seek(self._offset)
            *lines, partial_line = file.read(_MAX_BACKLOG_BYTES).split(b"\n")
            self._offset = file.tell() - len(partial_line)
        return lines


def _parse_event(line: bytes) -> tuple[str, int]:
    """Return the kind and the age in nanoseconds of a trace event; an empty kind if the line is malformed."""
    try:
        event, now_ns = json.loads(line), time.monotonic_ns()
        return str(event["kind"]), max(0, now_ns - int(event.get("time_ns", now_ns)))
    except (ValueError, KeyError, TypeError):  # cut off by a kill
        return "", 0
