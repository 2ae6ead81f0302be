"""Choose the few lines of simulated programs that the timeline of a violation shows."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Mapping, Sequence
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

    One more entry counts the omitted lines.
    """
    outputs = {
        path.parent.name: [line for line in read_printed_lines(path) if line.time / 1e9 <= end_s]
        for path in node_files(run, PRINTED_LINES)
    }
    line_count = sum(map(len, outputs.values()))
    if not line_count:
        return []

    if end_s == math.inf:  # the last line stands in for a violation that has no time
        end_s = max(lines[-1].time / 1e9 for lines in outputs.values() if lines)
    moments_s = [end_s]
    for op in window[-MAX_OPERATIONS:]:
        moments_s += [to_seconds(time_ns) for time_ns in (op.call_time, op.return_time) if time_ns]

    entries = [
        TimelineEntry(line.time / 1e9, "output", short(f"{node}: {line.text}"), node=node)
        for node, line in _choose_lines(outputs, sorted(moments_s))
    ]
    if omitted := line_count - len(entries):
        entries.insert(0, TimelineEntry(entries[0].time_s, "omitted", f"{omitted:,} other printed lines"))
    return entries


def _choose_lines(
    outputs: Mapping[str, Sequence[PrintedLine]], moments_s: Sequence[float]
) -> list[tuple[str, PrintedLine]]:
    """Return the best lines with their nodes, in the order of time.

    Nodes take turns, so that a chatty node does not displace the others.
    """
    candidates = []
    for node, lines in outputs.items():
        best = _rank_lines(lines, moments_s)[:_MAX_PRINTED_LINES]
        candidates += [(turn, node, index) for turn, index in enumerate(best)]
    chosen = sorted(candidates)[:_MAX_PRINTED_LINES]
    by_time = sorted((outputs[node][index].time, node, index) for _, node, index in chosen)
    return [(node, outputs[node][index]) for _, node, index in by_time]


def _rank_lines(lines: Sequence[PrintedLine], moments_s: Sequence[float]) -> list[int]:
    """Return the indexes of the lines, the nearest to any of these sorted moments first. Repeated texts come last."""

    def measure_distance_s(index: int) -> float:
        time_s = lines[index].time / 1e9
        position = bisect_left(moments_s, time_s)
        neighbours_s = moments_s[max(0, position - 1) : position + 1]
        return min(abs(time_s - moment_s) for moment_s in neighbours_s)

    nearest_by_text: dict[str, int] = {}
    repeats = []
    for index in sorted(range(len(lines)), key=lambda index: (measure_distance_s(index), -index)):
        if lines[index].text in nearest_by_text:
            repeats.append(index)
        else:
            nearest_by_text[lines[index].text] = index
    return [*nearest_by_text.values(), *repeats]
