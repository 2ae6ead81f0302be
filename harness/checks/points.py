"""What the crash points of a run add to its results: their coverage, and what led to a failure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct, convert
from msgspec.structs import replace

from splitbrain.harness.checks.exercised import PointRow
from splitbrain.harness.checks.observations import Round
from splitbrain.harness.checks.outcome import (
    AnyViolation,
    Check,
    DescribedViolation,
    LivenessViolation,
    explain_failure,
)
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.points import Point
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


class PointHit(NamedTuple):
    """A crash point, and the fault that was injected there, as `--nemesis` names it but without the option `at=`."""

    point: Point
    fault: str


def find_last_hit(faults: Sequence[FaultRow], rounds: Sequence[Round]) -> PointHit | None:
    """Return the last crash point that a fault hit in the last round, if any."""
    if any(row.is_closing for row in faults):
        return None  # every round has passed, so the last round is no more suspect than the others
    begin_s = rounds[-2].end if len(rounds) > 1 else 0
    for row in reversed(faults):
        if row.point and row.begin >= begin_s:
            return PointHit(row.point, row.asked.partition(f":{AT}=")[0])
    return None


def name_point(checks: Mapping[str, Check], hit: PointHit) -> dict[str, Check]:
    """Return the checks, with the crash point in the reason of each failed check.

    A node that cannot restart has little else to tell its bug from others, so there the point is also in the signature.
    """
    sentence = _describe_hit(hit)
    amended = {name: explain_failure(check, sentence) for name, check in checks.items()}
    for name in ("recovery", "exits"):
        if name in amended:
            amended[name] = _fill_in_shapes(amended[name], hit.point.name)
    return amended


def _describe_hit(hit: PointHit) -> str:
    return f"The last crash point was {hit.point} (file {short(hit.point.path)}), with {hit.fault}."


def _fill_in_shapes(check: Check, shape: str) -> Check:
    """Return the check with this shape for each of its violations that has none."""

    def fill_in(violation: AnyViolation) -> AnyViolation:
        is_vague = isinstance(violation, LivenessViolation | DescribedViolation) and not violation.shape
        return replace(violation, shape=shape) if is_vague else violation

    if check.violation is None:
        return check
    others = [replace(other, violation=fill_in(other.violation)) for other in check.others]
    return replace(check, violation=fill_in(check.violation), others=others)


class _Loss(Struct, frozen=True):
    """The parts of the disk layer's report on a power failure that name files."""

    files: Mapping[str, int] = {}
    never_synced: Sequence[str] = ()
    names: Sequence[str] = ()


def name_unsynced_files(checks: Mapping[str, Check], faults: Sequence[FaultRow]) -> dict[str, Check]:
    """Return the checks, with the losses of the first power failure in the reason of each failed check."""
    reports = [row.evidence["lost"] for row in faults if row.evidence and row.evidence.get("lost")]
    if not reports:
        return dict(checks)
    losses = convert(reports[0], dict[str, _Loss]).values()
    never_synced = {path for loss in losses for path in loss.never_synced}
    groups = {
        "files that were never synced": never_synced,
        "unsynced writes to": {path for loss in losses for path in loss.files} - never_synced,
        "unsynced changes of directories": {name for loss in losses for name in loss.names},
    }
    parts = [f"{label}: {short(', '.join(sorted(names)), 300)}" for label, names in groups.items() if names]
    if not parts:
        return dict(checks)
    sentence = f"The power failure lost {'; '.join(parts)}."
    return {name: explain_failure(check, sentence) for name, check in checks.items()}
