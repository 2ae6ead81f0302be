"""Keep a whole store within its budget; `retention` bounds one campaign.

First goes whatever is too old. Then, while the store is too large, and the oldest first:

1. the histories and logs of valid runs;
2. the rest of them: campaigns in which nothing went wrong, and in others all but their rows;
3. the histories and logs of the newest campaign's valid runs, which is all that it ever loses;
4. campaigns and single runs in which something went wrong;
5. the last campaign of each other plan.

The last two steps are taken only if they can bring the store within its budget.

What is under way, and files of others (see `own_files`), are never touched. Pruning never makes a gate pass: a failed
run goes only with its whole campaign, and the last campaign of a plan only after all earlier ones.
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
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import msgspec

from splitbrain.harness.campaign import generated_files
from splitbrain.harness.campaign.audit import audit
from splitbrain.harness.campaign.directory import CAMPAIGN
from splitbrain.harness.campaign.find import Entry, entries, is_pruned
from splitbrain.harness.campaign.merge import abandoned_drafts, remove_abandoned_drafts
from splitbrain.harness.campaign.plan import StoreBudget
from splitbrain.harness.campaign.retention import reduce, surplus
from splitbrain.harness.catalogue import index as catalogue
from splitbrain.harness.catalogue.row import Outcome, Row
from splitbrain.harness.catalogue.row_builder import row_of_directory
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.store import DEFINITION, HISTORY, INTERRUPTED, LINKS, RESULTS, STAMP, Say, is_link_name

_DAY_S = 86400.0
_HALF_DELETED = r"\.pruned-[0-9a-f]{16}"
"""The name that earlier versions gave a campaign or a run while they deleted it."""


class Pruned(msgspec.Struct, frozen=True):
    """The campaigns and single runs that were removed, how many other runs lost files, and the size of the store.

    `reason` says why the budget cannot be met; None if it is met.
    """

    removed: Sequence[str]
    reduced: int
    bytes_before: int
    bytes_after: int
    within_budget: bool
    reason: str | None = None

    def __str__(self) -> str:
        sizes = f"{self.bytes_before / 1e6:.1f} MB -> {self.bytes_after / 1e6:.1f} MB"
        what = f"campaigns and single runs removed: {len(self.removed)}, valid runs reduced: {self.reduced}"
        return f"{sizes} ({what}){'' if self.within_budget else f'; still over budget: {self.reason}'}"


@dataclass(eq=False)
class _Stored:
    """A campaign, which has an `entry`, or a single run. `earlier` must be gone before it may go."""

    path: Path
    began: float
    entry: Entry | None = None
    is_last: bool = False
    earlier: Sequence[Path] = ()

    def locked(self) -> AbstractContextManager[None]:
        """Return a context in which it is not running. Entering it raises `UsageError` if it is."""
        return nullcontext() if self.entry is None else self.entry.campaign.locked()

    def own_paths(self) -> list[Path]:
        """Return what removing it deletes."""
        if self.entry is None:
            return generated_files.with_directory(self.path, generated_files.of_run(self.path))
        paths = generated_files.with_directory(self.path, generated_files.of_campaign(self.path))
        return paths if self.path in paths[-1:] else [path for path in paths if path != self.path / CAMPAIGN]

    @cached_property
    def valid(self) -> tuple[list[Row], bool]:
        """The runs that are valid and intact, and whether all are."""
        if self.entry is None:
            row = row_of_directory(self.path.parents[1], self.path)
            return ([row], True) if row is not None and row.verdict is Outcome.VALID else ([], False)
        try:
            found = audit(self.entry.campaign)
        except UsageError:
            return [], False
        rows = [one.row for one in found.records if one.row is not None and one.row.verdict is Outcome.VALID]
        return rows, found.planned.finished and not found.planned.missing and len(rows) == len(found.rows)


def prune(
    store: Path, budget: StoreBudget, now: float, say: Say, dry_run: bool = False, spared: Path | None = None
) -> Pruned:
    """Remove what exceeds the budget, and return what that was. `say` reports what cannot be removed.

    The `spared` campaign is treated like the newest.
    """
    store = store.resolve()
    most_bytes, oldest = (budget.disk_mb or math.inf) * 1e6, now - (budget.days or math.inf) * _DAY_S
    campaigns = list(_campaigns(store))
    # One that began in the future stays, but does not take the place of the newest.
    past = [one for one in campaigns if one.began <= now]
    old = [one for one in (*past[:-1], *_single_runs(store, now)) if one.path != spared]
    old.sort(key=lambda one: (one.is_last, one.began))
    newest = [one for one in campaigns if one not in old]
    pruner = _Pruner(store, say, dry_run)
    before = pruner.size_bytes
    for one in old:
        if one.began < oldest:
            pruner.attempt(pruner.remove, one)
    for step, stored in ((pruner.keep_results, old), (pruner.keep_failures, old), (pruner.keep_results, newest)):
        pruner.until_within(most_bytes, step, stored)
    pruner.settle()
    removable = pruner.removable(old) if pruner.exceeds(most_bytes) else {}
    if pruner.size_bytes - sum(map(pruner.size_of, removable.values())) <= most_bytes:
        pruner.until_within(most_bytes, pruner.remove, old)
        pruner.settle()
    removed = [str(path.relative_to(store)) for path in pruner.removed]
    reason = pruner.explain(most_bytes, removable) if pruner.exceeds(most_bytes) else None
    return Pruned(removed, pruner.reduced, before, pruner.size_bytes, reason is None, reason)


class _Pruner:
    """Removes things from a store, or only pretends to, and keeps track of its size."""

    def __init__(self, store: Path, say: Say, dry_run: bool) -> None:
        self._store, self._say, self._dry_run = store, say, dry_run
        self.removed: dict[Path, None] = {}
        self._stuck: set[Path] = set()
        self._gone: set[str] = set()
        self._rows: dict[Path, list[Row]] = {}
        self._is_settled = True
        self._catalogue_file = str(store / catalogue.FILE)
        self._catalogue_status: os.stat_result | None = None
        if dry_run:
            self._gone.update(map(str, abandoned_drafts(store)))
        else:
            remove_abandoned_drafts(store)
            _finish_deletions(store)
        self._measure()

    @property
    def reduced(self) -> int:
        return len({row.run for rows in self._rows.values() for row in rows})

    def exceeds(self, most_bytes: float) -> bool:
        """Return whether the store is too large. What the catalogue gives back is a guess until that has settled."""
        if self.size_bytes <= most_bytes:
            self.settle()
        return self.size_bytes > most_bytes

    def until_within(self, most_bytes: float, step: Callable[[_Stored], None], stored: Iterable[_Stored]) -> None:
        for candidate in stored:
            if self.exceeds(most_bytes):
                self.attempt(step, candidate)

    def removable(self, stored: Iterable[_Stored]) -> dict[Path, list[Path]]:
        """Return the campaigns and single runs that could still be removed, each with what that would delete."""
        removable: dict[Path, list[Path]] = {}

        def consider(candidate: _Stored) -> None:
            if all(path in self.removed or path in removable for path in candidate.earlier):
                paths = candidate.own_paths()
                for directory in {path.parent for path in paths}:
                    if not os.access(directory, os.W_OK):
                        raise UsageError(f"{directory}: Permission denied")
                removable[candidate.path] = paths

        for candidate in stored:
            self.attempt(consider, candidate)
        return removable

    def explain(self, most_bytes: float, removable: Mapping[Path, Sequence[Path]]) -> str:
        """Return why the store exceeds its budget."""
        kept = [paths for root, paths in removable.items() if root not in self.removed]
        excluded = {str(path) for paths in kept for path in paths if not path.is_dir()}
        sizes = {name: self._size(f"{self._store}/{name}", excluded) for name in sorted(os.listdir(self._store))}
        kept_bytes = sum(map(self.size_of, kept))
        reason = (
            f"{most_bytes / 1e6:g} MB cannot be met, because {(self.size_bytes - kept_bytes) / 1e6:.1f} MB must stay: "
            "the newest campaign, whatever is running, and files that splitbrain did not write"
        )
        if sizes:
            largest = max(sizes, key=sizes.__getitem__)
            reason += f" (the largest is {short(largest)} with {sizes[largest] / 1e6:.1f} MB)"
        if kept:
            reason += (
                f"; failures and the last campaign of each plan were kept, "
                f"since deleting them would free only {kept_bytes / 1e6:.1f} MB"
            )
        return reason

    def attempt(self, step: Callable[[_Stored], None], one: _Stored) -> None:
        """Take the step, unless the campaign is running. What cannot be pruned does not keep the rest from it."""
        if one.path in self.removed or one.path in self._stuck:
            return
        try:
            with one.locked():
                step(one)
        except (UsageError, EnvironmentFailure, OSError) as error:
            self._stuck.add(one.path)
            self._say(f"not pruned: {error}")

    def keep_results(self, one: _Stored) -> None:
        self._reduce(one, "results")

    def keep_failures(self, one: _Stored) -> None:
        _, is_all_valid = one.valid
        if is_all_valid and not one.is_last:
            self.remove(one)
        else:
            self._reduce(one, "row")

    def remove(self, one: _Stored) -> None:
        if any(path not in self.removed for path in one.earlier):
            return
        runs = 1 if one.entry is None else len(list(one.entry.campaign.runs()))
        paths = one.own_paths()
        freed = self.size_of(paths) + runs * self._row_bytes
        if self._dry_run:
            self._gone.update(map(str, paths))
        elif one.entry is None:
            generated_files.delete(paths)
        else:
            generated_files.delete_campaign(one.path)
        self.removed[one.path] = None
        self._rows.pop(one.path, None)
        self._count(freed)

    def _reduce(self, one: _Stored, keeps: str) -> None:
        rows, _ = one.valid
        for row in rows:
            if files := [path for path in surplus(self._store / row.run, keeps) if str(path) not in self._gone]:
                freed = self.size_of(files)
                self._rows.setdefault(one.path, []).append(
                    msgspec.structs.replace(row, keeps=keeps) if self._dry_run else reduce(self._store, row, keeps)
                )
                self._gone.update(map(str, files))
                self._count(freed)

    def _count(self, freed_bytes: int) -> None:
        self.size_bytes -= freed_bytes
        self._is_settled = False

    def settle(self) -> None:
        """Bring the links and the catalogue up to date, and measure the store again."""
        if self._is_settled:
            return
        self._is_settled = True
        for folder in {self._store, *(path.parent for path in self.removed)}:
            with suppress(OSError):
                self._tidy(folder)
        if (self._store / catalogue.FILE).exists():
            rows = [row for rows in self._rows.values() for row in rows]
            if self._dry_run:
                self._update_copy_of_catalogue(rows)
            else:
                with catalogue.opened(self._store, say=self._say) as known:
                    known.add(rows)
                    known.refresh()
                    known.compact()
        self._measure()

    def _tidy(self, folder: Path) -> None:
        """Remove the links to removed runs, and a folder of single runs that has nothing else."""
        paths = [link for name in LINKS if (link := folder / name).is_symlink() and not self._exists(link)]
        if folder != self._store and all(path in paths or str(path) in self._gone for path in folder.iterdir()):
            paths.append(folder)
        if self._dry_run:
            self._gone.update(map(str, paths))
        else:
            generated_files.delete(paths)

    def _update_copy_of_catalogue(self, rows: Sequence[Row]) -> None:
        """Find out how large the catalogue would be. That cannot be computed from the number of its rows."""
        with suppress(OSError, sqlite3.DatabaseError, UsageError), tempfile.TemporaryDirectory() as directory:
            file = Path(directory, catalogue.FILE)
            catalogue.copy(self._store, file, for_lists=False)
            with closing(catalogue.Catalogue(self._store, lambda notice: None, file)) as known:
                known.add(rows)
                known.refresh()
                removed = [str(path.relative_to(self._store)) for path in self.removed]
                known.remove([*removed, *(run for campaign in removed for run in known.runs_in(campaign))])
                known.compact()
            self._catalogue_status = file.stat()

    def _exists(self, path: Path) -> bool:
        """Return whether it exists, and in a dry run would still exist. Follows links."""
        return path.exists() and str(path) not in self._gone and os.path.realpath(path) not in self._gone

    def _measure(self) -> None:
        self.size_bytes = self._size(str(self._store))
        runs = sum(path.is_dir() and self._exists(path) for path in self._store.glob("*/*"))
        self._row_bytes = self._size(self._catalogue_file) // max(runs, 1)

    def size_of(self, paths: Iterable[Path]) -> int:
        """Return the bytes that deleting exactly these paths frees."""
        return sum(_bytes_on_disk(path.lstat()) for path in paths if str(path) not in self._gone)

    def _size(self, root: str, excluded: Collection[str] = ()) -> int:
        """Return the bytes that a file or a directory takes."""
        total, paths = 0, [root]
        while paths:
            if (path := paths.pop()) not in self._gone and path not in excluded:
                with suppress(OSError):  # a run that is under way has just removed it
                    status = (self._catalogue_status if path == self._catalogue_file else None) or os.lstat(path)
                    total += _bytes_on_disk(status)
                    if stat.S_ISDIR(status.st_mode):
                        paths += [f"{path}/{name}" for name in os.listdir(path)]
        return total


def _bytes_on_disk(status: os.stat_result) -> int:
    """Return the size in whole blocks, as du(1) counts them."""
    return max(status.st_blocks * 512, status.st_size)


def _finish_deletions(store: Path) -> None:
    """Delete what a killed process left of campaigns and runs, and directories that a user has emptied since."""
    for path in store.iterdir():
        with suppress(OSError):
            if path.is_symlink():
                continue
            if is_pruned(path):
                generated_files.delete_campaign(path)
            elif re.fullmatch(_HALF_DELETED, path.name):
                generated_files.delete(generated_files.of_campaign(path))
                generated_files.delete(generated_files.with_directory(path, generated_files.of_run(path)))


def _campaigns(store: Path) -> Iterator[_Stored]:
    """Yield the campaigns, the oldest first, without directories that only have the name of one."""
    directories = [entry for entry in entries(store) if not entry.campaign.path.is_symlink()]
    ours = [entry for entry in directories if not entry.broken or any(entry.campaign.path.glob("*/job.json"))]
    last = {entry.plan: entry for entry in ours}
    for entry in ours:
        is_last = entry is last[entry.plan]
        earlier = [one.campaign.path for one in ours if one.plan == entry.plan][:-1] if is_last else []
        yield _Stored(entry.campaign.path, entry.began, entry, is_last, earlier)


def _single_runs(store: Path, now: float) -> Iterator[_Stored]:
    """Yield the runs of `splitbrain run` that have ended, or have written nothing for a day."""
    for run in store.glob("[!.]*/*T*Z*"):
        is_built_in = re.fullmatch(rf"{STAMP}(-\d+)?", run.name) and not is_link_name(run.parent.name)
        if is_built_in and run.resolve() == run and (run / DEFINITION).is_file():
            written = [(run / name).stat().st_mtime for name in (DEFINITION, HISTORY) if (run / name).exists()]
            if any((run / name).exists() for name in (RESULTS, INTERRUPTED)) or max(written) < now - _DAY_S:
                yield _Stored(run, written[0])
