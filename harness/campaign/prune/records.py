"""Find the campaigns that a plan must not prune, because each is the only record of a failure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.gate.baseline import Scope
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.verification import find_missing_file, read_record


class _Record(NamedTuple):
    """A failure as a baseline identifies it, and whether its run still has its history."""

    signature: Signature
    scope: Scope
    has_history: bool


def find_only_records(campaigns: Sequence[CampaignDirectory]) -> set[Path]:
    """Return the campaigns that have a failure which no later one has, or that may hide one. The oldest comes first."""
    later: set[_Record] = set()
    only_records = set()
    for campaign in reversed(campaigns):
        records = set(_list_records(campaign))
        if not records <= later:
            only_records.add(campaign.path)
        for record in filter(None, records):
            later |= {record, record._replace(has_history=False)}
    return only_records


def _list_records(campaign: CampaignDirectory) -> Iterator[_Record | None]:
    """Yield the campaign's failures, with None for each run whose failures are unknown."""
    for record in map(read_record, campaign.runs()):
        row = record.row
        if row is None or record.problem or row.awaits_check or row.may_hide_failure:
            yield None
            continue
        for signature in row.failures:
            if signature is None or find_missing_file(record):
                yield None
            else:
                yield _Record(signature, Scope.from_cell(row.cell), (record.run / HISTORY).is_file())
