"""The file `log-times.json` of a real node: when its logs grew, and when its processes started and ended."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate
from pathlib import PurePosixPath

import msgspec

from splitbrain.harness.safety.untrusted import Count, Integer


class LogTimes(msgspec.Struct, frozen=True):
    """The times of a node's log lines, starts and exits. Times are in nanoseconds on the history's clock.

    `logs` has, by the name of each fetched log, pairs of a time and how many bytes had been printed by then. The status
    of an exit is -N after signal N.
    """

    logs: Mapping[str, Sequence[tuple[Integer, Count]]] = {}
    starts: Sequence[Integer] = ()
    exits: Sequence[tuple[Integer, Integer]] = ()

    def date_byte(self, log: str, offset: int | None) -> int | None:
        """Return a time by which the log had its byte at this offset, or None if that is not known."""
        return None if offset is None else self.date_bytes(log, [offset])[0]

    def date_bytes(self, log: str, offsets: Iterable[int]) -> list[int | None]:
        """Do the same as `date_byte` for many offsets."""
        marks = self.logs.get(log, ())
        # A program may have emptied its log, so a size counts only if the log has never been smaller since.
        lasting_sizes = [*accumulate((size for _, size in reversed(marks)), min)][::-1]
        indexes = (bisect_right(lasting_sizes, offset) for offset in offsets)
        return [marks[index][0] if index < len(marks) else None for index in indexes]


def list_other_logs(logs: Sequence[str]) -> list[str]:
    """Return those of an adapter's logs that people read, apart from the node's own output."""
    return [name for name in logs if name not in ("node.log", "trace.jsonl")]


def parse_times(text: str, other_logs: Sequence[str], origin_ns: int) -> LogTimes:
    """Convert a supervisor's notes, given what its clock showed at the time 0 of the history."""
    events: dict[str, list[tuple[int, int]]] = {}
    for fields in map(str.split, text.split("\n")[:-1]):
        if len(fields) == 3:  # a full disk may have cut it off
            events.setdefault(fields[1], []).append((int(fields[0]) - origin_ns, int(fields[2])))
    names = (PurePosixPath(name).name for name in ("node.log", *other_logs))
    logs = {name: events.get(str(index), []) for index, name in enumerate(names)}
    return LogTimes(logs, [time_ns for time_ns, _ in events.get("start", ())], events.get("exit", ()))
