"""Decide whether replays prove that a failure is fixed.

One valid replay proves little, since most failures recur only sometimes. So the failure's rate is first measured on the
build that has the bug. A new build must then pass so many replays that even at the lowest plausible rate, the bug would
almost certainly have shown.

For example, 3 recurrences in 9 replays mean a rate of at least 9.8 %, with 95 % confidence. At that rate, 30 replays in
a row are valid with a probability below 5 %.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.rate import runs_needed, upper_bound
from splitbrain.harness.failures.signature import Signature, is_same_failure
from splitbrain.harness.replay.recurrence import CONFIDENCE, Tally
from splitbrain.harness.safety.untrusted import Seconds
from splitbrain.harness.store import RECURRENCE, save
from splitbrain.harness.stored_runs.run import read_json

RECURRENCES = 3
"""How often a failure must recur for its rate to count as measured."""
MIN_REPLAYS = 10
"""Replays are not quite independent, so even a failure that always recurs needs this many valid ones."""
NO_RATE = "no rate was measured, so a pass proves nothing"

_MAX_MEASURED_REPLAYS = 1_000_000


class MeasuredRate(msgspec.Struct, frozen=True, kw_only=True):
    """How often the run's failure recurs on the build that has the bug. The rate holds only with these options."""

    tally: Tally
    """The outcomes of the replays. The original run is not among them."""
    seconds: Seconds
    """How long a replay took on average."""
    environment: str
    """The environment of the replays."""
    aim_anew: bool = False
    """The option `--aim-anew`."""
    fails_fast: bool = False
    """Whether the replays ended at the first violation."""

    @property
    def required(self) -> int:
        """The number of valid replays that proves a fix."""
        lowest_rate = 1 - upper_bound(self.tally.valid, self.tally.conclusive, CONFIDENCE)
        return max(MIN_REPLAYS, runs_needed(0, lowest_rate, CONFIDENCE))

    @property
    def is_plausible(self) -> bool:
        return RECURRENCES <= self.tally.failed <= self.tally.conclusive <= _MAX_MEASURED_REPLAYS

    def is_about(self, failure: Signature | None) -> bool:
        measured = self.tally.failure
        return measured is not None and failure is not None and is_same_failure(measured, failure)

    def __str__(self) -> str:
        return (
            f"the failure recurred in {self.tally.failed} of {self.tally.conclusive} replays of the build that failed"
        )


class MeasuredRates(msgspec.Struct, frozen=True):
    """How often the failures of a run recur."""

    rates: list[MeasuredRate]
    """One rate for each failure that was measured."""


def read_rate(run: Path, failure: Signature | None) -> MeasuredRate | None:
    """Return the rate of this failure of the run, if it was measured. Raises `UsageError` for a damaged file."""
    return next((rate for rate in _read_rates(run) if rate.is_about(failure)), None)


def save_rate(run: Path, rate: MeasuredRate) -> None:
    """Keep the rate with the run, in place of an earlier rate of the same failure."""
    others = [other for other in _read_rates(run) if not other.is_about(rate.tally.failure)]
    save(run / RECURRENCE, MeasuredRates([*others, rate]))


def _read_rates(run: Path) -> list[MeasuredRate]:
    path = run / RECURRENCE
    if not path.exists():
        return []
    measured = read_json(path, MeasuredRates)
    if measured is None or not all(rate.is_plausible for rate in measured.rates):
        raise UsageError(f"{path} is damaged; delete it, and run `replay --prove-fix` on the build that failed")
    return measured.rates


def judge_fix(tally: Tally, required: int) -> Verdict | None:
    """Return invalid if the bug is still there, valid if it is fixed, or unknown. None means that it is too early."""
    if tally.failed:
        return Verdict.INVALID
    if tally.valid >= required:
        return Verdict.UNKNOWN if tally.has_new_failure else Verdict.VALID
    return Verdict.UNKNOWN if tally.total >= 2 * required else None


def describe_proof(tally: Tally, required: int) -> str:
    """Return what the replays say about the fix. They may have been stopped before `judge_fix` had a verdict."""
    uncounted = tally.describe_uncounted()
    if tally.failed:
        return f"the failure recurred in replay {tally.total}: {tally.failure or 'it is invalid'}{uncounted}"
    if tally.valid < required:
        advice = "; fix the other bug first" if tally.other > tally.valid else ""
        return f"{tally.valid} of the {required} required replays were valid{uncounted}{advice}"
    passed = f"the failure did not recur in {tally.valid} valid {'replay' if tally.valid == 1 else 'replays'}"
    if tally.has_new_failure:
        return f"{passed}, but another bug may hide it{uncounted}; fix that bug too, or accept it in a baseline"
    if tally.valid < MIN_REPLAYS:
        return passed + uncounted
    percent = 100 * upper_bound(0, tally.valid, CONFIDENCE)
    return f"{passed}, so its rate is below {percent:.1f} % with 95 % confidence{uncounted}"
