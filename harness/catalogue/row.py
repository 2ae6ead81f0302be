"""The row of a run: everything that a campaign, a gate or a list needs to know about it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.checkers.stats import Statistics
from splitbrain.harness.catalogue.cells import Cell
from splitbrain.harness.catalogue.option_aliases import Spellings
from splitbrain.harness.signature import Signature
from splitbrain.harness.untrusted_files import Command, Count, Integer, Moment, RunPath, Seconds, Word


class Outcome(StrEnum):
    """The outcome of a run: one of the three verdicts, or the reason why there is none.

    `inconclusive`: a fault had no proven effect. `interrupted`: stopped together with its campaign, and run again when
    that is resumed. `incomplete`: still running, or killed. The last two are not counted.
    """

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"
    INCONCLUSIVE = "inconclusive"
    CRASH = "crash"
    INTERRUPTED = "interrupted"
    INCOMPLETE = "incomplete"

    @property
    def conclusive(self) -> bool:
        """Return whether the run says anything about the system under test."""
        return self in (Outcome.VALID, Outcome.INVALID)

    @property
    def verdict(self) -> Verdict:
        """Return the verdict: unknown unless the run was conclusive."""
        return Verdict(self.value) if self.conclusive else Verdict.UNKNOWN


COUNTED = (Outcome.VALID, Outcome.INVALID, Outcome.UNKNOWN, Outcome.INCONCLUSIVE, Outcome.CRASH)
"""The outcomes of finished runs, which a campaign counts."""

CRASHES = ("crash", "out of time", "out of memory", "refused")
"""The values of `Row.ended` whose outcome is a crash."""

RESULTS_LOST = "it exited as invalid, but left no results"
RESULTS_UNREADABLE = "its results cannot be read"
ROW_LOST = "it is invalid, but its row was not saved"
KILLED_IN_CHECK = "it was killed while its history was being checked"
_MAY_HIDE_FAILURE = (RESULTS_LOST, RESULTS_UNREADABLE, ROW_LOST, KILLED_IN_CHECK)
"""What the reason of a crash says if the run may have found a violation."""

SEVERITY = (Outcome.INVALID, Outcome.CRASH, Outcome.UNKNOWN, Outcome.INCONCLUSIVE, Outcome.VALID)
"""Worst first."""


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """One run. `run` is its directory relative to the store; `began` is in seconds since the epoch.

    `ended` says how the process ended: `ended` (with results), `crash`, `out of time`, `out of memory` or `refused`.
    `faults` counts the proven faults of each kind. `keeps` says which files are left: `all`, `results` or `row`.
    `signatures` are those of all violations, the first of which is `signature`. `legacy_signatures` has one for each
    failed check, unless an earlier release made the run. An invalid run `is_fully_checked` if it would be valid without
    these violations. `system_version` is that of the system under test, if it has one of its own.
    """

    run: RunPath
    campaign: str | None = None
    job: Word | None = None
    cell: Cell
    seed: Integer | None
    verdict: Outcome
    ended: str = "ended"
    reason: str
    signature: Signature | None = None
    signatures: tuple[Signature, ...] = ()
    legacy_signatures: tuple[Signature, ...] = ()
    is_fully_checked: bool = False
    began: Moment
    seconds: Seconds
    version: str = ""
    system_version: str = ""
    command: Command = ""
    operations: Mapping[str, Count] = {}
    faults: Mapping[str, Count] = {}
    leader_changes: Count | None = None
    minority_leader_cuts: Count = 0
    majority_leader_cuts: Count = 0
    statistics: Statistics | None = None
    keeps: str = "all"
    spellings: Spellings = Spellings()

    @property
    def failures(self) -> Sequence[Signature | None]:
        """The signatures of all that failed, the first one first; None for a failure without one."""
        if self.verdict is not Outcome.INVALID:
            return ()
        return self.signatures or (self.signature,)

    @property
    def may_hide_failure(self) -> bool:
        return self.verdict is Outcome.CRASH and any(text in self.reason for text in _MAY_HIDE_FAILURE)

    @property
    def cell_and_seed(self) -> tuple[Cell, int | None]:
        """Return what two runs of the same test have in common."""
        return self.cell, self.seed


def counts_of(rows: Iterable[Row]) -> dict[str, int]:
    """Return the number of rows for each outcome that is counted, zeros included."""
    counts = dict.fromkeys((outcome.value for outcome in COUNTED), 0)
    for row in rows:
        if row.verdict in COUNTED:
            counts[row.verdict] += 1
    return counts
