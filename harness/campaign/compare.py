"""Compare two campaigns: new and resolved failures, and cells that became slower."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from statistics import median

import msgspec

from splitbrain.harness.campaign.gate import FailureGroup, group_failures
from splitbrain.harness.failure_signature import Signature
from splitbrain.harness.stored_runs.cells import Cell
from splitbrain.harness.stored_runs.row import FINISHED_OUTCOMES, Outcome, Row, count_outcomes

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


class FailureVersions(msgspec.Struct, frozen=True):
    """The first version with a failure, and the latest earlier version that had a valid run of the same cell."""

    first_bad: str
    last_good: str | None


class RepeatedTest(msgspec.Struct, frozen=True):
    """A cell and seed that one version ran several times, with the numbers of runs and of invalid runs."""

    cell: Cell
    seed: int | None
    version: str
    runs: int
    invalid: int
    example: Row

    @property
    def flaky(self) -> bool:
        """Whether the runs of this test had different verdicts."""
        return 0 < self.invalid < self.runs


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
    return Comparison(
        new=[failure for failure in failures if not failure.known],
        known=[failure for failure in failures if failure.known],
        gone=gone,
        not_run=[failure for failure in absent if failure not in gone],
        slower=list(_find_slowdowns(before, after)),
        counts_before=count_outcomes(before),
        counts_after=count_outcomes(after),
    )


def _build_failure_matcher(rows: Sequence[Row]) -> Callable[[Row, Signature | None], bool]:
    """Return a predicate that tests whether a failure of another run also occurs in `rows`.

    Runs of earlier releases have only legacy signatures, so legacy signatures are compared if either run is that old.
    """
    signatures = {signature for row in rows for signature in row.failures}
    old_run_signatures = {signature for row in rows if not row.legacy_signatures for signature in row.failures}
    legacy = {signature for row in rows for signature in row.legacy_signatures}

    def occurs(row: Row, signature: Signature | None) -> bool:
        if signature is None:
            return False
        if signature in signatures:
            return True
        if not row.legacy_signatures:
            return signature in legacy
        checker = signature.checker
        is_first = signature == next(other for other in row.signatures if other.checker == checker)
        return is_first and any(old.checker == checker and old in old_run_signatures for old in row.legacy_signatures)

    return occurs


def find_repeated_tests(rows: Iterable[Row]) -> list[RepeatedTest]:
    """Return the tests that one version has run several times with a conclusive outcome."""
    rows_by_test: dict[tuple[Cell, int | None, str], list[Row]] = {}
    for row in rows:
        if row.verdict.conclusive:
            rows_by_test.setdefault((*row.cell_and_seed, row.version), []).append(row)
    return [
        RepeatedTest(
            cell, seed, version, len(test_rows), sum(row.verdict is Outcome.INVALID for row in test_rows), test_rows[0]
        )
        for (cell, seed, version), test_rows in rows_by_test.items()
        if len(test_rows) > 1
    ]


def count_flaky(rows: Iterable[Row]) -> tuple[int, int]:
    """Return the number of repeated tests whose verdicts differed, and the total number of repeated tests."""
    repeated = find_repeated_tests(rows)
    return sum(test.flaky for test in repeated), len(repeated)


def find_failure_versions(signature: Signature | None, history: Sequence[Row]) -> FailureVersions | None:
    """Find the version that introduced a failure among the rows in `history`. Return None if no row has the failure."""
    counted = sorted((row for row in history if row.verdict in FINISHED_OUTCOMES), key=lambda row: row.began)
    first = next((row for row in counted if signature in row.failures), None)
    if first is None:
        return None
    good = [
        row.version
        for row in counted
        if row.began < first.began
        and row.cell == first.cell
        and row.verdict is Outcome.VALID
        and row.version != first.version
    ]
    return FailureVersions(first.version, good[-1] if good else None)


def _find_slowdowns(before: Sequence[Row], after: Sequence[Row]) -> Iterable[CellSlowdown]:
    """Yield the metrics whose median grew by more than `SLOWDOWN_FACTOR`, in cells with enough runs."""
    for cell in sorted({row.cell for row in before} & {row.cell for row in after}, key=str):
        for field, name in _METRICS.items():
            old, new = _collect_metric(before, cell, field), _collect_metric(after, cell, field)
            if min(len(old), len(new)) < _MIN_RUNS_PER_CELL:
                continue
            old_median, new_median = median(old), median(new)
            if old_median > 0 and new_median / old_median > SLOWDOWN_FACTOR:
                yield CellSlowdown(str(cell), name, old_median, new_median)


def _collect_metric(rows: Sequence[Row], cell: Cell, field: str) -> list[float]:
    """Return the measured values of a field of `Statistics` in the runs of a cell."""
    values: list[float | None] = [getattr(row.statistics, field, None) for row in rows if row.cell == cell]
    return [value for value in values if value is not None]
