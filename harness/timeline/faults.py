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
from splitbrain.harness.nemesis.impact import FaultRow, fault_rows
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import node_files
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.logs import read_log_times
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    read_events,
)
from splitbrain.harness.timeline.entry import TimelineEntry
from splitbrain.harness.timeline.traces import read_trace_events


def build_fault_entries(run: Path, results: SavedResults) -> Iterator[tuple[TimelineEntry, float]]:
    """Yield an entry for the start and the end of each fault, with the time until which the entry is relevant.

    The start is when the harness began to inject the fault: a node can still acknowledge a write just before it dies.
    """
    for row in read_fault_rows(run, results):
        text = short(f"{row.fault}: {row.resolved}") + ("" if row.proved else " (no evidence)")
        yield TimelineEntry(row.begin, "fault", text), math.inf if row.end is None else row.end
        if row.end is not None:
            yield TimelineEntry(row.end, "heal", f"{short(row.fault)} ends"), -math.inf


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

    def measure_ms(row: FaultRow, kind: str) -> float | None:
        times_s = read_times_s(row.nodes[0], kind)
        count = bisect_right(times_s, row.begin)
        return (row.begin - times_s[count - 1]) * 1e3 if count else None

    @cache
    def can_measure(node: str) -> bool:
        boot = next(read_trace_events(traces[node], ["boot"]), None) if node in traces else None
        return boot is not None and (boot.has_clock_of(results.origin) if results.origin else boot.clock == "virtual")

    return [
        replace(row, resolved=correct_delay(row.resolved, partial(measure_ms, row)))
        if row.fault == EventFault.name and row.nodes and can_measure(row.nodes[0])
        else row
        for row in results.fault_rows
    ]


def recover_faults(run: Path) -> object:
    """Return the faults of a run that has no results, as those would have them."""
    return msgspec.json.decode(msgspec.json.encode(fault_rows(read_events(run / HISTORY) or ())))
