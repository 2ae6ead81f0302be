"""Find the tests that were repeated, and count those whose verdicts differ."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from splitbrain.harness.stored_runs.cell_and_job_types import Cell
from splitbrain.harness.stored_runs.row import Outcome, Row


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
