"""Replays: which test a replay runs, where two runs first differ, and how often a failure reproduced.

The simulator repeats a run from its definition, so the digest must be equal. On real nodes timing is never the same
twice: there the recorded schedule of faults is injected again, any number of times.

Not responsible for running tests, or for output (`harness.commands.replay`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import BinaryIO

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.confidence import upper_bound
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.escape import short
from splitbrain.harness.options import OPTIONS
from splitbrain.harness.run.artefact import Artefact, failure_of
from splitbrain.harness.run.judge import Results
from splitbrain.harness.signature import Signature, all_signatures, legacy_signature, signature_of
from splitbrain.harness.store import HISTORY
from splitbrain.harness.test import Test, with_schedule
from splitbrain.harness.untrusted_files import BadRecord, require_file
from splitbrain.harness.version import VERSION

GOOD, BAD, CANNOT_TELL = 0, 1, 125
"""The exit codes that `git bisect run` understands."""

_CONFIDENCE = 0.95
_LONGEST_LINE = 1 << 20


def repeats(artefact: Artefact, environment: str) -> bool:
    """Return whether a replay there is the recorded run itself, not another run with the same faults."""
    return environment == artefact.definition.environment == SimEnvironment.name


def definition_of(artefact: Artefact, environment: str, number: int, aim_anew: bool = False) -> Test:
    """Return the test that replay `number` runs, counted from 0.

    In the simulator replays differ by their seeds: the first has the recorded one, the others those that follow it.
    With `aim_anew`, a fault that was aimed at the leader hits the current leader, not the node that led then.
    """
    seed = artefact.seed + (number if environment == SimEnvironment.name else 0)
    test = msgspec.structs.replace(artefact.definition, seed=seed, version=VERSION)
    if repeats(artefact, environment):
        return test
    schedule = tuple(
        msgspec.structs.replace(window, resolved=None if aim_anew else window.resolved) for window in artefact.schedule
    )
    if environment != test.environment:
        elsewhere = {name: option.default for name, option in OPTIONS.items() if option.environments}
        test = msgspec.structs.replace(test, environment=environment, **elsewhere)
    return with_schedule(test, schedule)


# -- the same run ------------------------------------------------------------------------------------------------------


class Difference(msgspec.Struct, frozen=True):
    """The first difference between two files: a line, counted from 0, which in a history is the index of an event.

    A line is None where its file has ended.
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
        if _is_there(recorded / name) and (found := _difference(recorded / name, replayed / name, name)):
            return found
    return None


def have_same_history(recorded: Path, replayed: Path) -> bool:
    """Return whether clients did and saw the same in both runs; False without a recorded history.

    The nemesis is left out, since the evidence of its faults is measured differently from version to version.
    """
    histories = recorded / HISTORY, replayed / HISTORY
    if not all(map(_is_there, histories)):
        return False
    with histories[0].open("rb") as old, histories[1].open("rb") as new:
        return all(was == now for was, now in zip_longest(_client_lines(old), _client_lines(new)))


def _client_lines(file: BinaryIO) -> Iterator[bytes]:
    """Iterate over the events of clients, without their indexes, which count those of the nemesis as well."""
    return (line.partition(b",")[2] for line in _lines(file) if b'"process":"nemesis"' not in line)


def _difference(recorded: Path, replayed: Path, name: str) -> Difference | None:
    if not _is_there(replayed):
        return Difference(name, 0, None, None)
    with recorded.open("rb") as old, replayed.open("rb") as new:
        for index, (was, now) in enumerate(zip_longest(_lines(old), _lines(new))):
            if was != now:
                return Difference(name, index, _text(was), _text(now))
    return None


def _is_there(path: Path) -> bool:
    try:
        require_file(path)
    except BadRecord:
        return False
    return True


def _lines(file: BinaryIO) -> Iterator[bytes]:
    """Iterate over the lines; a very long one comes in pieces."""
    return iter(lambda: file.readline(_LONGEST_LINE), b"")


def _text(line: bytes | None) -> str | None:
    return None if line is None else short(line.decode(errors="replace").rstrip("\n"), 2000)


# -- how often ---------------------------------------------------------------------------------------------------------


class Tally(msgspec.Struct, frozen=True):
    """How many of the conclusive replays failed like `failure`, and what that says about the failure rate.

    `other` failed differently; if there is no `failure` to compare with, every failure counts as the same. `low` and
    `high` bound the exact 95 % confidence interval (Clopper and Pearson, 1934). Inconclusive replays count as `unknown`
    only.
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


def tally(failure: Signature | None, outcomes: Sequence[Results]) -> Tally:
    """Return the tally of these replays of a run that failed like `failure`."""
    invalid = [results for results in outcomes if results.verdict == Verdict.INVALID]
    same = [find_recurrence(failure, results) is not None for results in invalid]
    conclusive = sum(results.verdict != Verdict.UNKNOWN for results in outcomes)
    low, high = interval(sum(same), conclusive)
    return Tally(failure, sum(same), len(same) - sum(same), conclusive, len(outcomes) - conclusive, low, high)


def find_recurrence(
    recorded: Signature | None, results: Results, same_shape: bool = False, may_be_legacy: bool = True
) -> Signature | None:
    """Return the signature of a violation of the recorded rule, if there is one. If none was recorded, any counts.

    If the recorded signature `may_be_legacy`, it also stands for the first violation of its check.
    """
    if recorded is None:
        return failure_of(results)
    name = recorded.checker
    if (check := results.failed_checks.get(name)) is None:
        return None

    def is_same(signature: Signature) -> bool:
        return signature == recorded if same_shape else signature.rule == recorded.rule

    first = signature_of(name, check) if may_be_legacy and is_same(legacy_signature(name, check)) else None
    return next(filter(is_same, all_signatures(name, check)), first)


def interval(failed: int, runs: int, confidence: float = _CONFIDENCE) -> tuple[float, float]:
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
