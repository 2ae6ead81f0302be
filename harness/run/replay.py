"""Build the test for a replay, find where two runs first differ, and count how often a failure reproduces.

The simulator repeats a run exactly from its definition, so the digests must be equal. Timing on real nodes is never the
same twice, so there the recorded fault schedule is injected again, as many times as requested.

`harness.commands.replay` runs the tests and prints the output.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import BinaryIO

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.escape import short
from splitbrain.harness.failure_rate_bound import upper_bound
from splitbrain.harness.failure_signature import Signature, all_signatures, legacy_signature, signature_of
from splitbrain.harness.options import OPTIONS
from splitbrain.harness.run.artefact import Artefact, first_signature
from splitbrain.harness.run.judge import Results
from splitbrain.harness.store import HISTORY
from splitbrain.harness.test import Test, with_schedule
from splitbrain.harness.untrusted_files import BadRecord, require_file
from splitbrain.harness.version import VERSION

GOOD, BAD, CANNOT_TELL = 0, 1, 125
"""The exit codes that `git bisect run` understands."""

_CONFIDENCE = 0.95
_MAX_LINE_BYTES = 1 << 20


def is_exact_replay(artefact: Artefact, environment: str) -> bool:
    """Return whether a replay in that environment repeats the run exactly, not just its faults."""
    return environment == artefact.definition.environment == SimEnvironment.name


def build_replay_test(artefact: Artefact, environment: str, number: int, aim_anew: bool = False) -> Test:
    """Return the test for replay `number`, counted from 0.

    In the simulator, replay `number` uses the recorded seed plus `number`. With `aim_anew`, a fault that targeted the
    leader hits the current leader instead of the recorded node.
    """
    seed = artefact.seed + (number if environment == SimEnvironment.name else 0)
    test = msgspec.structs.replace(artefact.definition, seed=seed, version=VERSION)
    if is_exact_replay(artefact, environment):
        return test
    schedule = tuple(
        msgspec.structs.replace(window, resolved=None if aim_anew else window.resolved) for window in artefact.schedule
    )
    if environment != test.environment:
        defaults = {name: option.default for name, option in OPTIONS.items() if option.environments}
        test = msgspec.structs.replace(test, environment=environment, **defaults)
    return with_schedule(test, schedule)


# -- the same run ------------------------------------------------------------------------------------------------------


class Difference(msgspec.Struct, frozen=True):
    """The first line at which two files differ. `index` counts from 0, so in a history it is the event's index.

    `recorded` or `replayed` is None if that file ended earlier.
    """

    file: str
    index: int
    recorded: str | None
    replayed: str | None

    def __str__(self) -> str:
        where = f"event {self.index}" if self.file == HISTORY else f"{self.file}, line {self.index + 1}"
        recorded, replayed = (line or "(end of file)" for line in (self.recorded, self.replayed))
        return f"first difference at {where}:\n  recorded {recorded}\n  replayed {replayed}"


def first_difference(recorded: Path, replayed: Path) -> Difference | None:
    """Return the first difference between two run directories, in their histories or else in their nodes' traces.

    None if there is none, or if there is no recorded history.
    """
    names = [HISTORY, *sorted(str(file.relative_to(recorded)) for file in recorded.glob("*/trace.jsonl"))]
    for name in names:
        if _is_regular_file(recorded / name) and (difference := _compare_files(recorded / name, replayed / name, name)):
            return difference
    return None


def have_same_history(recorded: Path, replayed: Path) -> bool:
    """Return whether clients did and saw the same in both runs; False without a recorded history.

    The nemesis is left out, since the evidence of its faults is measured differently from version to version.
    """
    histories = recorded / HISTORY, replayed / HISTORY
    if not all(map(_is_regular_file, histories)):
        return False
    with histories[0].open("rb") as old, histories[1].open("rb") as new:
        return all(old_line == new_line for old_line, new_line in zip_longest(_client_lines(old), _client_lines(new)))


def _client_lines(file: BinaryIO) -> Iterator[bytes]:
    """Iterate over the events of clients, without their indexes, which count those of the nemesis as well."""
    return (line.partition(b",")[2] for line in _read_lines(file) if b'"process":"nemesis"' not in line)


def _compare_files(recorded: Path, replayed: Path, name: str) -> Difference | None:
    """Return the first line in which the files differ, or None. A missing replayed file differs at line 0."""
    if not _is_regular_file(replayed):
        return Difference(name, 0, None, None)
    with recorded.open("rb") as old, replayed.open("rb") as new:
        for index, (old_line, new_line) in enumerate(zip_longest(_read_lines(old), _read_lines(new))):
            if old_line != new_line:
                return Difference(name, index, _format_line(old_line), _format_line(new_line))
    return None


def _is_regular_file(path: Path) -> bool:
    try:
        require_file(path)
    except BadRecord:
        return False
    return True


def _read_lines(file: BinaryIO) -> Iterator[bytes]:
    """Iterate over the lines of a file, splitting any line that is longer than `_MAX_LINE_BYTES`."""
    return iter(lambda: file.readline(_MAX_LINE_BYTES), b"")


def _format_line(line: bytes | None) -> str | None:
    """Decode and shorten a line for display. None, the end of a file, stays None."""
    return None if line is None else short(line.decode(errors="replace").rstrip("\n"), 2000)


# -- how often ---------------------------------------------------------------------------------------------------------


class Tally(msgspec.Struct, frozen=True):
    """How many conclusive replays failed with the signature `failure`, and the resulting failure rate.

    `other` counts replays that failed differently. If `failure` is None, every failure matches. `low` and `high` bound
    the exact 95 % confidence interval (Clopper and Pearson, 1934). Inconclusive replays are counted only in `unknown`.
    """

    failure: Signature | None
    failed: int
    other: int
    conclusive: int
    unknown: int
    low: float
    high: float

    def __str__(self) -> str:
        if not self.conclusive:
            return f"inconclusive: none of {self.unknown} replays reached a verdict"
        how = f" as recorded ({self.failure})" if self.failure else ""
        others = f", {self.other} differently" if self.other else ""
        unknown = f"; {self.unknown} more were inconclusive" if self.unknown else ""
        rate = f"the failure rate is {self.low:.1%} to {self.high:.1%} with 95 % confidence"
        return f"{self.failed} of {self.conclusive} replays failed{how}{others}{unknown}: {rate}"


def tally_replays(failure: Signature | None, outcomes: Sequence[Results]) -> Tally:
    """Count the outcomes of the replays of a run whose signature was `failure`."""
    invalid = [results for results in outcomes if results.verdict == Verdict.INVALID]
    same = [find_recurrence(failure, results) is not None for results in invalid]
    conclusive = sum(results.verdict != Verdict.UNKNOWN for results in outcomes)
    low, high = confidence_interval(sum(same), conclusive)
    return Tally(failure, sum(same), len(same) - sum(same), conclusive, len(outcomes) - conclusive, low, high)


def find_recurrence(
    recorded: Signature | None, results: Results, same_shape: bool = False, may_be_legacy: bool = True
) -> Signature | None:
    """Return the signature of a violation of the recorded rule, or None. Without a recorded one, any violation matches.

    With `may_be_legacy`, the recorded signature also matches if it equals the legacy signature of its check.
    """
    if recorded is None:
        return first_signature(results)
    name = recorded.checker
    if (check := results.failed_checks.get(name)) is None:
        return None

    def is_same(signature: Signature) -> bool:
        return signature == recorded if same_shape else signature.rule == recorded.rule

    first = signature_of(name, check) if may_be_legacy and is_same(legacy_signature(name, check)) else None
    return next(filter(is_same, all_signatures(name, check)), first)


def confidence_interval(failed: int, runs: int, confidence: float = _CONFIDENCE) -> tuple[float, float]:
    """Return the exact two-sided confidence interval of the failure rate, given `failed` of `runs`."""
    if runs == 0:
        return 0.0, 1.0
    one_sided = (1 + confidence) / 2
    return 1 - upper_bound(runs - failed, runs, one_sided), upper_bound(failed, runs, one_sided)


def bisect_code(failure: Signature | None, outcomes: Sequence[Results]) -> int:
    """Return the exit code for `git bisect run`: 1 if the recorded check fails, 0 if all is valid, else 125.

    Comparing the check is enough: one bug may look different from version to version.
    """
    if any(failure is None or name == failure.checker for results in outcomes for name in results.failed_checks):
        return BAD
    valid = bool(outcomes) and all(results.verdict == Verdict.VALID for results in outcomes)
    return GOOD if valid else CANNOT_TELL
