"""Merge the shards of a campaign into one campaign, in a store of its own.

The campaign is assembled in a hidden directory and then renamed, so it appears complete or not at all.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.campaign.audit import Audit, Summary, audit, summarise
from splitbrain.harness.campaign.directory import CAMPAIGN, CampaignDirectory, Definition, require_writable
from splitbrain.harness.catalogue.row import SEVERITY, Row
from splitbrain.harness.catalogue.row_builder import RunRecord
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.store import save, stamp, sync

_DRAFT = ".merging-"
"""The prefix of the hidden directory, which is followed by 16 hexadecimal digits."""

_MAY_DIFFER = ("jobs", "budget", "shrink")
"""The settings of the plan that may differ between shards."""


def merge(shards: Sequence[CampaignDirectory], store: Path, now: float) -> tuple[CampaignDirectory, Summary]:
    """Create a campaign with the runs of all shards, and return it with its summary.

    If two shards made the same run, the worse result counts. A run with a problem is not copied, and is missing.
    Raises `UsageError` if the shards are not of one campaign, and `EnvironmentFailure` if they cannot be copied.
    """
    audits = [audit(shard) for shard in shards]
    first = audits[0].definition
    for shard, found in zip(shards, audits, strict=True):
        if _identity(found.definition) != _identity(first):
            raise UsageError(f"{shard.path}: its plan differs from that of {shards[0].path}; merge shards of one plan")
    parts = sorted({part for found in audits for part in _parts(found.definition)})
    worst = _worst_by_job(audits)
    missing = [line for shard, found in zip(shards, audits, strict=True) for line in _missing(shard, found, worst)]
    require_writable(store)
    merged = CampaignDirectory(store.resolve(), store.resolve() / f"{first.load_plan().name}-{stamp()}")
    whole = msgspec.structs.replace(first, campaign=merged.name, shard=(1, 1), parts=parts, failed=[], began=now)
    remove_abandoned_drafts(merged.store)
    try:
        with _draft_of(merged) as draft:
            save(draft.path / CAMPAIGN, whole)
            for record in worst.values():
                _copy(draft, record)
            copied = audit(draft, ending=True)
            summary = summarise(merged, copied.planned.runs, copied.rows, [*missing, *copied.planned.missing])
            save(draft.summary, summary)
            # The runs need no sync: the audit finds one that a power cut has damaged, and the shards still have it.
            sync(draft.path / CAMPAIGN, draft.summary, draft.path)
            draft.path.rename(merged.path)
    except (OSError, EnvironmentFailure) as error:
        advice = "the shards are intact, so merge them again once that is fixed"
        raise EnvironmentFailure(f"nothing was merged into {store}: {error}; {advice}") from error
    sync(merged.store)
    return merged, summary


def remove_abandoned_drafts(store: Path) -> None:
    """Remove the copies that a killed merge left behind."""
    for path in abandoned_drafts(store):
        shutil.rmtree(path, ignore_errors=True)


def abandoned_drafts(store: Path) -> Iterator[Path]:
    """Yield the hidden directories of merges that are no longer running."""
    for path in store.glob(f"{_DRAFT}*"):
        if re.fullmatch("[0-9a-f]{16}", path.name.removeprefix(_DRAFT)) and not path.is_symlink():
            with suppress(UsageError):
                with CampaignDirectory(store, path).locked():
                    pass
                yield path


@contextmanager
def _draft_of(merged: CampaignDirectory) -> Iterator[CampaignDirectory]:
    """Yield an empty campaign with the same name in a hidden store, which is locked and finally removed."""
    hidden = merged.store / f"{_DRAFT}{os.urandom(8).hex()}"
    try:
        hidden.mkdir()
        with CampaignDirectory(merged.store, hidden).locked():
            (hidden / merged.name).mkdir()
            yield CampaignDirectory(hidden, hidden / merged.name)
    finally:
        shutil.rmtree(hidden, ignore_errors=True)


def missing_shards(shards: Sequence[CampaignDirectory]) -> list[int]:
    """Return the indexes of the shards that were not given."""
    parts = [part for shard in shards for part in _parts(shard.definition())]
    return sorted(set(range(1, max(count for _, count in parts) + 1)) - {index for index, _ in parts})


def _parts(definition: Definition) -> Sequence[tuple[int, int]]:
    return definition.parts or [definition.shard]


def _missing(shard: CampaignDirectory, found: Audit, worst: Mapping[str, RunRecord]) -> list[str]:
    """Return what the shard lacks, and which of its failures the merged campaign does not show."""
    hidden = [record.run.name for record in found.records if _hides(_row(worst[record.job]), _row(record))]
    problems = [*found.problems, *(f"{run}: another shard has the same run with another failure" for run in hidden)]
    lines = [f"{shard.name}: {line}" for line in problems]
    return lines if found.planned.finished else [*lines, f"{shard.name}: it has not ended"]


def _hides(kept: Row, dropped: Row) -> bool:
    """Return whether a failure is lost. An invalid run is no substitute for another: a baseline may accept it."""
    return not set(dropped.failures) <= set(kept.failures) or (dropped.may_hide_failure and not kept.may_hide_failure)


def _worst_by_job(audits: Sequence[Audit]) -> dict[str, RunRecord]:
    worst: dict[str, RunRecord] = {}
    for record in (record for found in audits for record in found.records):
        if record.job not in worst or _severity(record) < _severity(worst[record.job]):
            worst[record.job] = record
    return worst


def _severity(record: RunRecord) -> tuple[int, bool]:
    row = _row(record)
    return SEVERITY.index(row.verdict), not row.may_hide_failure


def _row(record: RunRecord) -> Row:
    assert record.row is not None, "a run that counts has a row"
    return record.row


def _copy(draft: CampaignDirectory, record: RunRecord) -> None:
    path, name = draft.path / record.job, draft.name
    assert record.assignment is not None, "a run with a row has an assignment"
    _copy_directory(record.run, path)
    save(path / "job.json", msgspec.structs.replace(record.assignment, campaign=name, attempt=1))
    save(path / "row.json", msgspec.structs.replace(_row(record), campaign=name, run=f"{name}/{record.job}"))


def _copy_directory(source: Path, target: Path) -> None:
    """Copy a tree into writable directories, even if the source is read-only.

    Links and special files are left behind: no run creates any, and they could lead out of the store.
    """
    target.mkdir()
    with os.scandir(source) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                _copy_directory(source / entry.name, target / entry.name)
            elif entry.is_file(follow_symlinks=False):
                shutil.copy2(entry.path, target / entry.name)


def _identity(definition: Definition) -> tuple[Any, ...]:
    """Return what all shards of a campaign have in common."""
    plan = {name: value for name, value in definition.plan.items() if name not in _MAY_DIFFER}
    return plan, definition.cells, definition.seeds, definition.shard[1]
