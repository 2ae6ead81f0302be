"""Prune the runs of a campaign: failures stay whole, valid runs as far as the plan and the disk budget allow.

The row of a run always stays, so the catalogue can be rebuilt and a gate still counts the run.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness.campaign import generated_files
from splitbrain.harness.campaign.plan import Keep
from splitbrain.harness.catalogue.row import Outcome, Row
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.store import DEFINITION, REPORT, RESULTS, save
from splitbrain.harness.untrusted_files import inside

_ROW_FILES = frozenset({"job.json", "row.json"})
RESULT_FILES = _ROW_FILES | {DEFINITION, RESULTS, REPORT}
_KEPT = {"row": _ROW_FILES, "results": RESULT_FILES}
"""What is left of a valid run that is not kept whole, by `Row.keeps`."""


def surplus(run: Path, keeps: str) -> list[Path]:
    """Return what splitbrain wrote in a run's directory beyond its `results`, or its `row`."""
    return generated_files.of_run(run, _KEPT[keeps])


def reduce(store: Path, row: Row, keeps: str) -> Row:
    """Delete the surplus of a run, and return its new row. Raises `BadRecord` if the run is outside the store."""
    run, reduced = inside(store, store / row.run), msgspec.structs.replace(row, keeps=keeps)
    is_saved = row.campaign is None or row.keeps == keeps  # a single run has no row.json
    if not is_saved:
        # First, so that it never promises a deleted file. But a full disk has room for it only afterwards.
        with suppress(EnvironmentFailure):
            save(run / "row.json", reduced)
            is_saved = True
    generated_files.delete(surplus(run, keeps))
    if not is_saved:
        save(run / "row.json", reduced)
    return reduced


class Retention:
    """Prunes the runs of one campaign as they end. `say` is called when the disk budget removes something."""

    def __init__(self, store: Path, keep: Keep, say: Callable[[str], None]) -> None:
        self._store = store
        self._most_whole = keep.valid if isinstance(keep.valid, int) else {"all": None, "failures": 0}[keep.valid]
        self._budget = None if keep.disk_mb is None else keep.disk_mb * 1e6
        self._say = say
        self._whole: deque[Row] = deque()
        self._reduced: deque[Row] = deque()
        self._bytes = 0
        self._warned = False

    def add(self, row: Row) -> list[Row]:
        """Take account of a finished run, and return the rows of the runs that were pruned for it."""
        self._bytes += self._size(row) if self._budget is not None else 0
        if row.verdict is Outcome.VALID and row.keeps == "all":
            self._whole.append(row)
        elif row.verdict is Outcome.VALID and row.keeps == "results":
            self._prune(row, "results")  # a killed campaign may have been deleting them
            self._reduced.append(row)
        pruned = []
        while self._most_whole is not None and len(self._whole) > self._most_whole:
            pruned.append(self._reduce(self._whole.popleft()))
        return [*pruned, *self._within_budget()]

    def _within_budget(self) -> Iterable[Row]:
        if self._budget is None or self._bytes <= self._budget:
            return []
        pruned, before = [], self._bytes
        while self._bytes > self._budget and self._whole:
            pruned.append(self._reduce(self._whole.popleft()))
        while self._bytes > self._budget and self._reduced:
            pruned.append(self._prune(self._reduced.popleft(), "row"))
        if pruned:
            self._say(f"disk budget: removed {(before - self._bytes) / 1e6:.1f} MB of the oldest valid runs")
        if self._bytes > self._budget and not self._warned:
            self._warned = True
            what = "failures and files that splitbrain did not write"
            self._say(f"disk budget: exceeded by {what}, which are never removed ({self._bytes / 1e6:.1f} MB)")
        return pruned

    def _reduce(self, row: Row) -> Row:
        reduced = self._prune(row, "results")
        self._reduced.append(reduced)
        return reduced

    def _prune(self, row: Row, keeps: str) -> Row:
        before = self._size(row) if self._budget is not None else 0
        pruned = reduce(self._store, row, keeps)
        self._bytes += self._size(row) - before if self._budget is not None else 0
        return pruned

    def _size(self, row: Row) -> int:
        """Return the size of the run's files in bytes."""
        root = self._store / row.run
        return sum(Path(where, name).lstat().st_size for where, _, names in os.walk(root) for name in names)
