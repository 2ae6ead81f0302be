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
from splitbrain.harness.failures.preceding import PrecedingFaults
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.gaps import WarningRow
from splitbrain.harness.safety.untrusted import Command, Count, Integer, RunPath, Seconds, Timestamp, Word
from splitbrain.harness.stored_runs import legacy_messages
from splitbrain.harness.stored_runs.jobs import Cell, Turn


class Outcome(StrEnum):
    """The outcome of a run: one of the three verdicts, or the reason why it has none.

    `inconclusive` means that a fault had no proven effect. An `interrupted` run was stopped together with its campaign,
    and is repeated when the campaign is resumed. An `incomplete` run is still running or was killed. Campaigns do not
    count interrupted or incomplete runs, but check their files, and such a run is `invalid` if these show a violation.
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
    """The summary of one run, which remains even if the run's other files are pruned."""

    run: RunPath
    """The run's directory, relative to the store."""
    campaign: str | None = None
    """The name of the campaign's directory."""
    job: Word | None = None
    """The number of the cell and the seed, such as `003-17`."""
    cell: Cell
    """The options of the run."""
    seed: Integer | None
    """The seed of the run."""
    turn: Turn | None = None
    """Set if the run belongs to the beginning of the campaign, which has one run of each profile."""
    verdict: Outcome
    """The outcome of the run. It is `inconclusive` if only the check `nemesis` is unknown, and `crash` if the run has
    no results. A campaign does not count a run that was `interrupted` or is `incomplete`.
    """
    ended: str = "ended"
    """How the run's process ended: `ended` if it left results, or else `crash`, `out of time`, `out of memory`,
    `refused` or `interrupted`, even if a violation was found in its files later. It is empty for an incomplete run.
    """
    reason: str
    """Why the run has that outcome."""
    signature: Signature | None = None
    """The signature of the first violation."""
    signatures: tuple[Signature, ...] = ()
    """The signatures of all violations."""
    is_fully_checked: bool = False
    """True for an invalid run that would be valid without the listed violations."""
    unchecked: str = ""
    """Why an invalid run was not fully checked, or why the history of a run without results has not been checked."""
    began: Timestamp
    """When the run began, in seconds since 1970."""
    seconds: Seconds
    """How long the run took."""
    version: str = ""
    """The version of splitbrain."""
    system_version: str = ""
    """The version of the system under test. It is empty for the built-in Raft."""
    command: Command = ""
    """The command that repeats the run."""
    operations: Mapping[str, Count] = {}
    """The number of client operations, as in the results."""
    faults: Mapping[str, Count] = {}
    """How many faults of each kind count as tested."""
    layers: tuple[Literal["disk", "clock"], ...] = ()
    """The layers that the run asked for, whether or not its machine could provide them."""
    leader_changes: Count | None = None
    """The number of elections that were won. None if the system does not log elections."""
    minority_leader_cuts: Count = 0
    """How often a partition left a leader on the side of the minority."""
    majority_leader_cuts: Count = 0
    """How often a partition left a leader on the side of the majority."""
    statistics: Statistics | None = None
    """The throughput, the availability and the latencies of the clients."""
    keeps: str = "all"
    """Which files of the run remain after pruning: `all`, `results` or `row`."""
    spellings: Spellings = Spellings()
    """Equivalent ways to write the run's options, by which a baseline matches the run."""
    may_have_lost_violation: bool | None = None  # read it through `may_hide_failure`
    """Whether the run crashed, and may have found a violation that was lost with its results. If this is null or
    absent, splitbrain reads this from the `reason`.
    """
    failovers: Count | None = None
    """How often another node was seen to take over as the leader. None if the system reports no leader."""
    expects_failover: bool = False
    """Whether the system and its number of nodes allow another node to take over as the leader."""
    profile: Word | None = None
    """With `--nemesis explore`, the profile that the run really had."""
    points: PointCounts | None = None
    """How often each crash point was seen and how often it was hit, for at most 250 points. None unless the run had the
    disk layer or the link layer.
    """
    requests: Sequence[Request] | None = None
    """What the run was asked to test, if it happened or is required. None if the run has no results. Without this
    field, the gate judges the run's coverage by its options.
    """
    warnings: Mapping[str, str] = {}
    """The text of the run's warnings, by topic."""
    last_point: str | msgspec.UnsetType | None = msgspec.UNSET  # read it through `crash_point`
    """The last crash point that a fault hit before the violation. Without this field, splitbrain reads the point
    from the `reason`.
    """
    omissions: Mapping[str, str] | None = None
    """What the run did not test, as in the results. None if the cluster never formed."""
    warning_details: tuple[WarningRow, ...] = ()  # read it through `list_warnings`
    """One entry for each kind of warning. Without this field, splitbrain derives the entries from `warnings`."""
    conditions: tuple[PairRow, ...] = ()
    """In a run of the profile `points-actions`, each action under each condition."""
    preceding_faults: tuple[PrecedingFaults, ...] = ()
    """The faults that had begun before each violation. Earlier releases did not record them."""

    def list_warnings(self) -> Sequence[WarningRow]:
        """Return each kind of warning that the run has."""
        return self.warning_details or legacy_messages.parse_warnings(self.warnings)

    @property
    def may_have_damage(self) -> bool:
        """Whether a warning may mean damage, so that a reader needs the history and the logs."""
        return any(warning.may_be_damage for warning in self.list_warnings())

    @property
    def bare_reason(self) -> str:
        """The reason, for a line that already names the verdict.

        The reason of an inconclusive run begins with that word. So may the reason of an unknown run, if the check
        `nemesis` is not its only unknown check, or if an earlier release has stored the run.
        """
        return self.reason.removeprefix(f"{self.verdict}: ").removeprefix(f"{Outcome.INCONCLUSIVE}: ")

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
    def awaits_check(self) -> bool:
        """Whether the run has no results, and what it has recorded may have a violation."""
        return self.verdict in (Outcome.CRASH, Outcome.INTERRUPTED) and bool(self.unchecked)

    @property
    def completes_job(self) -> bool:
        """Whether the run is not to be repeated. An interrupted run is repeated even if it is invalid."""
        return self.verdict in FINISHED_OUTCOMES and self.ended != "interrupted"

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
