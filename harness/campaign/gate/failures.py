"""The failures of a campaign: grouped by signature, traced through versions, and counted if they are flaky."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import msgspec

from splitbrain.harness.signature import Signature
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import FINISHED_OUTCOMES, Outcome, Row


class FailureGroup(msgspec.Struct, frozen=True):
    """The invalid runs that share a signature. `known` is true if the baseline accepts it, and `example` is the
    earliest.

    One bug often fails several checks, so a run is grouped only under the first check that has new failures. `also`
    lists the failures of the run's other checks that the baseline does not accept.
    """

    signature: Signature | None
    count: int
    known: bool
    example: Row
    also: Sequence[Signature] = ()

    @property
    def title(self) -> str:
        """The signature as text, or a placeholder if the failure has none."""
        return str(self.signature or "invalid, without a signature")


def group_failures(rows: Iterable[Row], is_known: Callable[[Row, Signature | None], bool]) -> list[FailureGroup]:
    """Return the invalid runs grouped by signature: new ones first, then the most frequent.

    A run joins a group for each new failure of the first check that has any, or else for each known failure of its
    first failed check.
    """
    groups: dict[tuple[Signature | None, bool], list[Row]] = {}
    also: dict[Signature | None, set[Signature]] = {}
    for row in rows:
        new = [signature for signature in row.failures if not is_known(row, signature)]
        listed = _filter_first_check(new or row.failures)
        for signature in listed:
            groups.setdefault((signature, not new), []).append(row)
            also.setdefault(signature, set()).update(other for other in new if other and other not in listed)
    failures = [
        FailureGroup(
            signature,
            len(group),
            known,
            example=min(group, key=lambda row: (row.began, row.run)),
            also=() if known else sorted(also[signature]),
        )
        for (signature, known), group in groups.items()
    ]
    return sorted(failures, key=lambda failure: (failure.known, -failure.count, str(failure.signature)))


def _filter_first_check(signatures: Sequence[Signature | None]) -> list[Signature | None]:
    """Return the signatures that come from the same check as the first signature."""
    checkers = [signature and signature.checker for signature in signatures]
    return [signature for signature, checker in zip(signatures, checkers, strict=True) if checker == checkers[0]]


class FailureVersions(msgspec.Struct, frozen=True):
    """The first version with a failure, and the latest earlier version that had a valid run of the same cell."""

    first_bad: str
    last_good: str | None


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
