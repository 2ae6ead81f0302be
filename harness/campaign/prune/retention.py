"""Prune the runs of a campaign as they finish. Only valid runs lose files, as the plan and the disk budget require.

The row of a run is always kept, so that the catalogue can be rebuilt and a gate still counts the run.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness.campaign.plan.schema import Keep
from splitbrain.harness.campaign.prune import files
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.safety.untrusted import require_inside
from splitbrain.harness.store import DEFINITION, REPORT, RESULTS, save
from splitbrain.harness.stored_runs.row import Outcome, Row

_ROW_FILES = frozenset({"job.json", "row.json"})
RESULT_FILES = _ROW_FILES | {DEFINITION, RESULTS, REPORT}
_FILES_BY_LEVEL = {"row": _ROW_FILES, "results": RESULT_FILES}
"""The files that remain of a pruned run, by the value of `Row.keeps`."""


def list_surplus_files(run: Path, keeps: str) -> list[Path]:
    """Return the generated files of a run that are not kept at the level `keeps` (`results` or `row`)."""
    return files.list_run_files(run, _FILES_BY_LEVEL[keeps])


def reduce_run(store: Path, row: Row, keeps: str) -> Row:
    """Delete the surplus files of a run, and return its new row, which is also saved if the run has a campaign.

    Raises `BadRecord` if the run is outside the store.
    """
    run = require_inside(store, store / row.run)
    reduced = msgspec.structs.replace(row, keeps=keeps)
    is_saved = row.campaign is None or row.keeps == keeps  # a single run has no row.json
    if not is_saved:
        # Save the row first, so that it never claims a deleted file. On a full disk, retry after the deletion.
        with suppress(EnvironmentFailure):
            save(run / "row.json", reduced)
            is_saved = True
    files.delete(list_surplus_files(run, keeps))
    if not is_saved:
        save(run / "row.json", reduced)
    return reduced


class Retention:
    """A policy that prunes the runs of one campaign as they end.

    `say` is called when the disk budget removes something.
    """

    def __init__(self, store: Path, keep: Keep, say: Callable[[str], None]) -> None:
        self._store = store
        self._max_full_runs = keep.valid if isinstance(keep.valid, int) else {"all": None, "failures": 0}[keep.valid]
        self._max_bytes = None if keep.disk_mb is None else keep.disk_mb * 1e6
        self._notify = say
        self._full_runs: deque[Row] = deque()
        self._reduced_runs: deque[Row] = deque()
        self._used_bytes = 0
        self._warned = False

    def add(self, row: Row) -> list[Row]:
        """Add a finished run, prune the oldest valid runs beyond the plan's limits, and return their new rows."""
        self._used_bytes += self._measure_run(row) if self._max_bytes is not None else 0
        if row.verdict is Outcome.VALID and row.keeps == "all" and not row.may_have_damage:
            self._full_runs.append(row)
        elif row.verdict is Outcome.VALID and row.keeps == "results":
            self._prune(row, "results")  # a killed campaign may have been deleting them
            self._reduced_runs.append(row)
        pruned = []
        while self._max_full_runs is not None and len(self._full_runs) > self._max_full_runs:
            pruned.append(self._reduce_to_results(self._full_runs.popleft()))
        return [*pruned, *self._enforce_budget()]

    def _enforce_budget(self) -> Iterable[Row]:
        """Prune the oldest valid runs until the disk budget is met, and return their new rows.

        Runs are reduced to their results first, and then to their rows. If that is not enough, this warns once.
        """
        if self._max_bytes is None or self._used_bytes <= self._max_bytes:
            return []
        pruned = []
        before = self._used_bytes
        while self._used_bytes > self._max_bytes and self._full_runs:
            pruned.append(self._reduce_to_results(self._full_runs.popleft()))
        while self._used_bytes > self._max_bytes and self._reduced_runs:
            pruned.append(self._prune(self._reduced_runs.popleft(), "row"))
        if pruned:
            self._notify(f"disk budget: removed {(before - self._used_bytes) / 1e6:.1f} MB of the oldest valid runs")
        if self._used_bytes > self._max_bytes and not self._warned:
            self._warned = True
            cause = "failures, runs whose warnings may mean damage, and files that splitbrain did not write"
            self._notify(f"disk budget: exceeded by {cause}, which are never removed ({self._used_bytes / 1e6:.1f} MB)")
        return pruned

    def _reduce_to_results(self, row: Row) -> Row:
        """Delete the run's files except its results, remember it for further pruning, and return its new row."""
        reduced = self._prune(row, "results")
        self._reduced_runs.append(reduced)
        return reduced

    def _prune(self, row: Row, keeps: str) -> Row:
        """Reduce the run's files to the level `keeps`, update the disk usage, and return its new row."""
        before = self._measure_run(row) if self._max_bytes is not None else 0
        pruned = reduce_run(self._store, row, keeps)
        self._used_bytes += self._measure_run(row) - before if self._max_bytes is not None else 0
        return pruned

    def _measure_run(self, row: Row) -> int:
        """Return the size of the run's files in bytes."""
        root = self._store / row.run
        return sum(Path(directory, name).lstat().st_size for directory, _, names in os.walk(root) for name in names)
