"""Find the line that a failure of the check `log-patterns` cites, and when a simulated program printed it."""

from __future__ import annotations

import glob
import re
from pathlib import Path
from typing import NamedTuple

from splitbrain.checkers.result import Verdict
from splitbrain.harness import untrusted_files
from splitbrain.harness.environments.timestamped_output import decode_line, read_printed_lines
from splitbrain.harness.store import PRINTED_LINES
from splitbrain.harness.stored_runs.saved_run import SavedResults
from splitbrain.harness.untrusted_files import BadRecord, node_files

CHECK = "log-patterns"


class CitedLine(NamedTuple):
    """A line of a node's log that matched a fatal pattern. The first line has the number 1."""

    path: Path
    number: int


def find_cited_line(run: Path, results: SavedResults) -> CitedLine | None:
    """Return the line that the check's failure cites as `n1/node.log:12`, if it failed and the run has that log."""
    if (check := results.checks.get(CHECK)) is None or check.verdict is not Verdict.INVALID:
        return None
    if (match := re.search(r"`: ([^/\s]+)/([^/:\0]{1,200}):([1-9][0-9]{0,9}): ", check.reason)) is None:
        return None
    paths = (path for path in node_files(run, glob.escape(match[2])) if path.parent.name == match[1])
    return next((CitedLine(path, int(match[3])) for path in paths), None)


def find_printed_s(line: CitedLine | None) -> float | None:
    """Return the time at which a simulated program printed the line, or None if that was not recorded."""
    if line is None or line.path.name != "node.log":
        return None
    if not (printed := read_printed_lines(line.path.with_name(PRINTED_LINES))):
        return None
    try:
        texts = list(map(decode_line, untrusted_files.read(line.path).split(b"\n")[line.number - 1 :]))
    except BadRecord:
        return None
    # Equal lines are counted from the end, because only the latest lines of a long log have times.
    times_ns = [other.time for other in printed if texts[:1] == [other.text]]
    count = texts.count(texts[0]) if texts else 0
    return times_ns[-count] / 1e9 if 0 < count <= len(times_ns) else None
