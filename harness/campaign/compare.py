"""Compare two campaigns: new and resolved failures, and cells that became slower. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from statistics import median

import msgspec

from splitbrain.harness.campaign.gate import FailureGroup, group_failures
from splitbrain.harness.catalogue.cells import Cell
from splitbrain.harness.catalogue.row import COUNTED, Outcome, Row, counts_of
from splitbrain.harness.signature import Signature

SLOWER = 1.25
"""The growth of a median that is reported. Runs of one cell vary less than that from night to night."""

_LEAST_RUNS = 3
_FIGURES = {"p50_ms": "p50", "p99_ms": "p99", "recovery_s": "recovery"}


class CellSlowdown(msgspec.Struct, frozen=True):
    """A figure of a cell that has grown: medians over its runs, in the figure's unit."""

    cell: str
    figure: str
    before: float
    after: float


class Comparison(msgspec.Struct, frozen=True):
    """The changes from one campaign to another.

    `gone` are failures whose cells were run again without them; `not_run` are those whose cells were not.
    """

    new: Sequence[FailureGroup]
    known: Sequence[FailureGroup]
    gone: Sequence[FailureGroup]
    not_run: Sequence[FailureGroup]
    slower: Sequence[CellSlowdown]
    counts_before: dict[str, int]
    counts_after: dict[str, int]


class FailureVersions(msgspec.Struct, frozen=True):
    """The first version with a failure, and the last before it whose runs of the same cell were valid."""

    first_bad: str
    last_good: str | None


class RepeatedTest(msgspec.Struct, frozen=True):
    """A test that one version has run several times: how often, and how often it was invalid."""

    cell: Cell
    seed: int | None
    version: str
    runs: int
    invalid: int
    example: Row

    @property
    def flaky(self) -> bool:
        """Whether its verdicts differed."""
        return 0 < self.invalid < self.runs


def compare(before: Sequence[Row], after: Sequence[Row]) -> Comparison:
    """Return what changed from one set of rows to another."""
    failures = group_failures(after, _occurs_in(before))
    absent = [failure for failure in group_failures(before, _occurs_in(after)) if not failure.known]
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
        slower=list(_slowdowns(before, after)),
        counts_before=counts_of(before),
        counts_after=counts_of(after),
    )


def _occurs_in(rows: Sequence[Row]) -> Callable[[Row, Signature | None], bool]:
    """Return a function that says whether a failure of another run is also one of these runs.

    Runs of earlier releases have only legacy signatures, so those are compared if either run is that old.
    """
    signatures = {signature for row in rows for signature in row.failures}
    of_old_runs = {signature for row in rows if not row.legacy_signatures for signature in row.failures}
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
        return is_first and any(old.checker == checker and old in of_old_runs for old in row.legacy_signatures)

    return occurs


def repeated_tests(rows: Iterable[Row]) -> list[RepeatedTest]:
    """Return the tests that one version has run several times with a conclusive outcome."""
    verdicts: dict[tuple[Cell, int | None, str], list[Row]] = {}
    for row in rows:
        if row.verdict.conclusive:
            verdicts.setdefault((*row.cell_and_seed, row.version), []).append(row)
    return [
        RepeatedTest(cell, seed, version, len(found), sum(row.verdict is Outcome.INVALID for row in found), found[0])
        for (cell, seed, version), found in verdicts.items()
        if len(found) > 1
    ]


def count_flaky(rows: Iterable[Row]) -> tuple[int, int]:
    """Return how many repeated tests had different verdicts, and how many were repeated, by the same version."""
    repeated = repeated_tests(rows)
    return sum(test.flaky for test in repeated), len(repeated)


def versions_of(signature: Signature | None, history: Sequence[Row]) -> FailureVersions | None:
    """Return since which version a failure exists, judging by all rows of a store; None if no row has it."""
    counted = sorted((row for row in history if row.verdict in COUNTED), key=lambda row: row.began)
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


def _slowdowns(before: Sequence[Row], after: Sequence[Row]) -> Iterable[CellSlowdown]:
    """Yield the figures whose median has grown too much, in cells that both campaigns ran often enough."""
    for cell in sorted({row.cell for row in before} & {row.cell for row in after}, key=str):
        for field, name in _FIGURES.items():
            old, new = _figures(before, cell, field), _figures(after, cell, field)
            if min(len(old), len(new)) < _LEAST_RUNS:
                continue
            was, now = median(old), median(new)
            if was > 0 and now / was > SLOWER:
                yield CellSlowdown(str(cell), name, was, now)


def _figures(rows: Sequence[Row], cell: Cell, field: str) -> list[float]:
    values: list[float | None] = [getattr(row.statistics, field, None) for row in rows if row.cell == cell]
    return [value for value in values if value is not None]
