"""The failures of a campaign: grouped by signature, traced through versions, and counted if they are flaky."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import msgspec

from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import FINISHED_OUTCOMES, Outcome, Row, without_point


class FailureGroup(msgspec.Struct, frozen=True):
    """The invalid runs that share a signature.

    One bug often fails several checks, so a run is grouped only under the first check that has new failures.
    """

    signature: Signature | None
    """The signature that the runs share. None if their failure has no signature."""
    count: int
    """The number of runs."""
    known: bool
    """True if the baseline accepts the failure."""
    example: Row
    """The earliest of the runs."""
    also: Sequence[Signature] = ()
    """The failures of the runs' other checks that the baseline does not accept."""
    profiles: Sequence[str] = ()
    """The profiles of `--nemesis explore` that the runs had."""
    points: Sequence[str] = ()
    """The last crash points before the failures."""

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
            profiles=sorted({row.profile for row in group if row.profile}),
            points=sorted({point for row in group if (point := row.crash_point)}),
        )
        for (signature, known), group in groups.items()
    ]
    return sorted(failures, key=lambda failure: (failure.known, -failure.count, str(failure.signature)))


class ListedFailure(FailureGroup, frozen=True):
    """The groups whose `signatures` differ only in their crash point, as one.

    `signature` is the signature of `example`.
    """

    signatures: Sequence[Signature | None] = ()

    @property
    def title(self) -> str:
        return str(without_point(self.signature) or super().title)


def list_failures(failures: Iterable[FailureGroup]) -> list[ListedFailure]:
    """Return the failures as people see them. Decisions use the groups, since another point may be another bug."""
    kinds: dict[tuple[Signature | None, bool], list[FailureGroup]] = {}
    for failure in sorted(failures, key=lambda failure: (failure.example.began, failure.example.run)):
        kinds.setdefault((without_point(failure.signature), failure.known), []).append(failure)
    listed = [
        ListedFailure(
            groups[0].signature,
            sum(group.count for group in groups),
            known,
            groups[0].example,
            also=sorted({without_point(other) or other for group in groups for other in group.also}),
            profiles=sorted({profile for group in groups for profile in group.profiles}),
            points=sorted({point for group in groups for point in group.points}),
            signatures=[group.signature for group in groups],
        )
        for (_, known), groups in kinds.items()
    ]
    return sorted(listed, key=lambda failure: (failure.known, -failure.count, str(failure.signature)))


def _filter_first_check(signatures: Sequence[Signature | None]) -> list[Signature | None]:
    """Return the signatures that come from the same check as the first signature."""
    checkers = [signature and signature.checker for signature in signatures]
    return [signature for signature, checker in zip(signatures, checkers, strict=True) if checker == checkers[0]]


class FailureVersions(msgspec.Struct, frozen=True):
    """The system's first version with a failure, or "", and the latest earlier one with a valid run of that cell."""

    first_bad: str
    last_good: str | None


def find_failure_versions(signatures: Sequence[Signature | None], history: Sequence[Row]) -> FailureVersions | None:
    """Find the version that introduced any of the signatures in `history`. Return None if no row has one."""
    counted = sorted((row for row in history if row.verdict in FINISHED_OUTCOMES), key=lambda row: row.began)
    first = next((row for row in counted if any(signature in row.failures for signature in signatures)), None)
    if first is None:
        return None
    good = [
        row.tested_version
        for row in counted
        if row.began < first.began
        and row.cell == first.cell
        and row.verdict is Outcome.VALID
        and row.tested_version not in ("", first.tested_version)
    ]
    return FailureVersions(first.tested_version, good[-1] if good else None)


class RepeatedTest(msgspec.Struct, frozen=True):
    """A cell and seed that one `version` of the system ran several times, with the numbers of all and invalid runs."""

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
    """Return the tests that had several conclusive runs with the same versions of splitbrain and of the system."""
    rows_by_test: dict[tuple[Cell, int | None, str, str], list[Row]] = {}
    for row in rows:
        if row.verdict.conclusive:
            rows_by_test.setdefault((*row.cell_and_seed, row.tested_version, row.version), []).append(row)
    return [
        RepeatedTest(
            cell, seed, version, len(test_rows), sum(row.verdict is Outcome.INVALID for row in test_rows), test_rows[0]
        )
        for (cell, seed, version, _), test_rows in rows_by_test.items()
        if len(test_rows) > 1
    ]


def count_flaky(rows: Iterable[Row]) -> tuple[int, int]:
    """Return the number of repeated tests whose verdicts differed, and the total number of repeated tests."""
    repeated = find_repeated_tests(rows)
    return sum(test.flaky for test in repeated), len(repeated)
