"""Check the fetched logs of a run for lines that match `System.fatal_log_patterns`."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, LogPosition, failed_check
from splitbrain.harness.cluster.ledger import LOGS, Excuse, use_excuse
from splitbrain.harness.environments.log_times import LogTimes
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import LOG_TIMES

_MAX_LINE_BYTES = 1 << 20
"""A longer line is searched in pieces."""
_MAX_QUOTED_LINES = 10
_MAX_QUOTED_LENGTH = 300


class FetchedLogs(msgspec.Struct, frozen=True):
    """The logs in a run directory, by paths such as `n1/node.log`, each with its size; None if it was not fetched.

    Local nodes write to these very files. What they print while they are torn down lies beyond the size.
    """

    run: Path
    sizes: Mapping[str, int | None]

    def read_times(self, node: str) -> LogTimes:
        """Return when the node's logs grew and its processes ended. Only real nodes have such a record."""
        try:
            return untrusted.load(self.run / node / LOG_TIMES, LogTimes)
        except BadRecord:
            return LogTimes()


def measure_logs(run: Path, nodes: Sequence[str], logs: Sequence[str]) -> FetchedLogs:
    """Return the current sizes of these logs of all nodes."""
    names = [f"{node}/{PurePosixPath(log).name}" for node in nodes for log in logs]
    return FetchedLogs(run, {name: (run / name).stat().st_size if (run / name).is_file() else None for name in names})


class _Match(NamedTuple):
    """A line that matches a pattern. `offset` counts the bytes that the node had printed before, if that is known.

    The line had been printed by `time_ns`, if that is known.
    """

    pattern: str
    position: LogPosition
    text: str
    offset: int | None
    time_ns: int | None

    @property
    def quote(self) -> str:
        return f"{self.position}: {self.text}"


def check_log_patterns(patterns: Sequence[str], logs: FetchedLogs | None, excuses: Sequence[Excuse] = ()) -> Check:
    """Return one failure for each pattern that matches a line. Otherwise, a missing log makes the verdict unknown.

    So does a match that an excuse only may explain, for example because its position in the output is unknown.
    """
    if logs is None or not logs.sizes:
        return Check(Verdict.UNKNOWN, "the logs were not searched for `fatal_log_patterns`: none was fetched")

    fatal: dict[str, list[_Match]] = {pattern: [] for pattern in patterns}
    doubtful: str | None = None
    missing = [name for name, size in logs.sizes.items() if size is None]
    for name, size in logs.sizes.items():
        if not size:
            continue
        try:
            for match in _find_matches(logs, name, size, patterns):
                verdict = _judge_match(match, excuses)
                if verdict is Verdict.INVALID:
                    earliest_first = sorted([*fatal[match.pattern], match], key=lambda each: each.time_ns or math.inf)
                    fatal[match.pattern] = earliest_first[:_MAX_QUOTED_LINES]
                elif verdict is Verdict.UNKNOWN and doubtful is None:
                    doubtful = match.quote
        except OSError:
            missing.append(name)

    if failures := [_build_failure(pattern, matches) for pattern, matches in fatal.items() if matches]:
        return failed_check(failures, is_complete=not missing and doubtful is None)
    if missing:
        return Check(Verdict.UNKNOWN, f"not every log was searched: {', '.join(missing)} could not be fetched")
    if doubtful is not None:
        return Check(Verdict.UNKNOWN, f"a log line matches a fatal pattern, but a fault may explain it: {doubtful}")
    exception = ", except where a fault explains it" if any(LOGS in excuse.used_by for excuse in excuses) else ""
    return Check(Verdict.VALID, f"no line of {len(logs.sizes)} logs matches a fatal pattern{exception}")


def _judge_match(match: _Match, excuses: Sequence[Excuse]) -> Verdict:
    """Return valid if a fault certainly explains the line, unknown if a fault may explain it, and otherwise invalid."""
    candidates = [excuse for excuse in excuses if excuse.node == match.position.node]
    if match.offset is not None:
        candidates = [excuse for excuse in candidates if _was_printed_during(excuse, match.offset)]
    certain_first = sorted(candidates, key=lambda excuse: not excuse.is_certain)
    excuse = use_excuse(certain_first, LOGS)
    if excuse is None:
        return Verdict.INVALID
    if excuse.is_certain and match.offset is not None:
        return Verdict.VALID
    return Verdict.UNKNOWN


def _was_printed_during(excuse: Excuse, offset: int) -> bool:
    begin, end = excuse.output
    return begin <= offset and (end is None or offset < end)


def _find_matches(logs: FetchedLogs, name: str, size: int, patterns: Sequence[str]) -> Iterator[_Match]:
    """Yield the matches in the first `size` bytes of a log. Raises `OSError`."""
    # Imported here, because simulated runs need none of its imports.
    from splitbrain.harness.agent.processes.supervisor import HEAD_BYTES, MAX_GAP_BYTES, find_gap, is_gap_marker

    expressions = [re.compile(pattern) for pattern in dict.fromkeys(patterns)]
    number = 1
    position = 0
    node, _, log = name.partition("/")
    times = logs.read_times(node)
    with (logs.run / name).open("rb") as file:
        file.seek(HEAD_BYTES)
        gap_end, removed = find_gap(file.read(MAX_GAP_BYTES))
        file.seek(0)
        while data := file.readline(min(size - position, _MAX_LINE_BYTES)):
            line = data.decode(errors="replace").rstrip("\r\n")
            # Excuses count only the bytes of `node.log`. The middle of a long log is replaced by a gap, which keeps
            # some matching lines but not their offsets.
            if log != "node.log" or HEAD_BYTES <= position < gap_end:
                offset = None
            elif position >= gap_end:
                offset = position + removed
            else:
                offset = position
            for expression in expressions:
                if (match := expression.search(line)) is not None and not is_gap_marker(line):
                    time_ns = times.date_byte(log, offset if log == "node.log" else position)
                    text = _quote(line, match.start())
                    yield _Match(expression.pattern, LogPosition(node, log, number), text, offset, time_ns)
            position += len(data)
            if data.endswith(b"\n"):
                number += 1


def _quote(line: str, position: int) -> str:
    """Return the line for a message, shortened so that the match at `position` stays visible."""
    start = position - _MAX_QUOTED_LENGTH // 3
    if len(line) > _MAX_QUOTED_LENGTH and start > 0:
        line = f"...{line[start:]}"
    return short(line, _MAX_QUOTED_LENGTH)


def _build_failure(pattern: str, matches: Sequence[_Match]) -> CheckFailure:
    """Return the failure of a pattern, with its first matching line in the reason and the next ones in the detail."""
    first, *others = matches
    reason = f"a log line matches the fatal pattern `{short(pattern)}`: {first.quote}"
    detail = ""
    if others:
        detail = "\n".join([f"more lines that match `{short(pattern)}`:", *(f"    {match.quote}" for match in others)])
    violation = DescribedViolation(f"a line matches {pattern}", time_ns=first.time_ns, line=first.position)
    return CheckFailure(reason, detail, violation)
