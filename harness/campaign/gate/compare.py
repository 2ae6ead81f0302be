"""Compare two campaigns: new and resolved failures, and cells that became slower."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from statistics import median

import msgspec

from splitbrain.harness.campaign.gate.failures import FailureGroup, group_failures
from splitbrain.harness.failures.signature import Signature, is_same_failure
from splitbrain.harness.safety.hiding import find_given_secrets
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row, count_outcomes

SLOWDOWN_FACTOR = 1.25
"""A median is reported if it grows by more than this factor. Runs of one cell vary less between campaigns."""

_MIN_RUNS_PER_CELL = 3
_METRICS = {"p50_ms": "p50", "p99_ms": "p99", "recovery_s": "recovery"}


class CellSlowdown(msgspec.Struct, frozen=True):
    """A metric (`figure`) of a cell that became worse. `before` and `after` are medians over the cell's runs."""

    cell: str
    figure: str
    before: float
    after: float


class Comparison(msgspec.Struct, frozen=True):
    """The changes from one campaign to another.

    `gone` lists failures that did not recur although their cells were run again. `not_run` lists failures whose cells
    were not run again.
    """

    new: Sequence[FailureGroup]
    known: Sequence[FailureGroup]
    gone: Sequence[FailureGroup]
    not_run: Sequence[FailureGroup]
    slower: Sequence[CellSlowdown]
    counts_before: dict[str, int]
    counts_after: dict[str, int]


def compare_campaigns(before: Sequence[Row], after: Sequence[Row]) -> Comparison:
    """Return what changed from one set of rows to another."""
    failures = group_failures(after, _build_failure_matcher(before))
    absent = [failure for failure in group_failures(before, _build_failure_matcher(after)) if not failure.known]
    run_again = {row.cell for row in after if row.verdict.conclusive}
    gone = [
        failure
        for failure in absent
        if any(row.cell in run_again for row in before if failure.signature in row.failures)
    ]
    secrets = find_given_secrets()  # stored rows may have them
    return Comparison(
        new=[failure for failure in failures if not failure.known],
        known=[failure for failure in failures if failure.known],
        gone=secrets.hide_in(gone),
        not_run=secrets.hide_in([failure for failure in absent if failure not in gone]),
        slower=list(_find_slowdowns(before, after)),
        counts_before=count_outcomes(before),
        counts_after=count_outcomes(after),
    )


def _build_failure_matcher(rows: Sequence[Row]) -> Callable[[Row, Signature | None], bool]:
    """Return a predicate that tests whether a failure of another run also occurs in `rows`."""
    signatures = {signature for row in rows for signature in row.failures if signature}

    def occurs(_row: Row, signature: Signature | None) -> bool:
        return signature is not None and any(is_same_failure(signature, other) for other in signatures)

    return occurs


def _find_slowdowns(before: Sequence[Row], after: Sequence[Row]) -> Iterable[CellSlowdown]:
    """Yield the metrics whose median grew by more than `SLOWDOWN_FACTOR`, in cells with enough runs."""
    for cell in sorted({row.cell for row in before} & {row.cell for row in after}, key=str):
        for field, name in _METRICS.items():
            old = _collect_metric(before, cell, field)
            new = _collect_metric(after, cell, field)
            if min(len(old), len(new)) < _MIN_RUNS_PER_CELL:
                continue
            old_median = median(old)
            new_median = median(new)
            if old_median > 0 and new_median / old_median > SLOWDOWN_FACTOR:
                yield CellSlowdown(str(cell), name, old_median, new_median)


def _collect_metric(rows: Sequence[Row], cell: Cell, field: str) -> list[float]:
    """Return the measured values of a field of `Statistics` in the runs of a cell."""
    values: list[float | None] = [getattr(row.statistics, field, None) for row in rows if row.cell == cell]
    return [value for value in values if value is not None]
