"""The logs of a run's nodes once they are in its directory, together with what the search of the logs has found."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import accumulate, islice
from pathlib import Path, PurePosixPath
from typing import BinaryIO, NamedTuple

import msgspec

from splitbrain.harness.agent.causes import has_error_level
from splitbrain.harness.agent.log_search.literals import decode_line
from splitbrain.harness.agent.log_search.stream import CHUNK_BYTES, MAX_LINE_BYTES, MatchedLine, SearchedLog
from splitbrain.harness.checks.outcome import LogPosition
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.failures.titles import Hide, hide_secrets
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import FATAL_LINES, LOG_TIMES
from splitbrain.harness.systems.base import System, list_searched_logs

_NOT_SEARCHED = SearchedLog(omissions=["it could not be fetched"])
_LAST_BYTES = 1 << 20
"""How much of the end of a log is searched for its last error."""


class LogLines(NamedTuple):
    """Consecutive lines of a fetched log, and the position of the first."""

    position: LogPosition
    lines: list[str]


class LoggedError(NamedTuple):
    """A line that a node has logged as an error."""

    line: LogPosition
    text: str
    time_ns: int | None


class FetchedLogs(msgspec.Struct, frozen=True):
    """The logs in a run directory. `searched` has the result of the search by node, and then by the log's file name.

    `times` has the times of the logs of simulated programs. Those of real nodes are in the run directory.
    """

    run: Path
    searched: Mapping[Node, Mapping[str, SearchedLog]] = {}
    times: Mapping[Node, LogTimes] = {}

    def read_times(self, node: str) -> LogTimes:
        """Return when the node's logs grew and its processes ended, as far as that is known."""
        try:
            return self.times.get(node) or untrusted.load(self.run / node / LOG_TIMES, LogTimes)
        except BadRecord:
            return LogTimes()

    def list_matches(self, node: Node) -> list[tuple[str, MatchedLine]]:
        """Return the matching lines of a node, each with the name of its log, in the order of `FATAL_LINES`."""
        return [(log, line) for log, searched in self.searched[node].items() for line in searched.matches]

    def save_matches(self) -> None:
        """Write `FATAL_LINES` for each node that has any. Their logs may have been shortened or replaced."""
        for node in self.searched:
            if matches := self.list_matches(node):
                with suppress(OSError):  # the results quote the first lines anyway
                    text = "".join(f"{line.text}\n" for _, line in matches)
                    (self.run / node / FATAL_LINES).write_text(text, encoding="utf-8")

    def read_lines(self, node: Node, log: str, offset: int | None, count: int) -> LogLines | None:
        """Return up to `count` lines from this offset of the log on; None if the log has been shortened there."""
        # Imported here, because simulated runs need none of its imports.
        from splitbrain.harness.agent.processes.supervisor import read_gap

        with suppress(OSError), (self.run / node / log).open("rb") as file:
            position = None if offset is None else read_gap(file).to_position(offset)
            if position is None:
                return None
            number = _count_lines(file, position) + 1
            lines = [*map(decode_line, islice(iter(lambda: file.readline(MAX_LINE_BYTES), b""), count))]
            return LogLines(LogPosition(node, log, number), lines) if lines else None
        return None

    def list_last_errors(self, node: Node, until_ns: float) -> Iterator[LoggedError]:
        """Yield the last error until that time of each of the node's logs that has one."""
        for log in self.searched[node]:
            errors = {offset: text for offset, text in _read_last_lines(self.run / node / log) if has_error_level(text)}
            times_ns = dict(zip(errors, self.read_times(node).date_bytes(log, errors), strict=True))
            last = max((offset for offset, time_ns in times_ns.items() if (time_ns or 0) <= until_ns), default=None)
            if last is not None and (found := self.read_lines(node, log, last, 1)):
                yield LoggedError(found.position, errors[last].strip(), times_ns[last])


def _count_lines(file: BinaryIO, end: int) -> int:
    """Return the number of newlines before a position, and leave the file there."""
    file.seek(0)
    return sum(chunk.count(b"\n") for chunk in iter(lambda: file.read(min(CHUNK_BYTES, end - file.tell())), b""))


def _read_last_lines(path: Path) -> list[tuple[int, str]]:
    """Return the last lines of a log, each with the number of bytes that had been logged before it."""
    from splitbrain.harness.agent.processes.supervisor import read_gap

    with suppress(OSError), path.open("rb") as file:
        gap = read_gap(file)
        start = file.seek(max(0, path.stat().st_size - _LAST_BYTES))
        lines = file.readlines()
        offsets = accumulate(map(len, lines), initial=gap.to_offset(start))
        return [(offset, decode_line(line)) for offset, line in zip(offsets, lines, strict=False)][bool(start) :]
    return []


async def collect_logs(environment: Environment, system: System, run: Path, hide: Hide = str) -> FetchedLogs:
    """Copy the logs to the run's directory, and return them with the reports and the fatal lines that they have."""
    await environment.fetch(run)
    searched = {}
    for node in environment.nodes:
        if (own := await environment.search_logs(node)) is not None:
            names = list_searched_logs(system)
            searched[node] = {PurePosixPath(log).name: _select(own, log, system, hide) for log in names}
    logs = FetchedLogs(run, searched, environment.get_log_times())
    logs.save_matches()
    return logs


def _select(own: Mapping[str, SearchedLog], log: str, system: System, hide: Hide) -> SearchedLog:
    """Return the result for one log. The fatal patterns apply only to the logs that the adapter lists."""
    searched = own.get(log, _NOT_SEARCHED)
    reports = [logged._replace(report=hide_secrets(logged.report, hide)) for logged in searched.reports]
    return searched._replace(matches=searched.matches if log in system.logs else (), reports=reports)
