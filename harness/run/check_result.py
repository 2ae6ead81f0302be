"""The outcome of one check of a run, as `results.json` has it."""

from __future__ import annotations

import traceback
from collections.abc import Sequence

import msgspec

from splitbrain.checkers.result import Isolation, Verdict
from splitbrain.harness.errors import OUT_OF_MEMORY, is_out_of_memory
from splitbrain.harness.run.violation import AnyViolation, Standstill, Told
from splitbrain.harness.signature import Identity


class Failure(msgspec.Struct, frozen=True):
    """A violation with its description. `detail` has many lines: the counterexample, for instance."""

    reason: str
    detail: str
    violation: AnyViolation

    @property
    def identity(self) -> Identity:
        return Identity(self.violation.rule, self.violation.shape)


class Check(msgspec.Struct, frozen=True):
    """The outcome of one check.

    `violation` is the first that makes it invalid, as data; `reason` and `detail` describe it. `others` has one
    violation for each further signature. If the check `is_complete`, the run has no violation of yet another kind.
    `legacy` is what earlier releases would have identified the failure by.
    """

    verdict: Verdict
    reason: str
    detail: str = ""
    violation: AnyViolation | None = None
    isolation: Isolation | msgspec.UnsetType = msgspec.UNSET
    others: Sequence[Failure] = ()
    is_complete: bool = True
    legacy: Identity | None = None

    @property
    def identity(self) -> Identity | None:
        """What signatures are made from; None if an old version made the results."""
        return None if self.violation is None else Identity(self.violation.rule, self.violation.shape)


def failed_check(failures: Sequence[Failure], legacy: Identity | None = None, is_complete: bool = True) -> Check:
    """Return an invalid check with the first failure of each signature. By default, `legacy` is that of the first."""
    distinct: dict[Identity, Failure] = {}
    for failure in failures:
        distinct.setdefault(failure.identity, failure)
    first, *others = distinct.values()
    if isinstance(first.violation, Standstill | Told) and first.violation.legacy_rule is not None:
        legacy = Identity(first.violation.legacy_rule)
    return Check(
        Verdict.INVALID,
        first.reason,
        first.detail,
        first.violation,
        others=others,
        is_complete=is_complete,
        legacy=legacy or first.identity,
    )


def crashed_check(error: BaseException) -> Check:
    """Return an unknown result for the exception that is being handled: a check that crashed proves nothing."""
    trace = traceback.format_exc()
    how = OUT_OF_MEMORY if is_out_of_memory(trace) else "the checker crashed"
    return Check(Verdict.UNKNOWN, f"{how}: {error!r}", trace)
