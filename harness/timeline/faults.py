"""The entries of a timeline for faults, crash points and power failures."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.nemesis.faults.events import EventFault, correct_delay
from splitbrain.harness.nemesis.faults.packets import spell_out_units
from splitbrain.harness.nemesis.impact import FaultRow, fault_rows
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import node_files
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.logs import read_log_times
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    read_events,
)
from splitbrain.harness.timeline.entry import Span, TimelineEntry, to_seconds
from splitbrain.harness.timeline.traces import read_trace_events


def build_fault_entries(run: Path, results: SavedResults) -> Iterator[Span]:
    """Yield an entry for the start and the end of each fault.

    The start is when the harness began to inject the fault: a node can still acknowledge a write just before it dies.
    """
    for row in read_fault_rows(run, results):
        text = short(f"{row.fault}: {row.resolved}")
        if not row.proved:
            text += " (no evidence)"
        start = TimelineEntry(row.begin, "fault", text)
        if row.end is None:
            yield Span(start, until_s=math.inf)
        else:
            yield Span(start, until_s=row.end)
            yield Span(TimelineEntry(row.end, "heal", f"{short(row.fault)} ends"))


def build_point_entries(results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield an entry for each fault that was injected while a node was held at a crash point."""
    for row in results.fault_rows:
        if point := row.point:
            text = short(f"{point.node} waits at `{point.name}`, on {point.path}")
            yield TimelineEntry(to_seconds(point.time_ns), "point", text, node=point.node)


def build_power_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield the moment of each power failure. That is near the end of its fault, until which writes stay volatile."""
    rows = [row for row in results.fault_rows if "lost" in (row.evidence or {})]
    times = read_log_times(run) if rows else {}
    for row in rows:
        end_s = row.begin if row.end is None else row.end
        exits_s = [time_ns / 1e9 for node in row.nodes for time_ns, _ in times.get(node, LogTimes()).exits]
        time_s = max((time_s for time_s in exits_s if row.begin <= time_s <= end_s), default=end_s)
        yield TimelineEntry(time_s, "fault", short(f"the power of {', '.join(row.nodes)} fails"))


def read_fault_rows(run: Path, results: SavedResults) -> list[FaultRow]:
    """Return the run's faults. The delay of each triggered fault is measured in its node's trace, if there is one."""
    traces = {path.parent.name: path for path in node_files(run, "trace.jsonl")}

    @cache
    def read_times_s(node: str, kind: str) -> list[float]:
        return sorted(event.time_s(results.origin) for event in read_trace_events(traces[node], [kind]))

    def measure_delay_ms(row: FaultRow, kind: str) -> float | None:
        times_s = read_times_s(row.nodes[0], kind)
        earlier_count = bisect_right(times_s, row.begin)
        if not earlier_count:
            return None
        trigger_s = times_s[earlier_count - 1]
        return (row.begin - trigger_s) * 1e3

    @cache
    def can_measure(node: str) -> bool:
        return node in traces and _has_clock_of_history(traces[node], results.origin)

    def correct(row: FaultRow) -> FaultRow:
        if row.fault != EventFault.name or not row.nodes or not can_measure(row.nodes[0]):
            return replace(row, resolved=spell_out_units(row.resolved))
        return replace(row, resolved=correct_delay(row.resolved, partial(measure_delay_ms, row)))

    return [correct(row) for row in results.fault_rows]


def _has_clock_of_history(trace: Path, origin: Origin | None) -> bool:
    """Return whether the times in the trace can be compared with those of the faults."""
    boot = next(read_trace_events(trace, ["boot"]), None)
    if boot is None:
        return False
    if origin is None:
        return boot.clock == "virtual"
    return boot.has_clock_of(origin)


def recover_faults(run: Path) -> object:
    """Return the faults in the history of a run without results, in the form of `SavedResults.faults`."""
    rows = fault_rows(read_events(run / HISTORY) or ())
    return msgspec.json.decode(msgspec.json.encode(rows))
