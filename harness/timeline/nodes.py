"""The entries of a timeline for what nodes did: elections, changes of their Raft logs, starts and exits."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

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
from splitbrain.harness.timeline.entry import TimelineEntry
from splitbrain.harness.timeline.traces import read_notable_events


def build_node_entries(run: Path, origin: Origin | None) -> Iterator[TimelineEntry]:
    """Yield an entry for each notable trace event, except first boots and events timed by another machine's clock."""
    for trace in node_files(run, "trace.jsonl"):
        for index, record in enumerate(read_notable_events(trace)):
            if not record.has_clock_of(origin):
                break
            if (index or record.kind != "boot") and (text := record.text()):
                yield TimelineEntry(record.time_s(origin), "node", short(f"{record.node} {text}"), node=record.node)


def build_election_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield an entry when a node was first seen to lead: by the samples of its status, or else around the faults."""
    claims = [(sample.time / 1e9, sample.node, sample.term if sample.leads else None) for sample in read_samples(run)]
    nodes = {node for row in results.fault_rows for leaders in row.effect.leaders for node in leaders}
    for row in () if claims else results.fault_rows:
        for time_s, leaders, term in zip((row.begin, row.end), row.effect.leaders, row.effect.terms, strict=False):
            claims += [(time_s or 0, node, term if node in leaders else None) for node in sorted(nodes)]
    terms: dict[str, int | None] = {}
    for time_s, node, led_term in sorted(claims, key=lambda claim: claim[0]):
        if led_term is not None and led_term != terms.get(node):
            yield TimelineEntry(
                time_s, "node", short(f"{node} leads" + (f" term {led_term}" if led_term else "")), node=node
            )
        # A leader that gave no answer in between has not been elected again, if its term is the same.
        terms[node] = led_term if led_term is not None else terms.get(node) or None


def build_exit_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield the exits that no fault explains. The results have the time at which each was noticed."""
    rows = convert_or_none(results.exits, list[ExitRow]) or ()
    times = read_log_times(run) if rows else {}
    for row in rows:
        exits = times.get(row.node, LogTimes()).exits
        times_s = (time_ns / 1e9 for time_ns, status in exits if row.status in (status, 128 - status))
        time_s = max((time_s for time_s in times_s if time_s <= row.time), default=row.time)
        text = f"{row.node} exits with {row.signal or f'status {row.status}'}" + (f": {row.cause}" if row.cause else "")
        yield TimelineEntry(time_s, "exit", short(text, 300), node=row.node)


def build_process_entries(run: Path, results: SavedResults) -> Iterator[TimelineEntry]:
    """Yield the starts of the nodes' processes, and the exits that faults explain."""
    known = {(entry.node, entry.time_s) for entry in build_exit_entries(run, results)}
    for node, times in read_log_times(run).items():
        yield from (
            TimelineEntry(time_ns / 1e9, "node", short(f"{node} starts"), node=node) for time_ns in times.starts
        )
        for time_ns, status in times.exits:
            if (node, time_ns / 1e9) not in known:
                yield TimelineEntry(time_ns / 1e9, "exit", short(f"{node} {describe_status(status)}"), node=node)
