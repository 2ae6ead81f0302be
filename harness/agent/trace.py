"""Following a node's trace while it is written."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Collection
from pathlib import Path

_POLL_S = 0.001
_MOST_BYTES = 1 << 18
"""Whatever was written before so much is too old to matter."""


class TraceFollower:
    """Reads what is appended to the file, which need not exist."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset: int | None = None

    def wait(self, kinds: Collection[str], limit_s: float) -> list[tuple[str, int]]:
        """Return the kind and the age in nanoseconds of each new record of these kinds, as soon as there is one.

        The age is 0 if the record does not tell it.
        """
        deadline_s, words = time.monotonic() + limit_s, [json.dumps(kind).encode() for kind in kinds]
        while True:
            records = (_record(line) for line in self._new_lines() if any(word in line for word in words))
            found = [(kind, age_ns) for kind, age_ns in records if kind in kinds]
            if found or time.monotonic() >= deadline_s:
                return found
            time.sleep(_POLL_S)

    def _new_lines(self) -> list[bytes]:
        try:
            size = os.stat(self._path).st_size
        except FileNotFoundError:
            size = 0
        self._offset = size if self._offset is None else max(self._offset, size - _MOST_BYTES)
        if size <= self._offset:
            return []
        with self._path.open("rb") as file:
            file.seek(self._offset)
            *lines, unfinished = file.read(_MOST_BYTES).split(b"\n")
            self._offset = file.tell() - len(unfinished)
        return lines


def _record(line: bytes) -> tuple[str, int]:
    try:
        record, now_ns = json.loads(line), time.monotonic_ns()
        return str(record["kind"]), max(0, now_ns - int(record.get("time_ns", now_ns)))
    except (ValueError, KeyError, TypeError):  # cut off by a kill
        return "", 0
