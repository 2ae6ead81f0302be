"""Merge the shards of a campaign into one campaign, in a store of its own."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.campaign.audit import Audit, audit
from splitbrain.harness.campaign.directory import CampaignDirectory, Definition, clear, create_directory
from splitbrain.harness.catalogue.row import SEVERITY, Row
from splitbrain.harness.catalogue.row_builder import RunRecord
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.store import save

_MAY_DIFFER = ("jobs", "budget", "shrink")
"""The settings of the plan that may differ between shards."""


def merge(shards: Sequence[CampaignDirectory], store: Path, now: float) -> tuple[CampaignDirectory, list[str]]:
    """Create a campaign with the runs of all shards, and return it with what the shards were missing.

    If two shards made the same run, the worse result counts. A run with a problem is not copied, and is missing.
    Raises `UsageError` if the shards are not of one campaign.
    """
    audits = [audit(shard) for shard in shards]
    first = audits[0].definition
    for shard, found in zip(shards, audits, strict=True):
        if _identity(found.definition) != _identity(first):
            raise UsageError(f"{shard.path}: its plan differs from that of {shards[0].path}; merge shards of one plan")
    parts = sorted({part for found in audits for part in _parts(found.definition)})
    whole = msgspec.structs.replace(first, shard=(1, 1), parts=parts, failed=[], began=now)
    merged = create_directory(store, first.load_plan().name, whole)
    for record in _worst_by_job(audits).values():
        _copy(merged, record)
    return merged, [line for shard, found in zip(shards, audits, strict=True) for line in _missing(shard, found)]


def missing_shards(shards: Sequence[CampaignDirectory]) -> list[int]:
    """Return the indexes of the shards that were not given."""
    parts = [part for shard in shards for part in _parts(shard.definition())]
    return sorted(set(range(1, max(count for _, count in parts) + 1)) - {index for index, _ in parts})


def _parts(definition: Definition) -> Sequence[tuple[int, int]]:
    return definition.parts or [definition.shard]


def _missing(shard: CampaignDirectory, found: Audit) -> list[str]:
    lines = [f"{shard.name}: {line}" for line in found.problems]
    return lines if found.planned.finished else [*lines, f"{shard.name}: it has not ended"]


def _worst_by_job(audits: Sequence[Audit]) -> dict[str, RunRecord]:
    worst: dict[str, RunRecord] = {}
    for record in (record for found in audits for record in found.records):
        if record.job not in worst or _severity(record) < _severity(worst[record.job]):
            worst[record.job] = record
    return worst


def _severity(record: RunRecord) -> int:
    assert record.row is not None
    return SEVERITY.index(record.row.verdict)


def _copy(merged: CampaignDirectory, record: RunRecord) -> None:
    """Copy a run; it appears in the new campaign as a whole.

    Links and special files are left behind: no run creates any, and they could lead out of the store.
    """
    draft, path = merged.path / f".{record.job}", merged.path / record.job
    assignment, row = record.assignment, record.row
    assert assignment is not None, "a run with a row has an assignment"
    assert isinstance(row, Row)
    try:
        clear(draft)
        shutil.copytree(record.run, draft, ignore=_special_files)
    except OSError as error:
        raise EnvironmentFailure(f"{record.run} cannot be copied: {error.strerror or error}") from error
    save(draft / "job.json", msgspec.structs.replace(assignment, campaign=merged.name, attempt=1))
    save(draft / "row.json", msgspec.structs.replace(row, campaign=merged.name, run=f"{merged.name}/{record.job}"))
    draft.rename(path)


def _special_files(where: str, names: list[str]) -> list[str]:
    paths = {name: Path(where, name) for name in names}
    return [name for name, path in paths.items() if path.is_symlink() or not (path.is_file() or path.is_dir())]


def _identity(definition: Definition) -> tuple[Any, ...]:
    """Return what all shards of a campaign have in common."""
    plan = {name: value for name, value in definition.plan.items() if name not in _MAY_DIFFER}
    return plan, definition.cells, definition.seeds, definition.shard[1]
