"""Find the logs of a stored run. `stored_runs.lines` reads them, and `timeline.log_lines` dates their lines."""

from __future__ import annotations

import glob
import re
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.cluster.ledger import LOGS
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.safety.untrusted import node_files
from splitbrain.harness.store import FATAL_LINES, LOG_TIMES
from splitbrain.harness.stored_runs.run import SavedResults, read_json

_MAX_LOGS_PER_NODE = 20


def read_log_times(run: Path) -> dict[str, LogTimes]:
    """Return the times of each node that has them. Those of earlier releases, and simulated ones, have none."""
    return {path.parent.name: times for path in node_files(run, LOG_TIMES) if (times := read_json(path, LogTimes))}


def list_logs(run: Path) -> list[Path]:
    """Return each node's output, the other logs that its adapter names, and the copies of its fatal lines."""
    logs = [*node_files(run, "node.log"), *node_files(run, FATAL_LINES)]
    for node, times in read_log_times(run).items():
        names = sorted(times.logs.keys() - {"node.log"})[:_MAX_LOGS_PER_NODE]
        logs += filter(None, (_find_log(run, node, name) for name in names))
    return sorted(logs)


def _find_log(run: Path, node: str, name: str) -> Path | None:
    """Return the regular file of that name in the node's directory, if there is one. Both names are untrusted."""
    is_file_name = re.fullmatch(r"[^/\0]{1,200}", name) and name.strip(".")
    if not is_file_name:
        return None
    paths = {path.parent.name: path for path in node_files(run, glob.escape(name))}
    return paths.get(node)


class CitedLine(NamedTuple):
    """A line of a node's log that matched a fatal pattern. The first line has the number 1."""

    path: Path
    number: int


def find_cited_line(run: Path, results: SavedResults, check: str = LOGS) -> CitedLine | None:
    """Return the fatal line or the panic that the check cites, if there is one and the run has its log."""
    position = results.find_cited_position(check)
    if position is None:
        return None
    path = _find_log(run, position.node, position.log)
    return CitedLine(path, position.number) if path else None
