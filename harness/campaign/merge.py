"""Merge the shards of a campaign into one campaign, in a store of its own.

The campaign is assembled in a hidden directory and then renamed, so it appears complete or not at all.
"""

from __future__ import annotations

import os
import re
import shutil
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.campaign.completeness import Completeness, check_completeness, list_absent_shards
from splitbrain.harness.campaign.directory import CAMPAIGN_FILE, CampaignDirectory, Definition, require_writable
from splitbrain.harness.campaign.stopped import check_stopped_runs
from splitbrain.harness.campaign.summary import Summary, summarise
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.explore.memory import merge_sweeps, read_sweeps
from splitbrain.harness.store import STAMP, save, stamp, sync
from splitbrain.harness.stored_runs.row import OUTCOMES_BY_SEVERITY, Row
from splitbrain.harness.stored_runs.verification import RunRecord

_DRAFT_PREFIX = ".merging-"
"""The prefix of the hidden directory, which is followed by 16 hexadecimal digits."""

_PER_SHARD_SETTINGS = ("jobs", "budget", "shrink")
"""The settings of the plan that may differ between shards."""


def merge_shards(shards: Sequence[CampaignDirectory], store: Path, now: float) -> tuple[CampaignDirectory, Summary]:
    """Create a campaign with the runs of all shards, and return it with its summary.

    If two shards contain the same run, the worse result is kept. A damaged run is not copied and is reported as
    missing. Raises `UsageError` if the shards belong to different plans, and `EnvironmentFailure` if copying fails.
    Drafts that killed merges left in the store are removed.
    """
    for shard in shards:
        check_stopped_runs(shard)
    checked_shards = [check_completeness(shard) for shard in shards]
    first = checked_shards[0].definition
    # Merged and unsharded campaigns plan all runs, so they fit together however they were split.
    has_single_shard = any(checked.definition.shard[1] > 1 for checked in checked_shards)
    for shard, checked in zip(shards, checked_shards, strict=True):
        has_other_split = has_single_shard and _count_shards(checked.definition) != _count_shards(first)
        if has_other_split or _extract_shared_definition(checked.definition) != _extract_shared_definition(first):
            raise UsageError(f"{shard.path}: its plan differs from that of {shards[0].path}; merge shards of one plan")
    parts = sorted({part for checked in checked_shards for part in _list_shards(checked.definition)})
    worst = _select_worst_runs(checked_shards)
    missing = [
        line
        for shard, checked in zip(shards, checked_shards, strict=True)
        for line in _describe_shard_problems(shard, checked, worst)
    ]
    require_writable(store)
    merged = CampaignDirectory(store.resolve(), store.resolve() / f"{first.load_plan().name}-{stamp()}")
    definition = msgspec.structs.replace(first, campaign=merged.name, shard=(1, 1), parts=parts, failed=[], began=now)
    remove_abandoned_drafts(merged.store)
    try:
        with _open_draft(merged) as draft:
            save(draft.path / CAMPAIGN_FILE, definition)
            for record in worst.values():
                _copy_run(draft, record, attempt=1)
            for attempt, record in _number_interrupted_runs(checked_shards):
                _copy_run(draft, record, attempt)
            copied = check_completeness(draft, before_summary=True)
            summary = summarise(merged, copied.planned.runs, copied.rows, [*missing, *copied.planned.missing])
            save(draft.summary, summary)
            # The runs need no sync: `check_completeness` finds a run that a power cut has damaged, and the shards
            # still have it.
            sync(draft.path / CAMPAIGN_FILE, draft.summary, draft.path)
            draft.path.rename(merged.path)
    except (OSError, EnvironmentFailure) as error:
        advice = "the shards are intact, so merge them again once that is fixed"
        raise EnvironmentFailure(f"nothing was merged into {store}: {error}; {advice}") from error
    sync(merged.store)
    for shard in shards:
        merge_sweeps(merged.store, read_sweeps(shard.store))
    return merged, summary


def remove_abandoned_drafts(store: Path) -> None:
    """Remove the copies that a killed merge left behind."""
    for path in find_abandoned_drafts(store):
        shutil.rmtree(path, ignore_errors=True)


def find_abandoned_drafts(store: Path) -> Iterator[Path]:
    """Yield the hidden directories of merges that are no longer running."""
    for path in store.glob(f"{_DRAFT_PREFIX}*"):
        if _is_draft(path):
            with suppress(UsageError):
                with CampaignDirectory(store, path).hold_lock():
                    pass
                yield path


def _is_draft(path: Path) -> bool:
    """Return whether the directory is named like a draft, and holds nothing but its lock and a campaign."""
    if not re.fullmatch("[0-9a-f]{16}", path.name.removeprefix(_DRAFT_PREFIX)) or path.is_symlink():
        return False
    with suppress(OSError):
        names = os.listdir(path)
        return not names or ("lock" in names and all(re.fullmatch(rf"lock|.+-{STAMP}", name) for name in names))
    return False


@contextmanager
def _open_draft(merged: CampaignDirectory) -> Iterator[CampaignDirectory]:
    """Yield an empty campaign named like `merged` in a hidden, locked store, which is removed on exit."""
    hidden = merged.store / f"{_DRAFT_PREFIX}{os.urandom(8).hex()}"
    try:
        hidden.mkdir()
        with CampaignDirectory(merged.store, hidden).hold_lock():
            (hidden / merged.name).mkdir()
            yield CampaignDirectory(hidden, hidden / merged.name)
    finally:
        shutil.rmtree(hidden, ignore_errors=True)


def find_missing_shards(shards: Sequence[CampaignDirectory]) -> list[int]:
    """Return the indexes of the shards that were not given."""
    return list_absent_shards([part for shard in shards for part in _list_shards(shard.definition())])


def _count_shards(definition: Definition) -> int:
    """Return the number of shards into which the campaign's plan was split."""
    return max(count for _, count in _list_shards(definition))


def _list_shards(definition: Definition) -> Sequence[tuple[int, int]]:
    """Return the (index, count) of each shard that a campaign contains. A merged campaign may have several."""
    return definition.parts or [definition.shard]


def _describe_shard_problems(
    shard: CampaignDirectory, checked: Completeness, worst: Mapping[str, RunRecord]
) -> list[str]:
    """Describe the shard's missing runs, and its failures that the merge replaces with another shard's run.

    A shard that has not ended is reported too.
    """
    hidden = [
        record.run.name
        for record in _list_completing(checked)
        if _hides_failure(_get_row(worst[record.job]), _get_row(record))
    ]
    problems = [*checked.problems, *(f"{run}: another shard has the same run with another failure" for run in hidden)]
    lines = [f"{shard.name}: {line}" for line in problems]
    return lines if checked.planned.finished else [*lines, f"{shard.name}: it has not ended"]


def _hides_failure(selected: Row, dropped: Row) -> bool:
    """Return whether keeping `selected` instead of `dropped` loses a failure.

    One invalid run cannot stand in for another, because a baseline may accept only one of them.
    """
    return not set(dropped.failures) <= set(selected.failures) or (
        dropped.may_hide_failure and not selected.may_hide_failure
    )


def _select_worst_runs(checked_shards: Sequence[Completeness]) -> dict[str, RunRecord]:
    """Return the run with the worst outcome for each job key, across all shards."""
    worst: dict[str, RunRecord] = {}
    for record in (record for checked in checked_shards for record in _list_completing(checked)):
        if record.job not in worst or _rank_severity(record) < _rank_severity(worst[record.job]):
            worst[record.job] = record
    return worst


def _list_completing(checked: Completeness) -> list[RunRecord]:
    return [record for record in checked.records if _get_row(record).completes_job]


def _number_interrupted_runs(checked_shards: Sequence[Completeness]) -> Iterator[tuple[int, RunRecord]]:
    """Yield each invalid run that was interrupted, with a number for its attempt. It counts beside its repeat."""
    records = (record for checked in checked_shards for record in checked.records)
    distinct = {(each.job, _get_row(each).began): each for each in records if not _get_row(each).completes_job}
    attempts = Counter[str]()
    for record in distinct.values():
        attempts[record.job] += 1
        yield 1 + attempts[record.job], record


def _rank_severity(record: RunRecord) -> tuple[int, bool]:
    """Return a sort key that puts the worst outcome first."""
    row = _get_row(record)
    return OUTCOMES_BY_SEVERITY.index(row.verdict), not row.may_hide_failure


def _get_row(record: RunRecord) -> Row:
    assert record.row is not None, "a run that counts has a row"
    return record.row


def _copy_run(draft: CampaignDirectory, record: RunRecord, attempt: int) -> None:
    """Copy a run into the merged campaign, and update the campaign name in its `job.json` and `row.json`."""
    path = draft.path / (record.job if attempt == 1 else f"{record.job}.{attempt}")
    name = draft.name
    assert record.assignment is not None, "a run with a row has an assignment"
    _copy_directory(record.run, path)
    save(path / "job.json", msgspec.structs.replace(record.assignment, campaign=name, attempt=attempt))
    save(path / "row.json", msgspec.structs.replace(_get_row(record), campaign=name, run=f"{name}/{path.name}"))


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


def _extract_shared_definition(definition: Definition) -> tuple[Any, ...]:
    """Return the parts of a definition that must be equal in all shards of a campaign."""
    plan = {name: value for name, value in definition.plan.items() if name not in _PER_SHARD_SETTINGS}
    return plan, definition.cells, definition.seeds, definition.names_faults
