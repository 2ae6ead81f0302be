"""What runs exercised: changes of leader and crash points. Warnings say what was missed, and never change a verdict."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.harness.checks.judge import Results
from splitbrain.harness.checks.observations import PointRow, RunObservations
from splitbrain.harness.systems.base import System
from splitbrain.harness.test import Test

_MIN_NODES_FOR_FAILOVER = 3
_PROFILES_AIMED_AT_LEADER = ("elections", "mix")


def add_coverage(results: Results, test: Test, system: System, observations: RunObservations) -> Results:
    """Return the results with the number of failovers and the warnings. A cluster that never formed has neither."""
    if observations.leadership is None:
        return results
    failovers = observations.leadership.failovers
    expects_failover = system.has_leader and system.has_failover and len(test.nodes) >= _MIN_NODES_FOR_FAILOVER
    is_aimed = bool(test.nemesis) and results.profile in (UNSET, *_PROFILES_AIMED_AT_LEADER)
    warnings = list_warnings(
        lacks_failover=expects_failover and is_aimed and not failovers,
        has_explored=results.profile is not UNSET,
        points=None if results.points is UNSET else results.points,
    )
    is_cut_short = observations.failure is not None or observations.ended_early_ns is not None
    return replace(
        results,
        failovers=failovers if system.has_leader else UNSET,
        expects_failover=expects_failover,
        warnings={} if is_cut_short else warnings,
    )


def list_warnings(lacks_failover: bool, has_explored: bool, points: Sequence[PointRow] | None) -> dict[str, str]:
    """Return the warnings by topic: `leader` and `files`. `points` is None without the disk layer."""
    warnings = {}
    if lacks_failover:
        advice = (
            "raise --time-limit, or set `has_failover = False` in the adapter if no other node can take over"
            if has_explored
            else "use --nemesis explore, or a longer --interval"
        )
        warnings["leader"] = f"the leader never changed, so failover was not tested; {advice}"
    if points is not None and not any(is_rename_or_deletion(row.point) for row in points):
        advice = "declare `stress_settings` in the adapter, or raise --time-limit"
        warnings["files"] = f"no file was renamed or deleted, so snapshots and compaction may be untested; {advice}"
    return warnings


def is_rename_or_deletion(point: str) -> bool:
    """Return whether the point, such as `after rename wal.tmp -> wal (sync)`, renames or deletes a file."""
    return point.split(" ")[1:2] in (["rename"], ["unlink"])


def rank_points(points: Iterable[PointRow]) -> list[PointRow]:
    """Return the points that were hit, then renames and deletions, then the others. A bounded list keeps the first."""
    return sorted(points, key=lambda row: (not row.hit, not is_rename_or_deletion(row.point), row.point))
