"""Prune a whole store to its age and size budget. `retention` does the same for a single campaign while it runs.

Campaigns and standalone runs that are too old are removed first. Then, while the store is too large, these are deleted
in order, oldest first:

1. the histories and logs of valid runs;
2. campaigns that have only valid runs, and everything but the rows of the valid runs of other campaigns;
3. the histories and logs of the newest campaign's valid runs (the newest campaign never loses more);
4. campaigns and standalone runs that are not entirely valid;
5. the last campaign of each other plan.

The last two steps are taken only if they can bring the store within its budget.

A plan prunes without being asked each time, so it may do less: it prunes only its own campaigns, and never removes the
only record of a failure.

Running campaigns and the user's files (see `prune.files`) are never touched. Pruning never makes a gate pass: a failed
run is deleted only with its whole campaign, and the last campaign of a plan only after all earlier ones.
"""

from __future__ import annotations

import math
import os
import re
import sqlite3
import stat
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import msgspec

from splitbrain.harness.campaign.completeness import check_completeness
from splitbrain.harness.campaign.directory import CAMPAIGN_FILE
from splitbrain.harness.campaign.find import CampaignEntry, is_pruned, scan_store
from splitbrain.harness.campaign.merge import find_abandoned_drafts, remove_abandoned_drafts
from splitbrain.harness.campaign.plan.schema import StoreBudget
from splitbrain.harness.campaign.prune.files import (
    append_directory_if_emptied,
    delete,
    delete_campaign,
    has_assignment,
    has_definition,
    list_campaign_files,
    list_run_files,
)
from splitbrain.harness.campaign.prune.records import find_only_records
from splitbrain.harness.campaign.prune.retention import list_surplus_files, reduce_run
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import DEFINITION, HISTORY, INTERRUPTED, LINKS, RESULTS, STAMP, Say
from splitbrain.harness.stored_runs import catalogue as catalogue
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.stored_runs.run import read_test_name
from splitbrain.harness.stored_runs.verification import read_run_row

_DAY_S = 86400.0
_LEGACY_DELETION_PATTERN = r"\.pruned-[0-9a-f]{16}"
"""The name that earlier versions gave a campaign or a run while they deleted it."""


class PruneResult(msgspec.Struct, frozen=True):
    """The result of pruning: the removed campaigns and standalone runs, and the store's size before and after.

    `reduced` is the number of other runs that lost files. `reason` explains why the budget cannot be met, or is None.
    """

    removed: Sequence[str]
    reduced: int
    bytes_before: int
    bytes_after: int
    within_budget: bool
    reason: str | None = None

    def __str__(self) -> str:
        sizes = f"{self.bytes_before / 1e6:.1f} MB -> {self.bytes_after / 1e6:.1f} MB"
        counts = f"campaigns and single runs removed: {len(self.removed)}, valid runs reduced: {self.reduced}"
        return f"{sizes} ({counts}){'' if self.within_budget else f'; still over budget: {self.reason}'}"


@dataclass(eq=False)
class _Candidate:
    """A campaign (with an `entry`) or a standalone run that may be pruned.

    `is_last` marks the last campaign of a plan, which may be removed only after all of its `predecessors`. A
    campaign that `is_only_record` of a failure may lose only its valid runs.
    """

    path: Path
    began: float
    entry: CampaignEntry | None = None
    is_last: bool = False
    predecessors: Sequence[Path] = ()
    is_only_record: bool = False

    def hold_lock(self) -> AbstractContextManager[None]:
        """Return a context manager that locks a campaign. Entering it raises `UsageError` if it is running."""
        return nullcontext() if self.entry is None else self.entry.campaign.hold_lock()

    def list_generated_paths(self) -> list[Path]:
        """Return the paths that removing the candidate would delete."""
        if self.entry is None:
            return append_directory_if_emptied(self.path, list_run_files(self.path))
        paths = append_directory_if_emptied(self.path, list_campaign_files(self.path))
        return paths if self.path in paths[-1:] else [path for path in paths if path != self.path / CAMPAIGN_FILE]

    @cached_property
    def valid_runs(self) -> tuple[list[Row], bool]:
        """The rows of the valid, undamaged runs, and whether the candidate is complete and has no other runs."""
        if self.entry is None:
            row = read_run_row(self.path.parents[1], self.path)
            return ([row], True) if row is not None and row.verdict is Outcome.VALID else ([], False)
        try:
            completeness = check_completeness(self.entry.campaign)
        except UsageError:
            return [], False
        rows = [
            record.row
            for record in completeness.records
            if record.row is not None and record.row.verdict is Outcome.VALID
        ]
        is_complete = completeness.planned.finished and not completeness.planned.missing
        return rows, is_complete and len(rows) == len(completeness.rows)


def prune_store(
    store: Path,
    budget: StoreBudget,
    now: float,
    say: Say,
    dry_run: bool = False,
    spared: Path | None = None,
    plan: str | None = None,
) -> PruneResult:
    """Prune the store until it is within its budget. `say` is called for each item that cannot be removed.

    The `spared` campaign is protected like the newest campaign. `plan` is the name of the plan that has the budget.
    """
    store = store.resolve()
    max_bytes = (budget.disk_mb or math.inf) * 1e6
    cutoff = now - (budget.days or math.inf) * _DAY_S
    campaigns = list(_find_campaigns(store))
    if plan is not None:
        campaigns = [candidate for candidate in campaigns if candidate.entry and candidate.entry.plan == plan]
        only_records = find_only_records([candidate.entry.campaign for candidate in campaigns if candidate.entry])
        campaigns = [replace(candidate, is_only_record=candidate.path in only_records) for candidate in campaigns]
    single_runs = _find_standalone_runs(store, now) if plan is None else ()
    # A campaign with a start time in the future is kept, but does not displace the newest campaign.
    past = [candidate for candidate in campaigns if candidate.began <= now]
    old = [candidate for candidate in (*past[:-1], *single_runs) if candidate.path != spared]
    old.sort(key=lambda candidate: (candidate.is_last, candidate.began))
    newest = [candidate for candidate in campaigns if candidate not in old]
    pruner = _Pruner(store, say, dry_run)
    before = pruner.size_bytes
    for candidate in old:
        if candidate.began < cutoff:
            pruner.try_step(pruner.remove, candidate)
    for step, candidates in (
        (pruner.reduce_to_results, old),
        (pruner.drop_valid_runs, old),
        (pruner.reduce_to_results, newest),
    ):
        pruner.apply_until_within(max_bytes, step, candidates)
    pruner.sync_store()
    removable = pruner.find_removable(old) if pruner.exceeds(max_bytes) else {}
    if pruner.size_bytes - sum(map(pruner.measure_paths, removable.values())) <= max_bytes:
        pruner.apply_until_within(max_bytes, pruner.remove, old)
        pruner.sync_store()
    removed = [str(path.relative_to(store)) for path in pruner.removed]
    reason = pruner.explain_excess(max_bytes, removable, plan) if pruner.exceeds(max_bytes) else None
    return PruneResult(removed, pruner.reduced_count, before, pruner.size_bytes, reason is None, reason)


class _Pruner:
    """A pruner that deletes files from a store, or simulates that in a dry run, and tracks the store's size.

    The constructor already removes the drafts of killed merges, and completes interrupted deletions.
    """

    def __init__(self, store: Path, say: Say, dry_run: bool) -> None:
        self._store = store
        self._notify = say
        self._dry_run = dry_run
        self.removed: dict[Path, None] = {}
        self._failed_paths: set[Path] = set()
        self._deleted_paths: set[str] = set()
        self._reduced_rows: dict[Path, list[Row]] = {}
        self._is_synced = True
        self._catalogue_file = str(store / catalogue.FILE)
        self._catalogue_status: os.stat_result | None = None
        if dry_run:
            self._deleted_paths.update(map(str, find_abandoned_drafts(store)))
        else:
            remove_abandoned_drafts(store)
            _finish_deletions(store)
        self._measure_store()

    @property
    def reduced_count(self) -> int:
        """The number of distinct runs that have had files deleted, except those that were then removed entirely."""
        return len({row.run for rows in self._reduced_rows.values() for row in rows})

    def exceeds(self, max_bytes: float) -> bool:
        """Return whether the store is too large.

        The space freed in the catalogue is only an estimate, so the store is measured again before the answer is no.
        """
        if self.size_bytes <= max_bytes:
            self.sync_store()
        return self.size_bytes > max_bytes

    def apply_until_within(
        self, max_bytes: float, step: Callable[[_Candidate], None], candidates: Iterable[_Candidate]
    ) -> None:
        """Apply `step` to each candidate in turn, as long as the store exceeds `max_bytes`."""
        for candidate in candidates:
            if self.exceeds(max_bytes):
                self.try_step(step, candidate)

    def find_removable(self, candidates: Iterable[_Candidate]) -> dict[Path, list[Path]]:
        """Return the candidates that could still be removed, each with the paths that this would delete.

        A candidate that is running or not writable is reported, and skipped from then on.
        """
        removable: dict[Path, list[Path]] = {}

        def consider(candidate: _Candidate) -> None:
            is_next = all(path in self.removed or path in removable for path in candidate.predecessors)
            if is_next and not candidate.is_only_record:
                paths = candidate.list_generated_paths()
                for directory in {path.parent for path in paths}:
                    if not os.access(directory, os.W_OK):
                        raise UsageError(f"{directory}: Permission denied")
                removable[candidate.path] = paths

        for candidate in candidates:
            self.try_step(consider, candidate)
        return removable

    def explain_excess(self, max_bytes: float, removable: Mapping[Path, Sequence[Path]], plan: str | None) -> str:
        """Return why the store exceeds its budget."""
        retained = [paths for root, paths in removable.items() if root not in self.removed]
        excluded = {str(path) for paths in retained for path in paths if not path.is_dir()}
        sizes = {
            name: self._measure_tree(f"{self._store}/{name}", excluded) for name in sorted(os.listdir(self._store))
        }
        retained_bytes = sum(map(self.measure_paths, retained))
        reason = (
            f"{max_bytes / 1e6:g} MB cannot be met, "
            f"because {(self.size_bytes - retained_bytes) / 1e6:.1f} MB must stay: "
            "the newest campaign, whatever is running, and files that splitbrain did not write"
        )
        if plan is not None:
            reason += ", and for a plan also single runs, other plans' campaigns and the only record of each failure"
        if sizes:
            largest = max(sizes, key=sizes.__getitem__)
            reason += f" (the largest is {short(largest)} with {sizes[largest] / 1e6:.1f} MB)"
        if retained:
            reason += (
                f"; failures and the last campaign of each plan were kept, "
                f"since deleting them would free only {retained_bytes / 1e6:.1f} MB"
            )
        return reason

    def try_step(self, step: Callable[[_Candidate], None], candidate: _Candidate) -> None:
        """Apply `step` to a candidate under its lock. If that fails, report the error and skip the candidate from then
        on.
        """
        if candidate.path in self.removed or candidate.path in self._failed_paths:
            return
        try:
            with candidate.hold_lock():
                step(candidate)
        except (UsageError, EnvironmentFailure, OSError) as error:
            self._failed_paths.add(candidate.path)
            self._notify(f"not pruned: {error}")

    def reduce_to_results(self, candidate: _Candidate) -> None:
        """Delete the files of the candidate's valid runs, except their results."""
        self._reduce(candidate, "results")

    def drop_valid_runs(self, candidate: _Candidate) -> None:
        """Remove a candidate that is entirely valid and not the last of its plan. Otherwise reduce its valid runs to
        rows.
        """
        _, is_all_valid = candidate.valid_runs
        if is_all_valid and not candidate.is_last:
            self.remove(candidate)
        else:
            self._reduce(candidate, "row")

    def remove(self, candidate: _Candidate) -> None:
        """Delete a campaign or standalone run, unless it must stay, or one of its predecessors still exists."""
        if candidate.is_only_record or any(path not in self.removed for path in candidate.predecessors):
            return
        runs = 1 if candidate.entry is None else len(list(candidate.entry.campaign.runs()))
        paths = candidate.list_generated_paths()
        freed = self.measure_paths(paths) + runs * self._row_bytes
        if self._dry_run:
            self._deleted_paths.update(map(str, paths))
        elif candidate.entry is None:
            delete(paths)
        else:
            delete_campaign(candidate.path)
        self.removed[candidate.path] = None
        self._reduced_rows.pop(candidate.path, None)
        self._subtract_freed(freed)

    def _reduce(self, candidate: _Candidate, keeps: str) -> None:
        """Delete the files of the candidate's valid runs, except those for the level `keeps` (see `Row.keeps`)."""
        rows, _ = candidate.valid_runs
        for row in rows:
            if files := [
                path
                for path in list_surplus_files(self._store / row.run, keeps)
                if str(path) not in self._deleted_paths
            ]:
                freed = self.measure_paths(files)
                self._reduced_rows.setdefault(candidate.path, []).append(
                    msgspec.structs.replace(row, keeps=keeps) if self._dry_run else reduce_run(self._store, row, keeps)
                )
                self._deleted_paths.update(map(str, files))
                self._subtract_freed(freed)

    def _subtract_freed(self, freed_bytes: int) -> None:
        """Lower the store's estimated size, and note that the links and the catalogue are out of date."""
        self.size_bytes -= freed_bytes
        self._is_synced = False

    def sync_store(self) -> None:
        """If anything was deleted, bring the links and the catalogue up to date, and measure the store again.

        Folders that are now empty are removed.
        """
        if self._is_synced:
            return
        self._is_synced = True
        for folder in {self._store, *(path.parent for path in self.removed)}:
            with suppress(OSError):
                self._remove_dangling_links(folder)
        if (self._store / catalogue.FILE).exists():
            rows = [row for rows in self._reduced_rows.values() for row in rows]
            if self._dry_run:
                self._predict_catalogue_size(rows)
            else:
                with catalogue.open_catalogue(self._store, say=self._notify) as index:
                    index.add(rows)
                    index.refresh()
                    index.compact()
        self._measure_store()

    def _remove_dangling_links(self, folder: Path) -> None:
        """Remove the links to deleted runs, and the folder itself if it is then empty and is not the store."""
        links = [folder / name for name in LINKS]
        paths = [link for link in links if link.is_symlink() and not self._exists(link)]
        if folder != self._store and all(
            path in paths or str(path) in self._deleted_paths for path in folder.iterdir()
        ):
            paths.append(folder)
        if self._dry_run:
            self._deleted_paths.update(map(str, paths))
        else:
            delete(paths)

    def _predict_catalogue_size(self, rows: Sequence[Row]) -> None:
        """Apply a dry run's changes to a copy of the catalogue, whose size does not follow from its row count.

        `_measure_tree` then uses the size of the copy. Errors are ignored.
        """
        with suppress(OSError, sqlite3.DatabaseError, UsageError), tempfile.TemporaryDirectory() as directory:
            file = Path(directory, catalogue.FILE)
            catalogue.copy_catalogue(self._store, file, with_listing_indexes=False)
            with closing(catalogue.Catalogue(self._store, lambda notice: None, file)) as index:
                index.add(rows)
                index.refresh()
                removed = [str(path.relative_to(self._store)) for path in self.removed]
                index.remove([*removed, *(run for campaign in removed for run in index.list_runs_in(campaign))])
                index.compact()
            self._catalogue_status = file.stat()

    def _exists(self, path: Path) -> bool:
        """Return whether the path exists and, in a dry run, would still exist. Follows symlinks."""
        return (
            path.exists() and str(path) not in self._deleted_paths and os.path.realpath(path) not in self._deleted_paths
        )

    def _measure_store(self) -> None:
        """Update `size_bytes` and the average size of a run's entry in the catalogue."""
        self.size_bytes = self._measure_tree(str(self._store))
        runs = sum(path.is_dir() and self._exists(path) for path in self._store.glob("*/*"))
        self._row_bytes = self._measure_tree(self._catalogue_file) // max(runs, 1)

    def measure_paths(self, paths: Iterable[Path]) -> int:
        """Return the bytes that deleting exactly these paths frees."""
        return sum(_count_bytes_on_disk(path.lstat()) for path in paths if str(path) not in self._deleted_paths)

    def _measure_tree(self, root: str, excluded: Collection[str] = ()) -> int:
        """Return the bytes that a file or a directory takes, without `excluded` and the paths that count as deleted."""
        total = 0
        paths = [root]
        while paths:
            if (path := paths.pop()) not in self._deleted_paths and path not in excluded:
                with suppress(OSError):  # a running test has just removed the file
                    status = (self._catalogue_status if path == self._catalogue_file else None) or os.lstat(path)
                    total += _count_bytes_on_disk(status)
                    if stat.S_ISDIR(status.st_mode):
                        paths += [f"{path}/{name}" for name in os.listdir(path)]
        return total


def _count_bytes_on_disk(status: os.stat_result) -> int:
    """Return the size in whole blocks, as du(1) counts them."""
    return max(status.st_blocks * 512, status.st_size)


def _finish_deletions(store: Path) -> None:
    """Complete the deletions that a killed process began, and remove pruned directories that the user has emptied."""
    for path in store.iterdir():
        with suppress(OSError):
            if path.is_symlink():
                continue
            if is_pruned(path):
                delete_campaign(path)
            elif re.fullmatch(_LEGACY_DELETION_PATTERN, path.name):
                delete(list_campaign_files(path))
                delete(append_directory_if_emptied(path, list_run_files(path) if has_definition(path) else []))


def _find_campaigns(store: Path) -> Iterator[_Candidate]:
    """Yield the store's campaigns, oldest first. Directories that are only named like a campaign are skipped.

    So is a campaign that the user has copied or renamed.
    """
    directories = [entry for entry in scan_store(store) if not entry.campaign.path.is_symlink()]
    genuine = [entry for entry in directories if not entry.is_damaged or _has_runs(entry.campaign.path)]
    last = {entry.plan: entry for entry in genuine}
    for entry in genuine:
        if entry.is_renamed or not re.fullmatch(rf"{re.escape(entry.plan)}-{STAMP}", entry.campaign.name):
            continue
        is_last = entry is last[entry.plan]
        earlier = [other.campaign.path for other in genuine if other.plan == entry.plan][:-1] if is_last else []
        yield _Candidate(entry.campaign.path, entry.began, entry, is_last, earlier)


def _has_runs(campaign: Path) -> bool:
    return any(map(has_assignment, campaign.glob("*")))


def _find_standalone_runs(store: Path, now: float) -> Iterator[_Candidate]:
    """Yield the runs of `splitbrain run` that have ended, or have written nothing for a day."""
    for run in store.glob("[!.]*/*T*Z*"):
        is_run = re.fullmatch(STAMP, run.name) and run.resolve() == run and has_definition(run)
        # A run in any other folder was put there by the user.
        if is_run and run.parent.name.removesuffix("-shrunk") == read_test_name(run):
            mtimes = [(run / name).stat().st_mtime for name in (DEFINITION, HISTORY) if (run / name).exists()]
            if any((run / name).exists() for name in (RESULTS, INTERRUPTED)) or max(mtimes) < now - _DAY_S:
                yield _Candidate(run, mtimes[0])
