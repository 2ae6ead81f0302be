"""Choose the few lines of simulated programs that the timeline of a violation shows."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.environments.sim.programs.output import PrintedLine, read_printed_lines
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import node_files
from splitbrain.harness.store import PRINTED_LINES
from splitbrain.harness.timeline.entry import TimelineEntry, to_seconds
from splitbrain.harness.timeline.violation import MAX_OPERATIONS, Call

_MAX_PRINTED_LINES = 20
"""Printed lines have a separate limit, so that they never displace a fault."""


def build_output_entries(run: Path, window: Sequence[Call], end_s: float) -> list[TimelineEntry]:
    """Return the lines that simulated programs printed nearest to the violation, or to a call or return in `window`.

    Nodes take turns, so that a chatty one does not displace the others. One more entry counts the omitted lines.
    """
    outputs = {
        path.parent.name: [line for line in read_printed_lines(path) if line.time / 1e9 <= end_s]
        for path in node_files(run, PRINTED_LINES)
    }
    if not (lasts_s := [lines[-1].time / 1e9 for lines in outputs.values() if lines]):
        return []
    times_ns = [time_ns for op in window[-MAX_OPERATIONS:] for time_ns in (op.call_time, op.return_time) if time_ns]
    moments_s = sorted([*map(to_seconds, times_ns), max(lasts_s) if end_s == math.inf else end_s])
    ranked = [
        (turn, node, index)
        for node, lines in outputs.items()
        for turn, index in enumerate(_rank_lines(lines, moments_s)[:_MAX_PRINTED_LINES])
    ]
    shown = sorted((outputs[node][index].time, node, index) for _, node, index in sorted(ranked)[:_MAX_PRINTED_LINES])
    entries = [
        TimelineEntry(time_ns / 1e9, "output", short(f"{node}: {outputs[node][index].text}"), node=node)
        for time_ns, node, index in shown
    ]
    if omitted := sum(map(len, outputs.values())) - len(entries):
        entries.insert(0, TimelineEntry(entries[0].time_s, "omitted", f"{omitted:,} other printed lines"))
    return entries


def _rank_lines(lines: Sequence[PrintedLine], moments_s: Sequence[float]) -> list[int]:
    """Return the indexes of the lines, the nearest to any of these sorted moments first. Repeated texts come last."""

    def measure_distance_s(index: int) -> float:
        time_s = lines[index].time / 1e9
        position = bisect_left(moments_s, time_s)
        return min(abs(time_s - moment_s) for moment_s in moments_s[max(0, position - 1) : position + 1])

    indexes = sorted(range(len(lines)), key=lambda index: (measure_distance_s(index), -index))
    nearest = {lines[index].text: index for index in reversed(indexes)}
    return sorted(indexes, key=lambda index: nearest[lines[index].text] != index)
