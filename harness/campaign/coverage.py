"""Add up what the runs of a campaign exercised, for each system. It needs only their rows, which survive pruning."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from splitbrain.harness.checks.exercised import PointRow, list_warnings, rank_points, sum_point_rows
from splitbrain.harness.explore.profiles import ELECTIONS
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.untrusted import MAX_INTEGER, Count

_MAX_POINTS = 2000
"""Per system, so that `summary.json` stays readable even if file names keep producing new points."""


class SystemCoverage(msgspec.Struct, frozen=True, kw_only=True):
    """What the runs of one system exercised.

    `failovers` is None if no run knew its leader, and `points` if none had the disk layer. `profiles` counts runs.
    """

    failovers: Count | None = None
    profiles: Mapping[str, Count] = {}
    points: Sequence[PointRow] | None = None
    warnings: Mapping[str, str] = {}


def measure_coverage(rows: Iterable[Row]) -> dict[str, SystemCoverage]:
    """Return the coverage of each system."""
    by_system: dict[str, list[Row]] = {}
    for row in rows:
        by_system.setdefault(row.cell.system, []).append(row)
    return {system: _measure_system(group) for system, group in by_system.items()}


def _measure_system(rows: Sequence[Row]) -> SystemCoverage:
    failovers = [row.failovers for row in rows if row.failovers is not None]
    profiles = Counter(row.profile for row in rows if row.profile is not None)
    points = sum_points(rows)
    lacks_failover = any(row.expects_failover for row in rows) and not any(failovers)
    return SystemCoverage(
        failovers=min(sum(failovers), MAX_INTEGER) if failovers else None,
        profiles=dict(sorted(profiles.items())),
        points=points,
        warnings=_sum_warnings(rows) | list_warnings(lacks_failover, ELECTIONS in profiles, points),
    )


def _sum_warnings(rows: Sequence[Row]) -> dict[str, str]:
    """Return the first warning on each topic, with the number of runs that have one."""
    by_topic: dict[str, list[Row]] = {}
    for row in rows:
        for topic in row.warnings:
            by_topic.setdefault(topic, []).append(row)
    return {
        topic: f"{group[0].warnings[topic]} (in {group[0].run}; {len(group)} of {len(rows)} runs have such a warning)"
        for topic, group in by_topic.items()
    }


def sum_points(rows: Iterable[Row]) -> list[PointRow] | None:
    """Return the distinct crash points of these runs with their totals; None if no run had the disk layer."""
    tables = [row.points for row in rows if row.points is not None]
    points = sum_point_rows(PointRow(point, *counts) for table in tables for point, counts in table.items())
    return rank_points(points)[:_MAX_POINTS] if tables else None
