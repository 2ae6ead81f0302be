"""Judge the lines that match `System.fatal_log_patterns`. The environment finds them; see `agent.log_search`."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import groupby, islice
from typing import NamedTuple

from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.log_search.stream import ELLIPSIS, MatchedLine
from splitbrain.harness.checks.fetched_logs import FetchedLogs
from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, LogPosition, failed_check
from splitbrain.harness.cluster.ledger import LOGS, Excuse, use_excuse
from splitbrain.harness.environments.base import Node
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import FATAL_LINES

_MAX_QUOTED_LINES = 10
_MAX_QUOTED_LENGTH = 300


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
        candidates = [excuse for excuse in candidates if excuse.covers_output(match.output_offset)]
    certain_first = sorted(candidates, key=lambda excuse: not excuse.is_certain)
    excuse = use_excuse(certain_first, LOGS)
    if excuse is None:
        return Verdict.INVALID
    if excuse.is_certain and match.output_offset is not None:
        return Verdict.VALID
    return Verdict.UNKNOWN


def _locate(logs: FetchedLogs, match: _Match) -> LogPosition:
    """Return the line's position in its log or, if the fetched log does not have it, in `FATAL_LINES`."""
    stored = logs.read_lines(match.node, match.log, match.line.offset, 1)
    if stored is not None and match.line.text.removeprefix(ELLIPSIS) in stored.lines[0]:
        return stored.position
    return LogPosition(match.node, FATAL_LINES, match.number)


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
