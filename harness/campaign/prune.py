"""Keep a whole store within its budget; `retention` bounds one campaign.

First goes whatever is too old. Then, while the store is too large, and the oldest first:

1. the histories and logs of valid runs;
2. the rest of them: campaigns in which nothing went wrong, and in others all but their rows;
3. the histories and logs of the newest campaign's valid runs, which is all that it ever loses;
4. campaigns and single runs in which something went wrong;
5. the last campaign of each other plan.

What is under way, and files of others, are never touched. Pruning never makes a gate pass: a failed run goes only with
its whole campaign, and the last campaign of a plan only after all earlier ones.
"""

from __future__ import annotations

import math
import os
import re
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import msgspec

from splitbrain.harness.campaign.audit import audit
from splitbrain.harness.campaign.directory import clear
from splitbrain.harness.campaign.find import Entry, entries
from splitbrain.harness.campaign.plan import StoreBudget
from splitbrain.harness.campaign.retention import reduce, surplus
from splitbrain.harness.catalogue import index as catalogue
from splitbrain.harness.catalogue.row import Outcome, Row
from splitbrain.harness.catalogue.row_builder import row_of_directory
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.store import DEFINITION, HISTORY, INTERRUPTED, LINKS, RESULTS, STAMP, Say, is_link_name

_DAY_S = 86400.0
_DOOMED = ".pruned-"
"""The prefix of a directory while it is deleted, so that nobody reads half of it."""


class Pruned(msgspec.Struct, frozen=True):
    """The campaigns and single runs that were removed, how many other runs lost files, and the size of the store."""

    removed: Sequence[str]
    reduced: int
    bytes_before: int
    bytes_after: int
    within_budget: bool

    def __str__(self) -> str:
        sizes = f"{self.bytes_before / 1e6:.1f} MB -> {self.bytes_after / 1e6:.1f} MB"
        what = f"campaigns and single runs removed: {len(self.removed)}, valid runs reduced: {self.reduced}"
        over = "; still over budget: the newest campaign, what is running, and files of others stay"
        return f"{sizes} ({what}){'' if self.within_budget else over}"


@dataclass(eq=False)
class _Stored:
    """A campaign, which has an `entry`, or a single run. `earlier` must be gone before it may go."""

    path: Path
    began: float
    entry: Entry | None = None
    is_last: bool = False
    earlier: Sequence[Path] = ()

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
    for step, stored in (
        (pruner.keep_results, old),
        (pruner.keep_failures, old),
        (pruner.keep_results, newest),
        (pruner.remove, old),
    ):
        for one in stored:
            if pruner.exceeds(most_bytes):
                pruner.attempt(step, one)
    pruner.settle()
    removed = [str(path.relative_to(store)) for path in pruner.removed]
    return Pruned(removed, pruner.reduced, before, pruner.size_bytes, pruner.size_bytes <= most_bytes)


class _Pruner:
    """Removes things from a store, or only pretends to, and keeps track of its size."""

    def __init__(self, store: Path, say: Say, dry_run: bool) -> None:
        self._store, self._say, self._dry_run = store, say, dry_run
        self.removed: dict[Path, None] = {}
        self._stuck: set[Path] = set()
        self._gone: set[str] = set()
        self._rows: dict[Path, list[Row]] = {}
        self._is_settled = True
        if not dry_run:
            for doomed in store.glob(f"{_DOOMED}*"):  # left by a process that was killed
                with suppress(OSError):
                    clear(doomed)
        self._measure()

    @property
    def reduced(self) -> int:
        return len({row.run for rows in self._rows.values() for row in rows})

    def exceeds(self, most_bytes: float) -> bool:
        """Return whether the store is too large. What the catalogue gives back is a guess until that has settled."""
        if self.size_bytes <= most_bytes:
            self.settle()
        return self.size_bytes > most_bytes

    def attempt(self, step: Callable[[_Stored], None], one: _Stored) -> None:
        """Take the step, unless the campaign is running. What cannot be pruned does not keep the rest from it."""
        if one.path in self.removed or one.path in self._stuck:
            return
        try:
            with one.entry.campaign.locked() if one.entry is not None else nullcontext():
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
        freed = self._size(str(one.path)) + runs * self._row_bytes
        if not self._dry_run:
            clear(one.path.rename(self._store / f"{_DOOMED}{os.urandom(8).hex()}"))
        self.removed[one.path] = None
        self._rows.pop(one.path, None)
        self._count(freed)

    def _reduce(self, one: _Stored, keeps: str) -> None:
        rows, _ = one.valid
        for row in rows:
            if files := surplus(self._store / row.run, keeps):
                freed = sum(map(self._size, files))
                self._rows.setdefault(one.path, []).append(row if self._dry_run else reduce(self._store, row, keeps))
                self._gone.update(files)
                self._count(freed)

    def _count(self, freed_bytes: int) -> None:
        self.size_bytes -= freed_bytes
        self._is_settled = self._dry_run

    def settle(self) -> None:
        """Bring the links and the catalogue up to date, and measure the store again."""
        if self._is_settled:
            return
        self._is_settled = True
        for folder in {self._store, *(path.parent for path in self.removed)}:
            with suppress(OSError):  # the folder has other runs
                for link in (folder / name for name in LINKS):
                    if link.is_symlink() and not link.exists():
                        link.unlink()
                if folder != self._store:
                    folder.rmdir()
        if (self._store / catalogue.FILE).exists():
            with catalogue.opened(self._store, say=self._say) as known:
                known.add(row for rows in self._rows.values() for row in rows)
                known.refresh()
                known.compact()
        self._measure()

    def _measure(self) -> None:
        self.size_bytes = self._size(str(self._store))
        runs = sum(path.is_dir() for path in self._store.glob("*/*"))
        self._row_bytes = self._size(str(self._store / catalogue.FILE)) // max(runs, 1)

    def _size(self, root: str) -> int:
        """Return the bytes that a file or a directory takes, in whole blocks as du(1) counts them."""
        total, paths = 0, [root]
        while paths:
            if (path := paths.pop()) not in self._gone:
                with suppress(OSError):  # a run that is under way has just removed it
                    status = os.lstat(path)
                    total += max(status.st_blocks * 512, status.st_size)
                    if stat.S_ISDIR(status.st_mode):
                        paths += [f"{path}/{name}" for name in os.listdir(path)]
        return total


def _campaigns(store: Path) -> Iterator[_Stored]:
    """Yield the campaigns, the oldest first, without directories that only have the name of one."""
    ours = [entry for entry in entries(store) if not entry.broken or any(entry.campaign.path.glob("*/job.json"))]
    last = {entry.plan: entry for entry in ours}
    for entry in ours:
        is_last = entry is last[entry.plan]
        earlier = [one.campaign.path for one in ours if one.plan == entry.plan][:-1] if is_last else []
        yield _Stored(entry.campaign.path, entry.began, entry, is_last, earlier)


def _single_runs(store: Path, now: float) -> Iterator[_Stored]:
    """Yield the runs of `splitbrain run` that have ended, or have written nothing for a day."""
    for run in store.glob("[!.]*/*T*Z*"):
        is_ours = re.fullmatch(rf"{STAMP}(-\d+)?", run.name) and not is_link_name(run.parent.name)
        if is_ours and run.resolve() == run and (run / DEFINITION).is_file():
            written = [(run / name).stat().st_mtime for name in (DEFINITION, HISTORY) if (run / name).exists()]
            if any((run / name).exists() for name in (RESULTS, INTERRUPTED)) or max(written) < now - _DAY_S:
                yield _Stored(run, written[0])
