"""Repeat the run of a test until it is known whether a failure is fixed; see `Run.assert_fixed` and `replay.proof`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate.replays import read_accepted
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.replay.proof import describe_proof, judge_fix
from splitbrain.harness.replay.recurrence import tally_replays
from splitbrain.harness.safety.escape import short


def repeat_until_judged(
    test: Test, replays: Iterator[Results], signature: str, required: int, baseline: str | Path | None
) -> tuple[Verdict, str]:
    """Take as many replays of the test as it needs, and return the verdict with its reason. Raises `UsageError`."""
    checker, _, rule = signature.partition(": ")
    if not rule:
        raise UsageError(f"assert_fixed: {short(signature)} is no signature, such as `linearizable: lost write`")
    if required < 1:
        raise UsageError(f"assert_fixed: times={required}: give at least 1")
    failure = Signature(checker, rule)  # signatures are compared as text, so the rule may include the detail
    is_accepted = read_accepted(None if baseline is None else Path(baseline), test)
    outcomes: list[Results] = []
    while (verdict := judge_fix(tally := tally_replays(failure, outcomes, is_accepted), required)) is None:
        outcomes.append(next(replays))
    return verdict, describe_proof(tally, required)
