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
    """One run in a campaign's summary.

    `other_signatures` are the signatures of the violations after the first. `same_check_signatures` are those among
    them that come from the same check as `signature`. `point` is the last crash point before a failure.
    `shortened_to_s` is the time limit of a run that was shortened to fit the budget.
    """

    run: str
    env: str
    seed: Integer | None
    verdict: str
    signature: str | None
    seconds: float
    cell: str
    ended: str
    other_signatures: tuple[str, ...] = ()
    same_check_signatures: tuple[str, ...] = ()
    profile: str | None = None
    point: str | None = None
    shortened_to_s: float | None = None


class Summary(msgspec.Struct, frozen=True):
    """The result of a campaign, as in `summary.json`. `runs` has fewer than `planned` if a budget ended the campaign.

    `missing` lists the runs that are absent, unreadable or contradictory; with any of them the verdict is not valid.
    `tested` names the systems, and `coverage` says what the runs exercised in each. `warnings` are those of all runs.
    """

    campaign: str
    verdict: Verdict
    counts: Mapping[str, Count]
    planned: Count
    runs: Sequence[RunSummary]
    missing: Sequence[str] = ()
    tested: Sequence[str] = ()
    coverage: Mapping[str, SystemCoverage] = {}
    warnings: Sequence[WarningGroup] = ()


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
