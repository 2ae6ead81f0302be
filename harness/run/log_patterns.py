"""Check the fetched logs of a run for lines that match `System.fatal_log_patterns`."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.escape import short
from splitbrain.harness.run.check_result import Check, Failure, failed_check
from splitbrain.harness.run.violation_records import DescribedViolation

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


def measure_logs(run: Path, nodes: Sequence[str], logs: Sequence[str]) -> FetchedLogs:
    """Return the current sizes of these logs of all nodes."""
    names = [f"{node}/{PurePosixPath(log).name}" for node in nodes for log in logs]
    return FetchedLogs(run, {name: (run / name).stat().st_size if (run / name).is_file() else None for name in names})


def check_log_patterns(patterns: Sequence[str], logs: FetchedLogs | None) -> Check:
    """Return one failure for each pattern that matches a line. Otherwise, a missing log makes the verdict unknown."""
    from splitbrain.harness.agent.node_supervisor import is_gap_marker  # simulated runs need none of its imports

    if logs is None or not logs.sizes:
        return Check(Verdict.UNKNOWN, "the logs were not searched for `fatal_log_patterns`: none was fetched")
    expressions = [re.compile(pattern) for pattern in dict.fromkeys(patterns)]
    quotes: dict[str, list[str]] = {}
    missing = [name for name, size in logs.sizes.items() if size is None]
    for name, size in logs.sizes.items():
        try:
            for number, line in _read_lines(logs.run / name, size) if size else ():
                for expression in expressions:
                    if (match := expression.search(line)) is not None and not is_gap_marker(line):
                        quoted = quotes.setdefault(expression.pattern, [])
                        if len(quoted) < _MAX_QUOTED_LINES:
                            quoted.append(f"{name}:{number}: {_quote(line, match.start())}")
        except OSError:
            missing.append(name)
    if quotes:
        failures = [_build_failure(pattern, quotes[pattern]) for pattern in patterns if pattern in quotes]
        return failed_check(failures, is_complete=not missing)
    if missing:
        return Check(Verdict.UNKNOWN, f"not every log was searched: {', '.join(missing)} could not be fetched")
    return Check(Verdict.VALID, f"no line of {len(logs.sizes)} logs matches a fatal pattern")


def _read_lines(path: Path, size: int) -> Iterator[tuple[int, str]]:
    """Yield the lines in the first `size` bytes of a file, with their numbers. Raises `OSError`."""
    number = 1
    with path.open("rb") as file:
        while line := file.readline(min(size, _MAX_LINE_BYTES)):
            yield number, line.decode(errors="replace").rstrip("\r\n")
            size -= len(line)
            number += line.endswith(b"\n")


def _quote(line: str, position: int) -> str:
    """Return the line for a message, shortened so that the match at `position` stays visible."""
    start = max(position - _MAX_QUOTED_LENGTH // 3, 0) if len(line) > _MAX_QUOTED_LENGTH else 0
    return short(f"{'...' if start else ''}{line[start:]}", _MAX_QUOTED_LENGTH)


def _build_failure(pattern: str, quotes: Sequence[str]) -> Failure:
    """Return the failure of a pattern, with its first matching line in the reason and the next ones in the detail."""
    first, *others = quotes
    detail = "\n".join([f"more lines that match `{short(pattern)}`:", *(f"    {quote}" for quote in others)])
    reason = f"a log line matches the fatal pattern `{short(pattern)}`: {first}"
    return Failure(reason, detail if others else "", DescribedViolation(f"a line matches {pattern}"))
