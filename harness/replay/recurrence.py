"""Count how often the replays of a run reproduce its failure, and turn that into an exit code for `git bisect`.

In the simulator, bisect with the artefact of the original run, and not of a shrunk run. A shrunk test depends on exact
timing, so a commit that merely delays a message can make it pass.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.results import Results
from splitbrain.harness.failures.rate import upper_bound
from splitbrain.harness.failures.signature import Signature, all_signatures, is_same_failure
from splitbrain.harness.stored_runs.artefact import first_signature

_CONFIDENCE = 0.95

# The exit codes that `git bisect run` understands.
GOOD = 0
BAD = 1
CANNOT_TELL = 125


# -- how often ---------------------------------------------------------------------------------------------------------


class Tally(msgspec.Struct, frozen=True):
    """How many conclusive replays failed with the signature `failure`, and the resulting failure rate.

    `other` counts replays that failed differently. If `failure` is None, every failure matches. `low` and `high` bound
    the exact 95 % confidence interval (Clopper and Pearson, 1934). Unknown replays are counted only in `unknown`.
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
            return f"unknown: none of {self.unknown} replays reached a verdict"
        how = f" as recorded ({self.failure})" if self.failure else ""
        others = f", {self.other} differently" if self.other else ""
        unknown = f"; {self.unknown} more were unknown" if self.unknown else ""
        rate = f"the failure rate is {self.low:.1%} to {self.high:.1%} with 95 % confidence"
        return f"{self.failed} of {self.conclusive} replays failed{how}{others}{unknown}: {rate}"


def tally_replays(failure: Signature | None, outcomes: Sequence[Results]) -> Tally:
    """Count the outcomes of the replays of a run whose signature was `failure`."""
    invalid = [results for results in outcomes if results.verdict == Verdict.INVALID]
    same = [find_recurrence(failure, results) is not None for results in invalid]
    conclusive = sum(results.verdict != Verdict.UNKNOWN for results in outcomes)
    low, high = confidence_interval(sum(same), conclusive)
    return Tally(failure, sum(same), len(same) - sum(same), conclusive, len(outcomes) - conclusive, low, high)


def find_recurrence(recorded: Signature | None, results: Results, same_shape: bool = False) -> Signature | None:
    """Return the signature of a violation of the recorded rule, or None. Without a recorded one, any violation matches.

    With `same_shape`, the violation must also have the recorded shape.
    """
    if recorded is None:
        return first_signature(results)
    check = results.failed_checks.get(recorded.checker)
    if check is None:
        return None
    for signature in all_signatures(recorded.checker, check):
        wanted = recorded if same_shape else msgspec.structs.replace(recorded, shape=signature.shape)
        if is_same_failure(signature, wanted):
            return signature
    return None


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
