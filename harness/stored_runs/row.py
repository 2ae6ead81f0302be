"""The row of a run: the summary that campaigns, gates and listings work with, stored as `row.json`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Annotated, Literal

import msgspec

from splitbrain.checkers.metrics import Statistics
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.exercised import PairRow, Request
from splitbrain.harness.definition.options import OPTIONS
from splitbrain.harness.definition.spellings import Spellings
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.gaps import WarningRow
from splitbrain.harness.safety.untrusted import Command, Count, Integer, RunPath, Seconds, Timestamp, Word
from splitbrain.harness.stored_runs import legacy_messages
from splitbrain.harness.stored_runs.jobs import Cell, Turn


class Outcome(StrEnum):
    """The outcome of a run: one of the three verdicts, or the reason why it has none.

    `inconclusive` means that a fault had no proven effect. An `interrupted` run was stopped together with its campaign,
    and is repeated when the campaign is resumed. An `incomplete` run is still running or was killed. Campaigns do not
    count interrupted or incomplete runs.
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


FINISHED_OUTCOMES = (Outcome.VALID, Outcome.INVALID, Outcome.UNKNOWN, Outcome.INCONCLUSIVE, Outcome.CRASH)
"""The outcomes of finished runs, which a campaign counts."""

CRASH_ENDINGS = ("crash", "out of time", "out of memory", "refused")
"""The values of `Row.ended` whose outcome is a crash."""


OUTCOMES_BY_SEVERITY = (Outcome.INVALID, Outcome.CRASH, Outcome.UNKNOWN, Outcome.INCONCLUSIVE, Outcome.VALID)
"""Worst first."""

MAX_ROW_POINTS = 250
MAX_POINT_LENGTH = 300
PointCounts = Annotated[
    dict[Annotated[str, msgspec.Meta(max_length=MAX_POINT_LENGTH)], tuple[Count, Count]],
    msgspec.Meta(max_length=MAX_ROW_POINTS),
]
"""How often each crash point was seen and hit. It is bounded, since the rows of a campaign are all kept in memory."""


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """The summary of one run.

    - `run` is the run's directory relative to the store, and `began` is in seconds since the epoch.
    - `turn` is set for the runs of a campaign's first rotation.
    - `ended` is how the process ended: `ended` (with results), `crash`, `out of time`, `out of memory`, `refused` or
      `interrupted`. It is empty for an incomplete run.
    - `signatures` are the signatures of all violations, and `signature` is the first of them.
    - `legacy_signatures` has one signature per failed check. It is empty for runs of earlier releases.
    - `former_signatures` pairs a signature with that of earlier releases, if these blamed a later crash point.
    - `names_dirty_reads` is false for runs of earlier releases, which gave these the signature of a loss.
    - `is_fully_checked` is true for an invalid run that would be valid without the listed violations.
    - `unchecked` says why an invalid run is not. It is empty in rows of earlier releases.
    - `system_version` is the version of the system under test, if it has its own.
    - `faults` counts the proven faults of each kind.
    - `layers` names the faults for which the run asked for a layer, whether or not its machine could provide one.
    - `leader_changes` counts the elections in the logs, and `failovers` how often another node was seen to take over.
    - `points` is None without the disk layer, and `profile` without `--nemesis explore`.
    - `conditions` has each action under each condition, if the run has swept them.
    - `requests` are those that happened or are required. It is None for runs of earlier releases, or without results.
    - `keeps` says which files remain after pruning: `all`, `results` or `row`.
    - `may_have_lost_violation` is None in rows of earlier releases, so read it through `may_hide_failure`.
    - `last_point` is unset in rows of earlier releases, so read it through `crash_point`.
    - `warning_details` is empty in rows of earlier releases, so read it through `list_warnings`.
    - `omissions` is None in rows of earlier releases, and if the cluster never formed.
    """

    run: RunPath
    campaign: str | None = None
    job: Word | None = None
    cell: Cell
    seed: Integer | None
    turn: Turn | None = None
    verdict: Outcome
    ended: str = "ended"
    reason: str
    signature: Signature | None = None
    signatures: tuple[Signature, ...] = ()
    legacy_signatures: tuple[Signature, ...] = ()
    former_signatures: tuple[tuple[Signature, Signature], ...] = ()
    names_dirty_reads: bool = False
    is_fully_checked: bool = False
    unchecked: str = ""
    began: Timestamp
    seconds: Seconds
    version: str = ""
    system_version: str = ""
    command: Command = ""
    operations: Mapping[str, Count] = {}
    faults: Mapping[str, Count] = {}
    layers: tuple[Literal["disk", "clock"], ...] = ()
    leader_changes: Count | None = None
    minority_leader_cuts: Count = 0
    majority_leader_cuts: Count = 0
    statistics: Statistics | None = None
    keeps: str = "all"
    spellings: Spellings = Spellings()
    may_have_lost_violation: bool | None = None
    failovers: Count | None = None
    expects_failover: bool = False
    profile: Word | None = None
    points: PointCounts | None = None
    requests: Sequence[Request] | None = None
    warnings: Mapping[str, str] = {}
    last_point: str | msgspec.UnsetType | None = msgspec.UNSET
    omissions: Mapping[str, str] | None = None
    warning_details: tuple[WarningRow, ...] = ()
    conditions: tuple[PairRow, ...] = ()

    def list_warnings(self) -> Sequence[WarningRow]:
        """Return each kind of warning that the run has."""
        return self.warning_details or legacy_messages.parse_warnings(self.warnings)

    @property
    def may_have_damage(self) -> bool:
        """Whether a warning may mean damage, so that a reader needs the history and the logs."""
        return any(warning.may_be_damage for warning in self.list_warnings())

    @property
    def bare_reason(self) -> str:
        """The reason, for a line that already names the verdict. An inconclusive run's reason begins with it."""
        return self.reason.removeprefix(f"{self.verdict}: ")

    @property
    def failures(self) -> Sequence[Signature | None]:
        """The signatures of all violations in order, with None for a violation that has no signature."""
        if self.verdict is not Outcome.INVALID:
            return ()
        return self.signatures or (self.signature,)

    @property
    def crash_point(self) -> str | None:
        """The last crash point before a failure, if any."""
        for signature in self.failures:
            if signature and signature != without_point(signature):
                return signature.shape
        if self.last_point is msgspec.UNSET:
            return legacy_messages.parse_last_point(self.reason)
        return self.last_point

    @property
    def tested_version(self) -> str:
        """The version of the system, or "" if it is unknown. The built-in Raft has that of splitbrain."""
        return self.system_version or (self.version if self.cell.system == OPTIONS["system"].default else "")

    @property
    def may_hide_failure(self) -> bool:
        """Whether the run crashed, and may have found a violation that was lost with its results."""
        if self.verdict is not Outcome.CRASH:
            return False
        if self.may_have_lost_violation is None:
            return legacy_messages.may_have_lost_violation(self.reason)
        return self.may_have_lost_violation

    @property
    def shortened_to_s(self) -> float | None:
        """The run's time limit, if its campaign has shortened it."""
        return self.turn.time_limit_s if self.turn and self.turn.is_shortened else None

    @property
    def cell_and_seed(self) -> tuple[Cell, int | None]:
        """The key that identifies repeated runs of the same test."""
        return self.cell, self.seed


def without_point(signature: Signature | None) -> Signature | None:
    """Return the signature without the crash point that `checks.points.name_point` gave it. Only for display."""
    if signature and signature.checker in ("recovery", "exits") and signature.shape.startswith(("before ", "after ")):
        return Signature(signature.checker, signature.rule)
    return signature


def count_outcomes(rows: Iterable[Row]) -> dict[str, int]:
    """Return the number of rows for each outcome that is counted, zeros included."""
    counts = dict.fromkeys((outcome.value for outcome in FINISHED_OUTCOMES), 0)
    for row in rows:
        if row.verdict in FINISHED_OUTCOMES:
            counts[row.verdict] += 1
    return counts
