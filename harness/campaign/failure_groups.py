"""Group the failing runs of a campaign by signature."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import msgspec

from splitbrain.harness.failure_signature import Signature
from splitbrain.harness.stored_runs.row import Row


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
