"""Excerpts from the logs of nodes: around the counterexample, or else the end of the run."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import islice
from pathlib import Path

import msgspec

from splitbrain.harness.environments.base import Origin
from splitbrain.harness.report.page.chart_data_types import CounterexamplePeriod
from splitbrain.harness.report.page.document import LogExcerpt
from splitbrain.harness.untrusted_files import node_files

_MAX_LINES = 40
_MAX_LINE_BYTES = 1000
_MARGIN_MS = 2000.0


class _LogLine(msgspec.Struct):
    """The timestamp of a structured log line."""

    time_ns: int


_decode = msgspec.json.Decoder(_LogLine).decode


def read_log_excerpts(directory: Path, origin: Origin | None, period: CounterexamplePeriod | None) -> list[LogExcerpt]:
    """Return an excerpt from each node's log. Nodes without one, such as simulated nodes, are left out.

    It covers `period` if the log has timed lines there, and is otherwise the end of the log.
    """
    excerpts = []
    for path in node_files(directory, "node.log"):
        lines = _read_lines_around(path, origin, period) if origin and period else []
        position = "around the failure" if lines else "at the end"
        lines = lines or _read_last_lines(path)
        if lines:
            excerpts.append(LogExcerpt(f"Log of {path.parent.name} {position}", lines))
    return excerpts


def _read_lines_around(path: Path, origin: Origin, period: CounterexamplePeriod) -> list[str]:
    """Return up to `_MAX_LINES` log lines within `_MARGIN_MS` of the period, prefixed with their run times."""
    begin_ms, end_ms = period.begin_ms - _MARGIN_MS, (period.end_ms or period.begin_ms) + _MARGIN_MS
    timed = ((_parse_time_ms(line, origin), line) for line in _read_lines(path))
    selected = (f"{ms:10.1f} ms  {line}" for ms, line in timed if ms is not None and begin_ms <= ms <= end_ms)
    return list(islice(selected, _MAX_LINES))


def _read_last_lines(path: Path) -> list[str]:
    return list(deque(_read_lines(path), maxlen=_MAX_LINES))


def _read_lines(path: Path) -> Iterable[str]:
    with path.open("rb") as file:
        while line := file.readline(_MAX_LINE_BYTES):
            yield line.decode(errors="replace").rstrip("\n")


def _parse_time_ms(line: str, origin: Origin) -> float | None:
    """Return the time of a JSON log line in milliseconds since the run began, or None if it cannot be parsed."""
    try:
        return (_decode(line).time_ns - origin.wall_ns) / 1e6
    except msgspec.DecodeError:
        return None
