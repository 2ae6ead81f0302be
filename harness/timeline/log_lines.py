"""Date the log lines of a run's nodes, and pick those that are most likely to explain a failure."""

from __future__ import annotations

import heapq
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import NamedTuple

import msgspec

from splitbrain.harness.agent.causes import rate_line
from splitbrain.harness.agent.processes.supervisor import HEAD_BYTES, MAX_GAP_BYTES, find_gap
from splitbrain.harness.environments.sim.programs.output import decode_line, read_printed_lines
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord, Integer
from splitbrain.harness.store import PRINTED_LINES
from splitbrain.harness.stored_runs.logs import CitedLine, list_logs, read_lines, read_log_times
from splitbrain.harness.stored_runs.samples import read_samples

_TEMPLATE_LENGTH = 200


class Line(NamedTuple):
    """A line that was printed by `time_s`, which is infinite if it is not known. `log` is the name of its file."""

    time_s: float
    node: str
    log: str
    text: str

    def __str__(self) -> str:
        return f"{self.node}: {self.text}" if self.log == "node.log" else f"{self.node}/{self.log}: {self.text}"


class _Timestamp(msgspec.Struct):
    """The timestamp of a line of the built-in Raft."""

    time_ns: Integer


def read_logs(run: Path, origin: Origin | None) -> dict[Path, Iterator[Line]]:
    """Return the lines of each log in the order of time, by the most exact record of that."""
    times = read_log_times(run)
    samples = read_samples(run)
    logs = {}
    for path in list_logs(run):
        node = path.parent.name
        is_output = path.name == "node.log"
        marks = times[node].logs.get(path.name) if node in times else None
        sampled = [(sample.time, sample.log_bytes) for sample in samples if sample.node == node and is_output]
        if is_output and path.with_name(PRINTED_LINES).exists():
            logs[path] = _read_simulated_lines(path)
        elif not marks and origin and is_output and (not sampled or path.with_name("trace.jsonl").exists()):
            logs[path] = _time_by_timestamps(path, origin)
        else:
            logs[path] = _time_by_marks(path, marks or sampled)
    return logs


def merge_logs(logs: Iterable[Iterable[Line]]) -> Iterator[Line]:
    return heapq.merge(*logs, key=lambda line: line.time_s)


def _read_simulated_lines(path: Path) -> Iterator[Line]:
    """Only the latest lines of a long log have times. The others were printed by the first of these."""
    node = path.parent.name
    printed = read_printed_lines(path.with_name(PRINTED_LINES))
    untimed = sum(bool(text.strip()) for _, text in read_lines(path)) - len(printed)
    for _, text in zip(range(untimed), (text for _, text in read_lines(path) if text.strip()), strict=False):
        yield Line(printed[0].time / 1e9 if printed else inf, node, path.name, text)
    yield from (Line(line.time / 1e9, node, path.name, line.text) for line in printed)


def _time_by_marks(path: Path, marks: Sequence[tuple[int, int]]) -> Iterator[Line]:
    """Yield each line with the time of the first mark that counts it. A mark has a time and a number of bytes."""
    tail_offset = removed = 0
    with suppress(OSError), path.open("rb") as file:
        file.seek(HEAD_BYTES)
        tail_offset, removed = find_gap(file.read(MAX_GAP_BYTES))
    # The program may have replaced or emptied one of its other logs. Only the marks since then apply.
    first = max((index for index in range(1, len(marks)) if marks[index][1] < marks[index - 1][1]), default=0)
    remaining = iter(sorted(marks if path.name == "node.log" else marks[first:]))
    node = path.parent.name
    name = path.name
    time_s = -inf
    end = 0.0
    for offset, text in read_lines(path):
        while end <= (offset + removed if offset >= tail_offset else offset):
            time_ns, end = next(remaining, (inf, inf))
            time_s = time_ns / 1e9
        yield Line(time_s, node, name, text)


def _time_by_timestamps(path: Path, origin: Origin) -> Iterator[Line]:
    """Lines without a `time_ns`, such as a traceback, get the previous time."""
    time_s = None
    decode = msgspec.json.Decoder(_Timestamp).decode
    for _, text in read_lines(path):
        with suppress(msgspec.DecodeError, RecursionError):
            time_s = (decode(text).time_ns - origin.wall_ns) / 1e9
        yield Line(inf if time_s is None else time_s, path.parent.name, path.name, text)


def rank_lines(lines: Sequence[Line], since_s: float) -> list[int]:
    """Return the indexes of the lines from that time on, the most telling first, and only one of those that are alike.

    Of lines with the same `rate_line`, the rarest comes first, and then the latest.
    """
    templates = [re.sub(r"\w*\d\w*", "#", line.text[:_TEMPLATE_LENGTH]) for line in lines]
    counts = Counter(templates)
    latest = {template: index for index, template in enumerate(templates) if lines[index].time_s >= since_s}
    ratings = {index: rating for index in latest.values() if (rating := rate_line(lines[index].text))}
    return sorted(ratings, key=lambda index: (-ratings[index], counts[templates[index]], -index))


def find_printed_s(line: CitedLine | None) -> float | None:
    """Return the time at which a simulated program printed the line, or None if that was not recorded."""
    if line is None or line.path.name != "node.log":
        return None
    if not (printed := read_printed_lines(line.path.with_name(PRINTED_LINES))):
        return None
    try:
        texts = list(map(decode_line, untrusted.read(line.path).split(b"\n")[line.number - 1 :]))
    except BadRecord:
        return None
    # Equal lines are counted from the end, because only the latest lines of a long log have times.
    times_ns = [other.time for other in printed if texts[:1] == [other.text]]
    count = texts.count(texts[0]) if texts else 0
    return times_ns[-count] / 1e9 if 0 < count <= len(times_ns) else None
