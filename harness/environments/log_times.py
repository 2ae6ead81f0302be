"""The file `log-times.json` of a real node: when its logs grew, and when its processes started and ended."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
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
        time_ns = None
        for mark_ns, size in reversed(self.logs.get(log, ())):  # backwards, since a program may have emptied its log
            if offset is None or size <= offset:
                break
            time_ns = mark_ns
        return time_ns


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
