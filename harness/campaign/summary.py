"""The summary of a campaign, as stored in `summary.json`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.campaign.coverage import SystemCoverage, measure_coverage
from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.warnings import WarningGroup, group_warnings
from splitbrain.harness.safety.untrusted import Count, Integer
from splitbrain.harness.stored_runs.row import Row, count_outcomes


class RunSummary(msgspec.Struct, frozen=True, omit_defaults=True):
    """One run in a campaign's summary."""

    run: str
    """The path of the run's directory."""
    env: str
    """The environment of the run."""
    seed: Integer | None
    """The seed of the run."""
    verdict: str
    """The outcome of the run, as in `row.json`."""
    signature: str | None
    """The signature of the first violation, as text."""
    seconds: float
    """How long the run took."""
    cell: str
    """The options of the run, in one line."""
    ended: str
    """How the run's process ended, as in `row.json`."""
    other_signatures: tuple[str, ...] = ()
    """The signatures of the violations after the first."""
    same_check_signatures: tuple[str, ...] = ()
    """The entries of `other_signatures` that come from the same check as `signature`."""
    profile: str | None = None
    """With `--nemesis explore`, the profile that the run really had."""
    point: str | None = None
    """The last crash point before the failure."""
    shortened_to_s: float | None = None
    """The time limit of a run that was shortened to fit the budget."""


class Summary(msgspec.Struct, frozen=True):
    """The result of a campaign. `splitbrain campaign --json` prints the same object."""

    campaign: str
    """The path of the campaign's directory."""
    verdict: Verdict
    """The worst verdict of all runs. A run that crashed or is inconclusive counts as unknown."""
    counts: Mapping[str, Count]
    """The number of runs with each outcome."""
    planned: Count
    """The number of runs that were planned."""
    runs: Sequence[RunSummary]
    """The runs that were made. There are fewer than `planned` if a budget ended the campaign."""
    missing: Sequence[str] = ()
    """The runs whose files are absent, unreadable or contradictory. If there are any, the verdict is not valid."""
    tested: Sequence[str] = ()
    """A description of each system that was tested."""
    coverage: Mapping[str, SystemCoverage] = {}
    """What the runs exercised, for each system."""
    warnings: Sequence[WarningGroup] = ()
    """The warnings of all runs, with one entry for each kind."""


def summarise(campaign: CampaignDirectory, planned: int, rows: Sequence[Row], missing: Sequence[str]) -> Summary:
    """Return the summary of a campaign's runs so far."""
    unknown = [Verdict.UNKNOWN] if missing else []
    return Summary(
        campaign=str(campaign.path),
        verdict=merge([*unknown, *(row.verdict.verdict for row in rows)]),
        counts=count_outcomes(rows),
        planned=planned,
        runs=[
            RunSummary(
                run=str(campaign.store / row.run),
                env=row.cell.env,
                seed=row.seed,
                verdict=row.verdict.value,
                signature=None if row.signature is None else str(row.signature),
                seconds=row.seconds,
                cell=str(row.cell),
                ended=row.ended,
                other_signatures=tuple(map(str, row.signatures[1:])),
                same_check_signatures=tuple(
                    str(other) for other in row.signatures[1:] if other.checker == row.signatures[0].checker
                ),
                profile=row.profile,
                point=row.crash_point,
                shortened_to_s=row.shortened_to_s,
            )
            for row in rows
        ],
        missing=list(missing),
        tested=list(dict.fromkeys(row.cell.tested for row in rows)),
        coverage=measure_coverage(rows),
        warnings=group_warnings(rows),
    )
