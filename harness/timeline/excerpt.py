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
from splitbrain.harness.stored_runs.lines import MAX_LINE_BYTES
from splitbrain.harness.stored_runs.run import read_results
from splitbrain.harness.timeline.build import list_all_events, timeline
from splitbrain.harness.timeline.entry import TimelineEntry
from splitbrain.harness.timeline.log_lines import Line, merge_logs, rank_lines, read_logs
from splitbrain.harness.timeline.violation import Call, list_counterexample_calls

_SEARCHED_LINES = 30_000
"""How many of the latest lines are searched for telling ones."""

# An excerpt has at most this many lines and events.
_LATEST_LINES = 3000
_TELLING_LINES = 300
_MAX_EVENTS = 500

# These limits keep the highlights to about a screen.
_HIGHLIGHTED_LINES = 14
_EARLY_FAULTS = 4
_LAST_CALLS = 3
_LINES_PER_CALL = 3

_LINE_LENGTH = 400
_DATING_ERROR_NS = 5_000_000
"""A line may be dated a little after what it has caused."""


class Excerpt(NamedTuple):
    """The part of a timeline that leads to a violation.

    `highlights` are the indexes of the entries that fit on a screen. `line_count` counts the lines of all the run's
    logs.
    """

    entries: Sequence[TimelineEntry]
    highlights: Collection[int]
    line_count: int

    def describe_omissions(self) -> str:
        shown = sum(entry.kind == "output" for entry in self.entries)
        if shown == self.line_count:
            return "Later events are left out."
        return f"Left out: later events, and {self.line_count - shown:,} of the {self.line_count:,} log lines."


class _Row(NamedTuple):
    entry: TimelineEntry
    is_highlighted: bool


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
    if summary and summary[-1].kind == "violation" and summary[-1].is_evidence:
        end_s = summary[-1].time_s

    calls: Sequence[Call] = ()
    if results is not None:
        check = signature.checker if signature else None
        calls = list_counterexample_calls(results.with_failure_first(signature), check)

    logs = read_logs(run, results.origin if results else None)
    tails, line_count = _read_tails(logs.values(), end_s)
    events = [entry for entry in list_all_events(run, results) if entry.time_s <= end_s]

    rows = _select_lines(tails, _find_begin_s(summary), calls)
    rows += _select_other_events(events[-_MAX_EVENTS:], summary)
    rows += [_Row(entry, is_highlighted=True) for entry in summary]
    rows.sort(key=lambda row: row.entry.time_s)
    highlights = {index for index, row in enumerate(rows) if row.is_highlighted}
    return Excerpt([row.entry for row in rows], highlights, line_count)


def _read_tails(logs: Collection[Iterator[Line]], end_s: float) -> tuple[list[list[Line]], int]:
    """Return the last lines of each log up to `end_s`, and the total number of lines in the logs."""
    tails = []
    line_count = 0
    for log in logs:
        # Each log has its own share, so that a chatty node does not displace the others.
        tail = deque[Line](maxlen=max(1, _SEARCHED_LINES // len(logs)))
        for line in log:
            line_count += 1
            if line.time_s <= end_s + _DATING_ERROR_NS / 1e9:
                tail.append(line)
        tails.append(list(tail))
    return tails, line_count


def _select_lines(tails: Sequence[Sequence[Line]], begin_s: float, calls: Sequence[Call]) -> list[_Row]:
    """Return the latest lines of each log, the most telling lines since `begin_s`, and lines during the calls."""
    if not tails:
        return []
    share = max(1, _LATEST_LINES // len(tails))
    latest_ids = {id(line) for tail in tails for line in tail[-share:]}

    lines = list(merge_logs(tails))
    ranked = rank_lines(lines, begin_s)
    highlighted = {*ranked[:_HIGHLIGHTED_LINES], *_find_lines_during(calls, lines)}
    telling = {*ranked[:_TELLING_LINES], *highlighted}
    return [
        _Row(_build_entry(line, _LINE_LENGTH), is_highlighted=index in highlighted)
        for index, line in enumerate(lines)
        if index in telling or id(line) in latest_ids
    ]


def _select_other_events(events: Sequence[TimelineEntry], summary: Sequence[TimelineEntry]) -> list[_Row]:
    """Return the events that the summary lacks."""
    highlighted = _find_early_faults(events, summary) if summary else events[-_HIGHLIGHTED_LINES:]
    summarized = {(entry.time_s, entry.kind) for entry in summary}
    others = [entry for entry in events if (entry.time_s, entry.kind) not in summarized]
    return [_Row(entry, is_highlighted=entry in highlighted) for entry in others]


def _find_early_faults(events: Sequence[TimelineEntry], summary: Sequence[TimelineEntry]) -> list[TimelineEntry]:
    """Return the faults right after the first evidence, which may be long before the faults of the summary."""
    evidence_s = next((entry.time_s for entry in summary if entry.is_evidence), math.inf)
    faults = [entry for entry in events if entry.time_s > evidence_s and entry.kind in ("fault", "heal")]
    return faults[:_EARLY_FAULTS]


def _find_lines_during(calls: Sequence[Call], lines: Sequence[Line]) -> Iterator[int]:
    """Yield the indexes of the last lines that were printed during each of the last operations."""
    for call in calls[-_LAST_CALLS:]:
        if call.call_time is not None and call.return_time is not None:
            first = bisect_left(lines, call.call_time, key=lambda line: line.time_s * 1e9)
            end = bisect_left(lines, call.return_time + _DATING_ERROR_NS, key=lambda line: line.time_s * 1e9)
            yield from range(first, end)[-_LINES_PER_CALL:]


def _find_begin_s(summary: Sequence[TimelineEntry]) -> float:
    """Return from when on log lines are highlighted: from the first fault or operation of the summary."""
    return next((entry.time_s for entry in summary if entry.kind in ("fault", "operation")), -math.inf)


def _build_entry(line: Line, max_length: int) -> TimelineEntry:
    return TimelineEntry(line.time_s, "output", short(str(line).expandtabs(4), max_length), node=line.node)
