"""Judge the lines that match `System.fatal_log_patterns`. The environment finds them; see `agent.log_search`."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import groupby, islice
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.log_search.literals import decode_line
from splitbrain.harness.agent.log_search.stream import CHUNK_BYTES, ELLIPSIS, MAX_LINE_BYTES, MatchedLine, SearchedLog
from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, LogPosition, failed_check
from splitbrain.harness.cluster.ledger import LOGS, Excuse, use_excuse
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import FATAL_LINES, LOG_TIMES
from splitbrain.harness.systems.base import System

_MAX_QUOTED_LINES = 10
_MAX_QUOTED_LENGTH = 300
_NOT_SEARCHED = SearchedLog(omissions=["it could not be fetched"])


class FetchedLogs(msgspec.Struct, frozen=True):
    """The logs in a run directory. `searched` has the result of the search by node, and then by the log's file name."""

    run: Path
    searched: Mapping[Node, Mapping[str, SearchedLog]] = {}

    def read_times(self, node: str) -> LogTimes:
        """Return when the node's logs grew and its processes ended. Only real nodes have such a record."""
        try:
            return untrusted.load(self.run / node / LOG_TIMES, LogTimes)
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


async def collect_logs(environment: Environment, system: System, run: Path) -> FetchedLogs:
    """Copy the logs to the run's directory, and return them with the fatal lines that the nodes have logged so far."""
    await environment.fetch(run)
    if not system.fatal_log_patterns:
        return FetchedLogs(run)
    by_node = await environment.on_all(environment.nodes, environment.search_logs)
    searched = {
        node: {PurePosixPath(log).name: by_node[node].get(log, _NOT_SEARCHED) for log in system.logs}
        for node in environment.nodes
    }
    logs = FetchedLogs(run, searched)
    logs.save_matches()
    return logs


class _Match(NamedTuple):
    """A matching line of a node's log. It is the line with the `number` in the node's `FATAL_LINES`."""

    node: Node
    log: str
    line: MatchedLine
    number: int

    @property
    def output_offset(self) -> int | None:
        """How many bytes the node had printed before. Excuses count only the bytes of `node.log`."""
        return self.line.offset if self.log == "node.log" else None


def check_log_patterns(patterns: Sequence[str], logs: FetchedLogs | None, excuses: Sequence[Excuse] = ()) -> Check:
    """Return one failure for each pattern that matches a line. Otherwise, unsearched bytes make the verdict unknown.

    So does a match that an excuse only may explain, for example because its position in the output is unknown.
    """
    if logs is None or not any(logs.searched.values()):
        return Check(Verdict.UNKNOWN, "the logs were not searched for `fatal_log_patterns`: none was fetched")

    fatal: dict[str, list[_Match]] = {pattern: [] for pattern in patterns}
    doubtful: list[_Match] = []
    for node in logs.searched:
        for number, (log, line) in enumerate(logs.list_matches(node), 1):
            match = _Match(node, log, line, number)
            verdict = _judge_match(match, excuses)
            if verdict is Verdict.INVALID:
                fatal[line.pattern].append(match)
            elif verdict is Verdict.UNKNOWN:
                doubtful.append(match)

    by_path = {f"{node}/{log}": searched for node, own in logs.searched.items() for log, searched in own.items()}
    omissions = [f"{path}: {searched.omissions[0]}" for path, searched in by_path.items() if searched.omissions]
    if failures := [_build_failure(logs, pattern, matches) for pattern, matches in fatal.items() if matches]:
        return failed_check(failures, is_complete=not omissions and not doubtful)
    if omissions:
        first, *others = (short(omission, _MAX_QUOTED_LENGTH) for omission in omissions)
        return Check(Verdict.UNKNOWN, f"not every log was searched completely: {first}", "\n".join(others))
    if doubtful:
        quote = _quote(_locate(logs, doubtful[0]), doubtful[0].line)
        return Check(Verdict.UNKNOWN, f"a log line matches a fatal pattern, but a fault may explain it: {quote}")
    exception = ", except where a fault explains it" if any(LOGS in excuse.used_by for excuse in excuses) else ""
    return Check(Verdict.VALID, f"no line of {len(by_path)} logs matches a fatal pattern{exception}")


def _judge_match(match: _Match, excuses: Sequence[Excuse]) -> Verdict:
    """Return valid if a fault certainly explains the line, unknown if a fault may explain it, and otherwise invalid."""
    candidates = [excuse for excuse in excuses if excuse.node == match.node]
    if match.output_offset is not None:
        candidates = [excuse for excuse in candidates if _was_printed_during(excuse, match.output_offset)]
    certain_first = sorted(candidates, key=lambda excuse: not excuse.is_certain)
    excuse = use_excuse(certain_first, LOGS)
    if excuse is None:
        return Verdict.INVALID
    if excuse.is_certain and match.output_offset is not None:
        return Verdict.VALID
    return Verdict.UNKNOWN


def _was_printed_during(excuse: Excuse, offset: int) -> bool:
    begin, end = excuse.output
    return begin <= offset and (end is None or offset < end)


def _locate(logs: FetchedLogs, match: _Match) -> LogPosition:
    """Return the line's position in its log or, if the fetched log does not have it, in `FATAL_LINES`."""
    with suppress(OSError):
        if number := _find_number(logs.run / match.node / match.log, match.line):
            return LogPosition(match.node, match.log, number)
    return LogPosition(match.node, FATAL_LINES, match.number)


def _find_number(path: Path, line: MatchedLine) -> int | None:
    """Return the number of the line in a log that may have been shortened; None if it is gone. Raises `OSError`."""
    # Imported here, because simulated runs need none of its imports.
    from splitbrain.harness.agent.processes.supervisor import read_gap

    if line.offset is None:
        return None
    with path.open("rb") as file:
        position = read_gap(file).to_position(line.offset)
        if position is None:
            return None
        file.seek(position)
        if line.text.removeprefix(ELLIPSIS) not in decode_line(file.readline(MAX_LINE_BYTES)):
            return None
        file.seek(0)
        chunks = iter(lambda: file.read(min(CHUNK_BYTES, position - file.tell())), b"")
        return 1 + sum(chunk.count(b"\n") for chunk in chunks)


def _quote(position: LogPosition, line: MatchedLine) -> str:
    """Return the line for a message, shortened so that the match stays visible."""
    text = line.text
    start = line.column - _MAX_QUOTED_LENGTH // 3
    if len(text) > _MAX_QUOTED_LENGTH and start > 0:
        text = f"{ELLIPSIS}{text[start:]}"
    return f"{position}: {short(text, _MAX_QUOTED_LENGTH)}"


def _build_failure(logs: FetchedLogs, pattern: str, matches: Sequence[_Match]) -> CheckFailure:
    """Return the failure of a pattern, with its first matching line in the reason and the next ones in the detail."""
    times = {node: logs.read_times(node) for node in logs.searched}

    def date(match: _Match) -> int | None:
        return times[match.node].date_byte(match.log, match.line.offset)

    by_log = groupby(matches, key=lambda match: (match.node, match.log))
    first_of_each_log = [match for _, own in by_log for match in islice(own, _MAX_QUOTED_LINES)]
    earliest = sorted(first_of_each_log, key=lambda match: date(match) or math.inf)[:_MAX_QUOTED_LINES]
    positions = [_locate(logs, match) for match in earliest]
    first, *others = (_quote(position, match.line) for position, match in zip(positions, earliest, strict=True))

    reason = f"a log line matches the fatal pattern `{short(pattern)}`: {first}"
    detail = ""
    if others:
        detail = "\n".join([f"more lines that match `{short(pattern)}`:", *(f"    {quote}" for quote in others)])
    violation = DescribedViolation(f"a line matches {pattern}", time_ns=date(earliest[0]), line=positions[0])
    return CheckFailure(reason, detail, violation)
