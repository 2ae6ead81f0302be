"""Date the log lines of a run's nodes, and pick the lines that are most likely to explain a failure.

A line gets its time from the first of these records that its log has:

1. the time that the simulator noted for each line of a program;
2. the *marks* in `log-times.json`, each of which says how many bytes the log had at some time;
3. the timestamps that the built-in Raft prints;
4. the samples of the node's status, which serve as coarser marks.
"""

from __future__ import annotations

import heapq
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from io import BytesIO
from itertools import islice
from math import inf, isfinite
from pathlib import Path
from typing import NamedTuple

import msgspec

from splitbrain.harness.agent.causes import rate_line
from splitbrain.harness.agent.processes.supervisor import LogGap, read_gap
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.environments.sim.programs.output import PrintedLine, decode_line, read_printed_lines
from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord, Integer
from splitbrain.harness.store import FATAL_LINES, PRINTED_LINES
from splitbrain.harness.stored_runs.lines import hide_in_printed_lines, read_lines
from splitbrain.harness.stored_runs.logs import CitedLine, list_logs, read_log_times
from splitbrain.harness.stored_runs.samples import read_samples

_TEMPLATE_LENGTH = 200

_Mark = tuple[int, int]
"""A time in nanoseconds, and the number of bytes that had been written to a log by then."""


class Line(NamedTuple):
    """A line that was printed by `time_s`, which is infinite if it is not known. `log` is the name of its file.

    `number` counts the lines of the file from 1. A simulated line has no number if its own time was not recorded.
    """

    time_s: float
    node: str
    log: str
    text: str
    number: int | None

    def __str__(self) -> str:
        return f"{self.node}: {self.text}" if self.log == "node.log" else f"{self.node}/{self.log}: {self.text}"


class _Timestamp(msgspec.Struct):
    """The timestamp of a line of the built-in Raft."""

    time_ns: Integer


def read_logs(run: Path, origin: Origin | None) -> dict[Path, Iterator[Line]]:
    """Return the lines of each log in the order of time."""
    times = read_log_times(run)
    samples = read_samples(run)
    logs = {}
    for path in list_logs(run):
        node = path.parent.name
        marks = times.get(node, LogTimes()).logs.get(path.name, ())
        if path.name == "node.log":
            sampled = [(sample.time, sample.log_bytes) for sample in samples if sample.node == node]
            logs[path] = _read_output(path, marks, sampled, origin)
        elif path.name != FATAL_LINES:  # it only repeats lines
            logs[path] = _time_by_marks(path, _drop_outdated_marks(marks))
    return logs


def date_line(run: Path, cited: CitedLine, origin: Origin | None) -> float | None:
    """Return when the line was printed, in seconds. None if the time is unknown."""
    for line in read_logs(run, origin).get(cited.path, ()):
        if line.number == cited.number:
            return line.time_s if isfinite(line.time_s) else None
    return None


def merge_logs(logs: Iterable[Iterable[Line]]) -> Iterator[Line]:
    return heapq.merge(*logs, key=lambda line: line.time_s)


def _read_output(path: Path, marks: Sequence[_Mark], sampled: Sequence[_Mark], origin: Origin | None) -> Iterator[Line]:
    """Return the lines of a `node.log`, dated by the most exact record that the node has."""
    if path.with_name(PRINTED_LINES).exists():
        return _read_simulated_lines(path)
    if marks:
        return _time_by_marks(path, marks)
    is_raft = path.with_name("trace.jsonl").exists()
    if origin and (is_raft or not sampled):
        return _time_by_timestamps(path, origin)
    return _time_by_marks(path, sampled)


def _read_simulated_lines(path: Path) -> Iterator[Line]:
    """Yield the lines that are not blank. Only the latest have recorded times; the others get the earliest of these."""
    node = path.parent.name
    printed = read_printed_lines(path.with_name(PRINTED_LINES))

    line_count = sum(1 for _ in _read_texts(path))
    untimed_count = max(0, line_count - len(printed))
    earliest_s = printed[0].time / 1e9 if printed else inf
    for text in islice(_read_texts(path), untimed_count):
        yield Line(earliest_s, node, path.name, text, number=None)

    for line, number in zip(hide_in_printed_lines(path, printed), _find_line_numbers(path, printed), strict=True):
        yield Line(line.time / 1e9, node, path.name, line.text, number)


def _read_texts(path: Path) -> Iterator[str]:
    return (text for _, text in read_lines(path) if text.strip())


def _find_line_numbers(path: Path, printed: Sequence[PrintedLine]) -> list[int | None]:
    """Return the number that each recorded line has in the log, or None if the log lacks the line."""
    numbers_by_text: dict[str, list[int]] = {line.text: [] for line in printed}
    with suppress(BadRecord):
        for number, text in enumerate(map(decode_line, BytesIO(untrusted.read(path))), 1):
            if text in numbers_by_text:
                numbers_by_text[text].append(number)

    # Equal lines are paired from the end, because only the latest lines of a long log are recorded.
    numbers = []
    for line in reversed(printed):
        unpaired = numbers_by_text[line.text]
        numbers.append(unpaired.pop() if unpaired else None)
    return numbers[::-1]


def _drop_outdated_marks(marks: Sequence[_Mark]) -> Sequence[_Mark]:
    """Return the marks since the log last shrank. A program may replace or empty a log that it writes itself."""
    sizes = [size for _, size in marks]
    for index in reversed(range(1, len(marks))):
        if sizes[index] < sizes[index - 1]:
            return marks[index:]
    return marks


def _time_by_marks(path: Path, marks: Sequence[_Mark]) -> Iterator[Line]:
    """Yield each line with the time of the first mark that counts its first byte."""
    # The middle of a long log has been removed, but the marks count those bytes too.
    gap = LogGap()
    with suppress(OSError), path.open("rb") as file:
        gap = read_gap(file)

    node = path.parent.name
    name = path.name
    remaining = iter(sorted(marks))
    mark_ns = -inf
    mark_bytes = 0.0
    for number, (position, text) in enumerate(read_lines(path), 1):
        while mark_bytes <= gap.to_offset(position):
            mark_ns, mark_bytes = next(remaining, (inf, inf))
        yield Line(mark_ns / 1e9, node, name, text, number)


def _time_by_timestamps(path: Path, origin: Origin) -> Iterator[Line]:
    """Yield each line with its own `time_ns`. Other lines, such as those of a traceback, get the previous time."""
    time_s = inf
    decode = msgspec.json.Decoder(_Timestamp).decode
    for number, (_, text) in enumerate(read_lines(path), 1):
        with suppress(msgspec.DecodeError, RecursionError):
            time_s = (decode(text).time_ns - origin.wall_ns) / 1e9
        yield Line(time_s, path.parent.name, path.name, text, number)


def rank_lines(lines: Sequence[Line], since_s: float) -> list[int]:
    """Return the indexes of the lines from that time on, the most telling first, and only one of those that are alike.

    Of lines with the same `rate_line`, the rarest comes first, and then the latest.
    """
    # Lines are alike if they differ only in words with digits: `n2 leads term 7` becomes `# leads term #`.
    templates = [re.sub(r"\w*\d\w*", "#", line.text[:_TEMPLATE_LENGTH]) for line in lines]
    counts = Counter(templates)
    latest = {template: index for index, template in enumerate(templates) if lines[index].time_s >= since_s}
    ratings = {index: rating for index in latest.values() if (rating := rate_line(lines[index].text))}
    return sorted(ratings, key=lambda index: (-ratings[index], counts[templates[index]], -index))
