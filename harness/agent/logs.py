"""Read a node's log and its trace while they are written.

While a node runs, its log keeps its length, but the middle of a long log reads as zeros (`supervisor.free_middle`).
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from .measurements import MAX_LAST_LINES, ProcessExit
from .panics import MAX_OUTPUT_BYTES, add_output
from .processes.supervisor import EXIT_POSITIONS_FILE

MAX_LINE_BYTES = 1 << 16
"""The patterns that trigger faults are matched against this much of a line."""
_LAST_LINES_BYTES = 1 << 14
_MAX_LOG_BACKLOG_BYTES = 1 << 20
"""Lines that are further than this from the end of the log are too old to trigger a fault, and are skipped."""

_POLL_S = 0.001
_MAX_TRACE_BACKLOG_BYTES = 1 << 18
"""Events that are further than this from the end of the file are too old to matter, and are skipped."""


def count_printed_bytes(path: Path) -> int:
    """Return the position of the end of the log; 0 if it cannot be read."""
    try:
        return path.stat().st_size
    except OSError:
        return 0


def _read_end(path: Path, start: int, before: int | None, max_bytes: int) -> str:
    """Return the end of what the log has between two positions; an empty string if it is gone or unreadable."""
    end = count_printed_bytes(path)
    if before is not None:
        end = min(end, before)
    size = max(0, min(end - start, max_bytes))
    try:
        with path.open("rb") as log:
            return os.pread(log.fileno(), size, end - size).strip(b"\0").decode(errors="replace")
    except OSError:
        return ""


def read_last_lines(path: Path, before: int | None = None) -> list[str]:
    """Return the last non-empty lines of the log, or those before a position; [] if they are gone or unreadable."""
    return [line.strip() for line in _read_end(path, 0, before, _LAST_LINES_BYTES).split("\n") if line.strip()]


@cache  # exits are polled, and the log may lose their output later
def _add_output_between(ending: ProcessExit, path: Path, start: int, end: int, silent_ms: int) -> ProcessExit:
    return add_output(ending, _read_end(path, start, end, MAX_OUTPUT_BYTES), silent_ms / 1000)


def add_logged_output(exits: Sequence[ProcessExit], path: Path) -> list[ProcessExit]:
    """Return the exits, each with what its process printed to this log, unless it has its own last lines."""
    positions: dict[int, list[int]] = {}
    with suppress(OSError, ValueError):
        for line in path.with_name(EXIT_POSITIONS_FILE).read_text(encoding="ascii").splitlines():
            pid, start, end, silent_ms = map(int, line.split())
            positions[pid] = [start, end, silent_ms]
    return [
        _add_output_between(ending, path, *positions[ending.pid])
        if ending.pid in positions
        else ending._replace(last_lines=ending.last_lines or tuple(read_last_lines(path)[-MAX_LAST_LINES:]))
        for ending in exits
    ]


def find_matches(lines: Iterable[bytes], patterns: Collection[str]) -> dict[str, str]:
    """Return the last line that matches each pattern, for the patterns that match any."""
    texts = (line[:MAX_LINE_BYTES].decode(errors="replace").rstrip("\r") for line in lines)
    return {pattern: text for text in texts for pattern in patterns if re.search(pattern, text)}


class LogFollower:
    """A follower that finds matching lines in what is appended to a log, which need not exist."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._position: int | None = None

    def wait(self, patterns: Collection[str], limit_s: float) -> dict[str, str]:
        """Wait up to `limit_s` for new lines that match; see `find_matches`. Lines before the first call are old."""
        deadline_s = time.monotonic() + limit_s
        while not (matches := find_matches(self._read_new_lines(), patterns)) and time.monotonic() < deadline_s:
            time.sleep(_POLL_S)
        return matches

    def _read_new_lines(self) -> list[bytes]:
        """Return the complete lines that were appended since the last call."""
        try:
            with self._path.open("rb") as log:
                end = os.fstat(log.fileno()).st_size
                start = end if self._position is None else min(end, max(self._position, end - _MAX_LOG_BACKLOG_BYTES))
                *lines, incomplete = os.pread(log.fileno(), end - start, start).split(b"\n")
        except FileNotFoundError:
            self._position = 0
            return []
        self._position = end - len(incomplete)
        return lines


class TraceFollower:
    """A reader of what is appended to a trace file, which need not exist."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset: int | None = None

    def wait(self, kinds: Collection[str], limit_s: float) -> list[tuple[str, int]]:
        """Wait up to `limit_s` for new events of these kinds, and return the kind and age in nanoseconds of each.

        The age is 0 if the event has no timestamp.
        """
        deadline_s = time.monotonic() + limit_s
        quoted_kinds = [json.dumps(kind).encode() for kind in kinds]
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
        self._offset = size if self._offset is None else max(self._offset, size - _MAX_TRACE_BACKLOG_BYTES)
        if size <= self._offset:
            return []
        with self._path.open("rb") as file:
            file.seek(self._offset)
            *lines, partial_line = file.read(_MAX_TRACE_BACKLOG_BYTES).split(b"\n")
            self._offset = file.tell() - len(partial_line)
        return lines


def _parse_event(line: bytes) -> tuple[str, int]:
    """Return the kind and the age in nanoseconds of a trace event; an empty kind if the line is malformed."""
    try:
        event = json.loads(line)
        now_ns = time.monotonic_ns()
        return str(event["kind"]), max(0, now_ns - int(event.get("time_ns", now_ns)))
    except (ValueError, KeyError, TypeError):  # cut off by a kill
        return "", 0
