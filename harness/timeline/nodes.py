"""The entries of a timeline for what nodes did: elections, changes of their Raft logs, starts and exits."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.checks.node_exits import ExitRow
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.nodes.location import describe_status
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import node_files
from splitbrain.harness.stored_runs.logs import read_log_times
from splitbrain.harness.stored_runs.run import (
    SavedResults,
    convert_or_none,
)
from splitbrain.harness.stored_runs.samples import read_samples
from splitbrain.harness.timeline.entry import MAX_CAUSE_LENGTH, TimelineEntry
from splitbrain.harness.timeline.traces import read_notable_events


def build_node_entries(run: Path, origin: Origin | None) -> Iterator[TimelineEntry]:
    """Yield an entry for each notable trace event, except first boots and events timed by another machine's clock."""
    for trace in node_files(run, "trace.jsonl"):
        for index, record in enumerate(read_notable_events(trace)):
            if not record.has_clock_of(origin):
                break
            if index == 0 and record.kind == "boot":
                continue
            if text := record.text():
                yield TimelineEntry(record.time_s(origin), "node", short(f"{record.node} {text}"), node=record.node)


class _Sighting(NamedTuple):
    """What a node reported at some time. `led_term` is None unless it led, and 0 if the system has no terms."""

    time_s: float
    node: str
    led_term: int | None


def build_election_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield an entry when a node was first seen to lead: by the samples of its status, or else around the faults."""
    sightings = _read_sampled_sightings(run) or _list_sightings_around_faults(results)
    last_terms: dict[str, int] = {}
    for time_s, node, led_term in sorted(sightings, key=lambda sighting: sighting.time_s):
        if led_term is None:
            # A leader that gave no answer in between has not been elected again, if its term is the same. Without
            # terms, such a break is the only sign of a new election.
            if last_terms.get(node) == 0:
                del last_terms[node]
        elif led_term != last_terms.get(node):
            last_terms[node] = led_term
            text = f"{node} leads term {led_term}" if led_term else f"{node} leads"
            yield TimelineEntry(time_s, "node", short(text), node=node)


def _read_sampled_sightings(run: Path) -> list[_Sighting]:
    return [
        _Sighting(sample.time / 1e9, sample.node, sample.term if sample.leads else None) for sample in read_samples(run)
    ]


def _list_sightings_around_faults(results: SavedResults) -> list[_Sighting]:
    """Return a sighting at the start and at the end of each fault, for each node that ever led."""
    rows = results.fault_rows
    nodes = sorted({node for row in rows for leaders in row.effect.leaders for node in leaders})
    sightings = []
    for row in rows:
        for time_s, leaders, term in zip((row.begin, row.end), row.effect.leaders, row.effect.terms, strict=False):
            sightings += [_Sighting(time_s or 0, node, term if node in leaders else None) for node in nodes]
    return sightings


def build_exit_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield the exits that no fault explains."""
    rows = convert_or_none(results.exits, list[ExitRow])
    if not rows:
        return
    times = read_log_times(run)
    for row in rows:
        how = row.signal or f"status {row.status}"
        text = f"{row.node} exits with {how}"
        if row.cause:
            text += f": {row.cause}"
        time_s = _date_exit(row, times.get(row.node, LogTimes()))
        yield TimelineEntry(time_s, "exit", short(text, MAX_CAUSE_LENGTH), node=row.node)


def _date_exit(row: ExitRow, times: LogTimes) -> float:
    """Return when the process exited. The row only has the later time at which the harness noticed the exit."""
    # For signal N, the row has the status 128 + N, whereas `times` may have -N.
    exits_s = [time_ns / 1e9 for time_ns, status in times.exits if row.status in (status, 128 - status)]
    return max((time_s for time_s in exits_s if time_s <= row.time), default=row.time)


def build_process_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield the starts of the nodes' processes, and the exits that faults explain."""
    unexplained = {(entry.node, entry.time_s) for entry in build_exit_entries(run, results)}
    for node, times in read_log_times(run).items():
        for time_ns in times.starts:
            yield TimelineEntry(time_ns / 1e9, "node", short(f"{node} starts"), node=node)
        for time_ns, status in times.exits:
            if (node, time_ns / 1e9) not in unexplained:
                yield TimelineEntry(time_ns / 1e9, "exit", short(f"{node} {describe_status(status)}"), node=node)
