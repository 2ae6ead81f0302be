"""Find the versions in which a failure first appeared and was last absent."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.harness.failure_signature import Signature
from splitbrain.harness.stored_runs.row import FINISHED_OUTCOMES, Outcome, Row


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
