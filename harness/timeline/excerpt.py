"""Merge a run's events with the log lines of its nodes: all of them, or the part that leads to a violation."""

from __future__ import annotations

import heapq
import math
from bisect import bisect_left
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.safety.escape import short
from splitbrain.harness.stored_runs.logs import MAX_LINE_BYTES
from splitbrain.harness.stored_runs.run import read_results
from splitbrain.harness.timeline.build import list_all_events, timeline
from splitbrain.harness.timeline.entry import TimelineEntry
from splitbrain.harness.timeline.log_lines import Line, merge_logs, rank_lines, read_logs
from splitbrain.harness.timeline.violation import Call, list_counterexample_calls

_SEARCHED_LINES, _LATEST_LINES, _TELLING_LINES, _MAX_EVENTS = 30_000, 3000, 300, 500
"""How many of the latest lines are searched for telling ones, and how many lines and events an excerpt has."""
_HIGHLIGHTED_LINES = 14
_EARLY_FAULTS = 4
_LINES_PER_CALL = 3
_LINE_LENGTH = 400
_DATING_ERROR_NS = 5_000_000
"""A line may be dated a little after what it has caused."""


class Excerpt(NamedTuple):
    """`highlights` are the indexes of the entries that fit on a screen. `line_count` is that of all the run's logs."""

    entries: Sequence[TimelineEntry]
    highlights: Collection[int]
    line_count: int

    def describe_omissions(self) -> str:
        shown = sum(entry.kind == "output" for entry in self.entries)
        if shown == self.line_count:
            return "Later events are left out."
        return f"Left out: later events, and {self.line_count - shown:,} of the {self.line_count:,} log lines."


def merge_timeline(run: Path) -> Iterator[TimelineEntry]:
    """Yield all events and log lines in the order of time. Lines whose time is unknown come last."""
    results = read_results(run)
    lines = merge_logs(read_logs(run, results.origin if results else None).values())
    entries = (_build_entry(line, 4 * MAX_LINE_BYTES) for line in lines)
    return heapq.merge(entries, list_all_events(run, results), key=attrgetter("time_s"))


def select_excerpt(run: Path, signature: Signature | None = None, end_s: float = math.inf) -> Excerpt:
    """Return what preceded the violation with that signature, by default the first; or `end_s`, if it has no time."""
    results = read_results(run)
    summary = [entry for entry in timeline(run, signature) if entry.kind not in ("output", "omitted")]
    end_s = summary[-1].time_s if summary and summary[-1].kind == "violation" and summary[-1].is_evidence else end_s
    logs = read_logs(run, results.origin if results else None).values()
    # Each log has its own share, so that a chatty node does not displace the others.
    tails = [deque[Line](maxlen=max(1, _SEARCHED_LINES // len(logs))) for _ in logs]
    count = 0
    for tail, log in zip(tails, logs, strict=True):
        for line in log:
            count += 1
            if line.time_s <= end_s + _DATING_ERROR_NS / 1e9:
                tail.append(line)
    lines = list(merge_logs(tails))
    latest = {id(line) for tail in tails for line in list(tail)[-max(1, _LATEST_LINES // len(tails)) :]}
    ranked = rank_lines(lines, _find_begin_s(summary))
    calls = (
        list_counterexample_calls(results.with_failure_first(signature), signature.checker if signature else None)
        if results
        else ()
    )
    highlighted = {*ranked[:_HIGHLIGHTED_LINES], *_find_lines_during(calls, lines)}
    telling = {*ranked[:_TELLING_LINES], *highlighted}
    marked = [
        (_build_entry(line, _LINE_LENGTH), index in highlighted)
        for index, line in enumerate(lines)
        if index in telling or id(line) in latest
    ]
    events = [entry for entry in list_all_events(run, results) if entry.time_s <= end_s][-_MAX_EVENTS:]
    known = {(entry.time_s, entry.kind) for entry in summary}
    # What followed the counterexample's first operation may be long before the last events.
    first_s = next((entry.time_s for entry in summary if entry.is_evidence), math.inf)
    early = [entry for entry in events if entry.time_s > first_s and entry.kind in ("fault", "heal")][:_EARLY_FAULTS]
    shown = early if summary else events[-_HIGHLIGHTED_LINES:]
    marked += [(entry, entry in shown) for entry in events if (entry.time_s, entry.kind) not in known]
    marked += [(entry, True) for entry in summary]
    marked.sort(key=lambda pair: pair[0].time_s)
    return Excerpt([entry for entry, _ in marked], {index for index, pair in enumerate(marked) if pair[1]}, count)


def _find_lines_during(calls: Sequence[Call], lines: Sequence[Line]) -> Iterator[int]:
    """Yield the indexes of the last lines that were printed during each of the last operations."""
    for call in calls[-_LINES_PER_CALL:]:
        if call.call_time is not None and call.return_time is not None:
            period_ns = call.call_time, call.return_time + _DATING_ERROR_NS
            first, end = (bisect_left(lines, time_ns, key=lambda line: line.time_s * 1e9) for time_ns in period_ns)
            yield from range(first, end)[-_LINES_PER_CALL:]


def _find_begin_s(summary: Sequence[TimelineEntry]) -> float:
    """Return from when on log lines are highlighted: from the first event of the summary that is no election."""
    return next((entry.time_s for entry in summary if entry.kind in ("fault", "operation")), -math.inf)


def _build_entry(line: Line, max_length: int) -> TimelineEntry:
    return TimelineEntry(line.time_s, "output", short(str(line).expandtabs(4), max_length), node=line.node)
