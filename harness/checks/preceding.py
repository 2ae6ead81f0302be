"""List the kinds of fault that had begun before each failure of a run."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, LivenessViolation
from splitbrain.harness.checks.points import list_earlier_faults
from splitbrain.harness.failures.preceding import ANY_FAULT, Kinds, PrecedingFaults
from splitbrain.harness.failures.signature import signature_of
from splitbrain.harness.failures.titles import PANIC
from splitbrain.harness.nemesis import FAULTS, fault_type
from splitbrain.harness.nemesis.impact import FaultRow


def list_preceding_faults(
    checks: Mapping[str, Check], faults: Sequence[FaultRow], date: Callable[[str, CheckFailure], float]
) -> list[PrecedingFaults]:
    """Return an entry for each failure. `date` returns the time by which a failure of a check had happened."""
    listed = []
    for name, check in checks.items():
        for failure in check.failures:
            earlier = list_earlier_faults(faults, date(name, failure))
            listed.append(PrecedingFaults(signature_of(name, failure), _list_kinds(failure, earlier)))
    return listed


def _list_kinds(failure: CheckFailure, faults: Sequence[FaultRow]) -> Kinds:
    violation = failure.violation
    if faults and isinstance(violation, DescribedViolation | LivenessViolation) and violation.title == PANIC:
        return (ANY_FAULT,)
    return tuple(sorted(set(map(_name_kind, faults))))


def _name_kind(row: FaultRow) -> str:
    """Return `disk:lose` for `disk:lose:leader`. A target only makes the same harm more or less likely."""
    kinds = fault_type(row.fault).choices.get("kind", ()) if row.fault in FAULTS else ()
    return next((f"{row.fault}:{word}" for word in row.asked.split(":")[1:] if word in kinds), row.fault)
