"""Load a campaign together with the earlier campaigns that its reports compare it with."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile
from typing import NamedTuple

from splitbrain.harness.campaign.completeness import Completeness, check_completeness
from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.find import list_campaigns
from splitbrain.harness.campaign.gate.failures import ListedFailure, find_failure_versions
from splitbrain.harness.errors import UsageError
from splitbrain.harness.stored_runs.catalogue import CampaignCounts, Catalogue, Filter
from splitbrain.harness.stored_runs.row import Row


class CampaignHistory(NamedTuple):
    """A campaign and its context in the store.

    `previous_name` and `previous_rows` describe the preceding campaign of the same plan. `all_rows` has every row of
    the store in the cells of these two campaigns, including their own. `plan_campaigns` lists all campaigns of the
    plan.
    """

    campaign: CampaignDirectory
    completeness: Completeness
    previous_name: str | None
    previous_rows: Sequence[Row]
    all_rows: Sequence[Row]
    plan_campaigns: Sequence[CampaignCounts]


def load_campaign_history(campaign: CampaignDirectory, index: Catalogue) -> CampaignHistory:
    """Check that a campaign is complete, and load its context. Raises `UsageError` if its definition is unreadable."""
    completeness = check_completeness(campaign)
    plan = completeness.definition.load_plan().name
    previous_name, previous_rows = _find_previous_campaign(campaign, plan)
    cells = dict.fromkeys(row.cell for row in [*completeness.rows, *previous_rows])
    all_rows = [row for cell in cells for row in index.rows(Filter(exactly=cell))]
    return CampaignHistory(campaign, completeness, previous_name, previous_rows, all_rows, index.campaigns(plan))


def _find_previous_campaign(campaign: CampaignDirectory, plan: str) -> tuple[str | None, Sequence[Row]]:
    """Return the last readable campaign of the plan before this one, with its rows."""
    for earlier in reversed(
        [*takewhile(lambda other: other.name != campaign.name, list_campaigns(campaign.store, plan))]
    ):
        with suppress(UsageError):
            return earlier.name, check_completeness(earlier).rows
    return None, []


def describe_first_bad_version(failure: ListedFailure, history: Sequence[Row]) -> str:
    """Return the first version of the system with a failure, and the last one without it."""
    system = failure.example.cell.system
    versions = find_failure_versions(failure.signatures, [row for row in history if row.cell.system == system])
    if versions is None or not versions.first_bad:
        return "unknown (the run has no version of the system)"
    return versions.first_bad + (f" (good: {versions.last_good})" if versions.last_good else "")
