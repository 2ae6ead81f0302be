"""A campaign among earlier ones: what its Markdown report and its page are made from."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile
from typing import NamedTuple

from splitbrain.harness.campaign.audit import Audit, audit
from splitbrain.harness.campaign.compare import versions_of
from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.find import campaigns
from splitbrain.harness.campaign.gate import FailureGroup
from splitbrain.harness.catalogue.index import CampaignCounts, Catalogue, Filter
from splitbrain.harness.catalogue.row import Row
from splitbrain.harness.errors import UsageError


class Night(NamedTuple):
    """A campaign's audit, the campaign before it of the same plan with its rows, and `nights`, all of that plan.

    `history` has the rows of the store in every cell that either campaign has, these included.
    """

    campaign: CampaignDirectory
    found: Audit
    before: str | None
    previous: Sequence[Row]
    history: Sequence[Row]
    nights: Sequence[CampaignCounts]


def look_back(campaign: CampaignDirectory, known: Catalogue) -> Night:
    """Return the campaign among earlier ones. Raises `UsageError` if its definition is unreadable."""
    found = audit(campaign)
    plan = found.definition.load_plan().name
    before, previous = _before(campaign, plan)
    cells = dict.fromkeys(row.cell for row in [*found.rows, *previous])
    history = [row for cell in cells for row in known.rows(Filter(exactly=cell))]
    return Night(campaign, found, before, previous, history, known.campaigns(plan))


def _before(campaign: CampaignDirectory, plan: str) -> tuple[str | None, Sequence[Row]]:
    """Return the last readable campaign of the plan before this one, with its rows."""
    for earlier in reversed([*takewhile(lambda one: one.name != campaign.name, campaigns(campaign.store, plan))]):
        with suppress(UsageError):
            return earlier.name, audit(earlier).rows
    return None, []


def since(failure: FailureGroup, history: Sequence[Row]) -> str:
    """Return the first version with a failure, and the last one without it."""
    versions = versions_of(failure.signature, history)
    if versions is None:
        return "unknown"
    return versions.first_bad + (f" (good: {versions.last_good})" if versions.last_good else "")
