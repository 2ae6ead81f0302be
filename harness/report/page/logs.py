"""Excerpts from the logs of nodes: around the violation, and at the end of the run."""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from math import inf
from pathlib import Path
from typing import NamedTuple

import msgspec

from splitbrain.harness import untrusted
from splitbrain.harness.checks.logs import CitedLine, find_printed_s
from splitbrain.harness.environments.sim.programs.output import read_printed_lines
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.report.page.charts import Period
from splitbrain.harness.report.page.document import LogExcerpt, LogLine
from splitbrain.harness.run.monitors import StatusSample, find_log_offset
from splitbrain.harness.store import PRINTED_LINES
from splitbrain.harness.untrusted import BadRecord, Integer, node_files

_MAX_LINES = 40
_CONTEXT_LINES = 20
_MAX_LINE_BYTES = 1000
_SAMPLE_DELAY_MS = 1000.0
"""How long after a line was printed a sample usually has counted it."""


class _TimedLine(NamedTuple):
    """A line that was printed between two times, which are equal if the line has its own timestamp."""

    earliest_ms: float
    latest_ms: float
    text: str


class _Timestamp(msgspec.Struct):
    """The timestamp of a structured log line."""

    time_ns: Integer


_decode = msgspec.json.Decoder(_Timestamp).decode


def find_line_period(line: CitedLine, samples: Mapping[str, Sequence[StatusSample]]) -> Period | None:
    """Return about when a line was printed, or None if that is unknown."""
    if (time_s := find_printed_s(line)) is not None:
        return Period(1000 * time_s, 1000 * time_s)
    if line.path.name != "node.log":
        return None
    lines = _time_lines_by_samples(line.path, samples.get(line.path.parent.name, ()))
    timed = next(islice(lines, line.number - 1, None), None)
    return Period(timed.earliest_ms, timed.latest_ms) if timed and timed.latest_ms < inf else None


def read_cited_excerpt(line: CitedLine) -> LogExcerpt:
    """Return the line, marked, between the lines around it."""
    numbered = enumerate((text for _, text in _read_lines(line.path)), 1)
    around = islice(numbered, max(0, line.number - 1 - _CONTEXT_LINES), line.number + _CONTEXT_LINES)
    lines = [LogLine(f"{number:7}  {text}", number == line.number) for number, text in around]
    return LogExcerpt(f"{line.path.parent.name}/{line.path.name} around the fatal line", lines)


def read_log_excerpts(
    directory: Path, origin: Origin | None, samples: Mapping[str, Sequence[StatusSample]], violation: Period | None
) -> list[LogExcerpt]:
    """Return excerpts from each node's log. Nodes without one, such as those of the simulated Raft, are left out.

    The lines around the violation are found by the node's `samples`. A Raft node's lines have exact timestamps, and so
    have those of a simulated program.
    """
    excerpts = []
    for path in node_files(directory, "node.log"):
        node, around = path.parent.name, []
        printed = read_printed_lines(path.with_name(PRINTED_LINES))
        timed = [_TimedLine(line.time / 1e6, line.time / 1e6, line.text) for line in printed]
        if violation and timed:
            around = _select_lines_around(timed, violation)
        elif violation and origin and (node not in samples or path.with_name("trace.jsonl").exists()):
            around = _select_lines_around(_time_lines_by_timestamps(path, origin), violation)
        if violation and node in samples and not around:
            around = _select_lines_around(_time_lines_by_samples(path, samples[node]), violation)
        texts = map(_format_line, timed[-_MAX_LINES:]) if timed else (text for _, text in _read_lines(path))
        last = [LogLine(text) for text in deque(texts, maxlen=_MAX_LINES)]
        titled = ((f"Log of {node} around the violation", around), (f"Log of {node} at the end", last))
        excerpts += [LogExcerpt(title, lines) for title, lines in titled if lines]
    return excerpts


def _select_lines_around(lines: Iterable[_TimedLine], period: Period) -> list[LogLine]:
    """Return the lines that may have been printed in the period, marked and below a heading, between their context.

    Of a long period, these are the first and the last lines. Returns [] if there are no lines at all.
    """
    end_ms = period.end_ms or period.begin_ms
    before, last = deque[_TimedLine](maxlen=_CONTEXT_LINES), deque[_TimedLine](maxlen=_CONTEXT_LINES)
    first, after, count = list[_TimedLine](), list[_TimedLine](), 0
    for line in lines:
        if after or line.earliest_ms > end_ms:
            after.append(line)
            if len(after) == _CONTEXT_LINES:
                break
        elif count or line.latest_ms >= period.begin_ms:
            (first if count < _CONTEXT_LINES else last).append(line)
            count += 1
        else:
            before.append(line)
    if not (before or first or after):
        return []
    when = f"at {end_ms / 1000:.3f} s"
    if period.begin_ms < end_ms:
        when = f"from {period.begin_ms / 1000:.3f} s to {end_ms / 1000:.3f} s"
    heading = f"--- the violation, {when}: {'' if count else 'no '}lines from about that time ---"
    omitted = count - len(first) - len(last)
    gap = [f"--- {omitted:,} lines are left out ---"] if omitted else []
    marked = [heading, *map(_format_line, first), *gap, *map(_format_line, last)]
    return [
        *(LogLine(_format_line(line)) for line in before),
        *(LogLine(text, is_marked=True) for text in marked),
        *(LogLine(_format_line(line)) for line in after),
    ]


def _format_line(line: _TimedLine) -> str:
    """Return the line after its time in the run: exact, the time by which it was printed, or none."""
    if line.earliest_ms == line.latest_ms < inf:
        return f"{line.latest_ms / 1000:9.3f} s  {line.text}"
    when = "later" if line.latest_ms == inf else f"by {line.latest_ms / 1000:.1f} s"
    return f"{when:>11}  {line.text}"


def _time_lines_by_samples(path: Path, samples: Sequence[StatusSample]) -> Iterator[_TimedLine]:
    """Yield each line with the time of the first sample that counted it. One that none counted is later than all."""
    try:
        log = untrusted.read(path)
    except BadRecord:
        return
    placed = [(find_log_offset(log, sample.log_bytes), sample.time / 1e6) for sample in samples]
    offsets = [offset for offset, _ in placed if offset is not None]
    times_ms = [-inf, *(time_ms for offset, time_ms in placed if offset is not None), inf]
    for offset, text in _read_lines(path):
        index = bisect_right(offsets, offset)
        previous_ms, counted_ms = times_ms[index], times_ms[index + 1]
        # A check that finds no change leaves no sample, so the previous sample may be much older than the line.
        yield _TimedLine(max(previous_ms, counted_ms - _SAMPLE_DELAY_MS), counted_ms, text)


def _time_lines_by_timestamps(path: Path, origin: Origin) -> Iterator[_TimedLine]:
    """Yield the JSON lines that have a `time_ns`. Other lines, such as a traceback, get the previous time."""
    time_ms = None
    for _, text in _read_lines(path):
        with suppress(msgspec.DecodeError, RecursionError):
            time_ms = (_decode(text).time_ns - origin.wall_ns) / 1e6
        if time_ms is not None:
            yield _TimedLine(time_ms, time_ms, text)


def _read_lines(path: Path) -> Iterator[tuple[int, str]]:
    """Yield the offset and the text of each line. Long lines are cut short."""
    with path.open("rb") as file:
        offset = 0
        while line := file.readline(_MAX_LINE_BYTES):
            rest, length = line, len(line)
            while not rest.endswith(b"\n") and (rest := file.readline(_MAX_LINE_BYTES)):
                length += len(rest)
            yield offset, line.decode(errors="replace").rstrip("\r\n") + ("..." if length > len(line) + 1 else "")
            offset += length
