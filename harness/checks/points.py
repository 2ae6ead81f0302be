"""What the crash points of a run add to its results: their coverage, and what led to a failure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec import Struct, convert
from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.exercised import PointRow
from splitbrain.harness.checks.observations import Round
from splitbrain.harness.checks.outcome import AnyViolation, Check, DescribedViolation, LivenessViolation
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis.fault import AT
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.safety.escape import short


def list_point_rows(seen: Mapping[str, int], faults: Sequence[FaultRow]) -> list[PointRow]:
    """Return a row for each point. Several faults during one hold are one hit."""
    hits = Counter(point.name for point in {row.point for row in faults if row.point})
    return [PointRow(name, max(seen.get(name, 0), hits[name]), hits[name]) for name in sorted({*seen, *hits})]


def describe_missed_point(test: Test, faults: Sequence[FaultRow]) -> str | None:
    """Return a message if the fault with the option `at=` was never injected at a point."""
    for spec in test.nemesis:
        if AT in spec.given and not any(row.fault == spec.name and row.point for row in faults):
            missing = f"no node was held at a point that matches `{short(str(spec.given[AT]))}`"
            return f"no {spec.name} took place; {missing}; `points` in results.json lists those that were seen"
    return None


def name_point(checks: Mapping[str, Check], faults: Sequence[FaultRow], rounds: Sequence[Round]) -> dict[str, Check]:
    """Return the checks, of which those that failed name the last point of the last round.

    A node that cannot restart has little else to tell its bug from others, so there the point is also in the signature.
    """
    begin_s = rounds[-2].end if len(rounds) > 1 else 0
    if (row := next((row for row in reversed(faults) if row.point and row.begin >= begin_s), None)) is None:
        return dict(checks)
    point = row.point
    fault = row.asked.partition(f":{AT}=")[0]
    assert point

    def locate(violation: AnyViolation) -> AnyViolation:
        is_vague = isinstance(violation, LivenessViolation | DescribedViolation) and not violation.shape
        return replace(violation, shape=point.name) if is_vague else violation

    def amend(name: str, check: Check) -> Check:
        where = f"{point} (file {short(point.path)})"
        check = replace(check, reason=f"{check.reason.rstrip('.')}. The last crash point was {where}, with {fault}.")
        if name not in ("recovery", "exits") or check.violation is None:
            return check
        others = [replace(other, violation=locate(other.violation)) for other in check.others]
        return replace(check, violation=locate(check.violation), others=others)

    return {name: amend(name, check) if check.verdict is Verdict.INVALID else check for name, check in checks.items()}


class _Loss(Struct, frozen=True):
    """The parts of the disk layer's report on a power failure that name files."""

    files: Mapping[str, int] = {}
    never_synced: Sequence[str] = ()
    names: Sequence[str] = ()


def name_unsynced_files(checks: Mapping[str, Check], faults: Sequence[FaultRow]) -> dict[str, Check]:
    """Return the checks, of which those that failed name what the first power failure has lost."""
    records = next((lost for row in faults if (lost := (row.evidence or {}).get("lost"))), {})
    losses = convert(records, dict[str, _Loss]).values()
    never_synced = {path for loss in losses for path in loss.never_synced}
    groups = {
        "files that were never synced": never_synced,
        "unsynced writes to": {path for loss in losses for path in loss.files} - never_synced,
        "unsynced changes of directories": {name for loss in losses for name in loss.names},
    }
    parts = [f"{label}: {short(', '.join(sorted(names)), 300)}" for label, names in groups.items() if names]
    return {
        name: replace(check, reason=f"{check.reason.rstrip('.')}. The power failure lost {'; '.join(parts)}.")
        if parts and check.verdict is Verdict.INVALID
        else check
        for name, check in checks.items()
    }
