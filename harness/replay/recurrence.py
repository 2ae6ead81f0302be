"""Count how often the replays of a run reproduce its failure.

A replay that fails in another way counts neither as a recurrence nor as a pass: the other bug may have ended the run
before it came to this one. The same holds for a replay without a verdict.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.results import Results
from splitbrain.harness.failures.rate import upper_bound
from splitbrain.harness.failures.signature import ANY_RULE, Signature, all_signatures, is_same_failure
from splitbrain.harness.stored_runs.artefact import first_signature

CONFIDENCE = 0.95

IsAccepted = Callable[[Results, Signature], bool]
"""Returns whether a baseline accepts this failure of a replay."""


def accept_nothing(_results: Results, _failure: Signature) -> bool:
    return False


class OtherFailure(msgspec.Struct, frozen=True):
    """A failure of replays in which the recorded failure did not recur."""

    signature: Signature
    """The signature of that failure."""
    count: int
    """The number of such replays."""
    is_accepted: bool
    """Whether the baseline accepts the failure in all of them."""

    def __str__(self) -> str:
        return f"{self.count} x {self.signature}" + (", which the baseline accepts" if self.is_accepted else "")


class Tally(msgspec.Struct, frozen=True):
    """The outcomes of some replays of a run."""

    failure: Signature | None
    """The signature of the recorded failure. If it is None, every failure counts as a recurrence."""
    failed: int
    """The number of replays in which the failure recurred."""
    other: int
    """The number of replays that failed only in another way."""
    conclusive: int
    """The number of replays that count: they were valid, or the failure recurred."""
    unknown: int
    """The number of replays without a verdict."""
    low: float
    """The lower end of the exact 95 % confidence interval of the failure's rate (Clopper and Pearson, 1934)."""
    high: float
    """The upper end of that interval."""
    others: Sequence[OtherFailure] = ()
    """The failures of the replays that failed only in another way."""

    @property
    def valid(self) -> int:
        return self.conclusive - self.failed

    @property
    def total(self) -> int:
        return self.conclusive + self.other + self.unknown

    @property
    def has_new_failure(self) -> bool:
        """Whether a replay has failed in a way that is neither the recorded one, nor accepted."""
        return not all(other.is_accepted for other in self.others)

    def describe_uncounted(self) -> str:
        """Return the end of a sentence, on the replays that count neither way. It is empty if there are none."""
        others = f"; {self.other} more failed differently: {'; '.join(map(str, self.others))}" if self.other else ""
        return others + (f"; {self.unknown} more had no verdict" if self.unknown else "")

    def __str__(self) -> str:
        how = f" as recorded ({self.failure})" if self.failure else ""
        if not self.conclusive:
            return f"no replay was valid or failed{how}{self.describe_uncounted().replace(' more ', ' ', 1)}"
        rate = f"the failure rate is {self.low:.1%} to {self.high:.1%} with 95 % confidence"
        return f"{self.failed} of {self.conclusive} replays failed{how}: {rate}{self.describe_uncounted()}"


def tally_replays(
    failure: Signature | None, outcomes: Sequence[Results], is_accepted: IsAccepted = accept_nothing
) -> Tally:
    """Count the outcomes of the replays of a run whose signature was `failure`."""
    verdicts = Counter(results.verdict for results in outcomes)
    invalid = [results for results in outcomes if results.verdict is Verdict.INVALID]
    different = [results for results in invalid if find_recurrence(failure, results) is None]
    failed = len(invalid) - len(different)
    conclusive = failed + verdicts[Verdict.VALID]
    low, high = confidence_interval(failed, conclusive)
    others = _count_failures(different, is_accepted)
    return Tally(failure, failed, len(different), conclusive, verdicts[Verdict.UNKNOWN], low, high, others)


def _count_failures(outcomes: Sequence[Results], is_accepted: IsAccepted) -> list[OtherFailure]:
    acceptances: dict[Signature, list[bool]] = {}
    for results in outcomes:
        for name, check in results.failed_checks.items():
            for signature in all_signatures(name, check):
                acceptances.setdefault(signature, []).append(is_accepted(results, signature))
    return [OtherFailure(signature, len(accepted), all(accepted)) for signature, accepted in acceptances.items()]


def find_recurrence(recorded: Signature | None, results: Results, same_shape: bool = True) -> Signature | None:
    """Return the signature with which the recorded failure has recurred, or None. Without one, any violation matches.

    Without `same_shape`, a violation of the same rule is enough.
    """
    if recorded is None:
        return first_signature(results)
    check = results.failed_checks.get(recorded.checker)
    if check is None:
        return None
    for signature in all_signatures(recorded.checker, check):
        wanted = recorded if same_shape else msgspec.structs.replace(recorded, shape=signature.shape)
        if recorded.rule == ANY_RULE or is_same_failure(signature, wanted):
            return signature
    return None


def confidence_interval(failed: int, runs: int, confidence: float = CONFIDENCE) -> tuple[float, float]:
    """Return the exact two-sided confidence interval of the failure rate, given `failed` of `runs`."""
    if runs == 0:
        return 0.0, 1.0
    one_sided = (1 + confidence) / 2
    return 1 - upper_bound(runs - failed, runs, one_sided), upper_bound(failed, runs, one_sided)
