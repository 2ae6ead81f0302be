"""Excerpts from the logs of nodes: around the counterexample, or else the end of the run."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import islice
from pathlib import Path

import msgspec

from splitbrain.harness.environments.base import Origin
from splitbrain.harness.report.page.data import Window
from splitbrain.harness.report.page.document import LogExcerpt
from splitbrain.harness.untrusted_files import node_files

_MOST_LINES = 40
_LONGEST_LINE = 1000
_AROUND_MS = 2000.0


class _Line(msgspec.Struct):
    """The part of a structured log line that places it in time."""

    time_ns: int


_decode = msgspec.json.Decoder(_Line).decode


def logs(directory: Path, origin: Origin | None, window: Window | None) -> list[LogExcerpt]:
    """Return an excerpt from each node's log. Nodes without one, such as simulated nodes, are left out."""
    found = []
    for path in node_files(directory, "node.log"):
        lines = _around(path, origin, window) if origin and window else []
        where = "around the failure" if lines else "at the end"
        lines = lines or _last(path)
        if lines:
            found.append(LogExcerpt(f"Log of {path.parent.name} {where}", lines))
    return found


def _around(path: Path, origin: Origin, window: Window) -> list[str]:
    """Return the lines of the seconds around the window, each with its time in the run."""
    begin_ms, end_ms = window.begin_ms - _AROUND_MS, (window.end_ms or window.begin_ms) + _AROUND_MS
    timed = ((_time_ms(line, origin), line) for line in _lines(path))
    wanted = (f"{ms:10.1f} ms  {line}" for ms, line in timed if ms is not None and begin_ms <= ms <= end_ms)
    return list(islice(wanted, _MOST_LINES))


def _last(path: Path) -> list[str]:
    return list(deque(_lines(path), maxlen=_MOST_LINES))


def _lines(path: Path) -> Iterable[str]:
    with path.open("rb") as file:
        while line := file.readline(_LONGEST_LINE):
            yield line.decode(errors="replace").rstrip("\n")


def _time_ms(line: str, origin: Origin) -> float | None:
    try:
        return (_decode(line).time_ns - origin.wall_ns) / 1e6
    except msgspec.DecodeError:
        return None
