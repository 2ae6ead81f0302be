"""Excerpts from the logs of nodes: around a fatal line, and at the end of the run. The timeline has the rest."""

from __future__ import annotations

from collections import deque
from itertools import islice
from pathlib import Path

from splitbrain.harness.report.page.document import LogExcerpt, LogLine
from splitbrain.harness.safety.untrusted import node_files
from splitbrain.harness.stored_runs.lines import read_lines
from splitbrain.harness.stored_runs.logs import CitedLine

_MAX_LINES = 40
_CONTEXT_LINES = 20
_END_BYTES = 1 << 18


def read_cited_excerpt(line: CitedLine) -> LogExcerpt:
    """Return the line, marked, between the lines around it."""
    numbered = enumerate((text for _, text in read_lines(line.path)), 1)
    around = islice(numbered, max(0, line.number - 1 - _CONTEXT_LINES), line.number + _CONTEXT_LINES)
    lines = [LogLine(f"{number:7}  {text}", number == line.number) for number, text in around]
    return LogExcerpt(f"{line.path.parent.name}/{line.path.name} around the fatal line", lines)


def read_log_ends(run: Path) -> list[LogExcerpt]:
    """Return the last lines of each node's log. The simulated Raft has none."""
    return [
        LogExcerpt(f"Log of {path.parent.name} at the end", [LogLine(text) for _, text in last])
        for path in node_files(run, "node.log")
        if (last := deque(read_lines(path, max(0, path.stat().st_size - _END_BYTES)), maxlen=_MAX_LINES))
    ]
