"""Add up what the runs of a campaign exercised, for each system. It needs only their rows, which survive pruning."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from splitbrain.harness.campaign.missed import list_missed_gaps
from splitbrain.harness.checks.exercised import (
    OMISSIONS,
    PairRow,
    PointRow,
    list_coverage_gaps,
    rank_points,
    sum_pair_rows,
    sum_point_rows,
)
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.profiles import ELECTIONS, PROFILES
from splitbrain.harness.gaps import Effect, Gap, derive_warnings
from splitbrain.harness.safety.untrusted import MAX_INTEGER, Count
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import Row

_IDLE_ROTATIONS = 3
"""Some points occur only after a rare crash, and no episode can be expected to hit them."""

_MAX_POINTS = 2000
"""Per system, so that `summary.json` stays readable even if file names keep producing new points."""


class SystemCoverage(msgspec.Struct, frozen=True, kw_only=True):
    """What the runs of one system exercised."""

    failovers: Count | None = None
    """How often another node was seen to take over as the leader. None if no run knew its leader."""
    profiles: Mapping[str, Count] = {}
    """The number of runs of each profile."""
    points: Sequence[PointRow] | None = None
    """The crash points of all runs, up to 2,000. None if no run had the disk layer or the link layer."""
    points_left: Count | None = None
    """How many of these crash points were seen, but never hit."""
    warnings: Mapping[str, str] = {}
    """The first warning on each topic, and the warnings about what all runs lacked."""
    conditions: Sequence[PairRow] = ()
    """Each action under each condition."""


def measure_coverage(rows: Iterable[Row]) -> dict[str, SystemCoverage]:
    """Return the coverage of each system."""
    return {system: _measure_system(group) for system, group in group_by_system(rows).items()}


def group_by_system(rows: Iterable[Row]) -> dict[str, list[Row]]:
    by_system: dict[str, list[Row]] = {}
    for row in rows:
        by_system.setdefault(row.cell.system, []).append(row)
    return by_system


def _measure_system(rows: Sequence[Row]) -> SystemCoverage:
    failovers = [row.failovers for row in rows if row.failovers is not None]
    profiles = Counter(row.profile for row in rows if row.profile is not None)
    points = sum_points(rows)
    return SystemCoverage(
        failovers=min(sum(failovers), MAX_INTEGER) if failovers else None,
        profiles=dict(sorted(profiles.items())),
        points=points,
        points_left=None if points is None else sum(not row.hit for row in points),
        conditions=sum_pair_rows(pair for row in rows for pair in row.conditions)[:_MAX_POINTS],
        warnings=_sum_warnings(rows) | derive_warnings(list_common_gaps(rows)),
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


def list_common_gaps(rows: Sequence[Row]) -> list[Gap]:
    """Return a warning of each thing that all these runs of one system lack."""
    lacks_failover = any(row.expects_failover for row in rows) and not any(row.failovers for row in rows)
    has_explored = any(row.profile == ELECTIONS for row in rows)
    gaps = list_coverage_gaps(lacks_failover, has_explored, sum_points(rows))
    return [*gaps, *_list_omissions(rows), *list_missed_gaps(rows)]


def _list_omissions(rows: Sequence[Row]) -> list[Gap]:
    """Return a warning of each thing that all runs have omitted, with the advice that asks for the least."""
    known = [row.omissions for row in rows if row.omissions is not None]
    warnings = []
    for topic, problem in OMISSIONS.items():
        if known and all(topic in omissions for omissions in known):
            advice = min((omissions[topic] for omissions in known), key=len)
            warnings.append(Gap(Effect.WARN, topic, problem, advice))
    return warnings


def list_profiles(cell: Cell) -> set[str | None]:
    """Return the profiles that the seeds of the cell take in turn."""
    return {define(Options(**cell.to_options(True)), seed, given=["nodes"]).profile for seed in range(len(PROFILES))}


class PointProgress:
    """A record of which of the crash points that the runs of a campaign have seen are left to hit."""

    def __init__(self, cells: Iterable[Cell]) -> None:
        self._missing_runs = Counter({cell: len(list_profiles(cell)) for cell in cells})
        self._rotation = self._missing_runs.total()
        self._seen = set[tuple[str, str]]()
        self._hit = set[tuple[str, str]]()
        self._idle_runs = 0

    def add(self, row: Row) -> None:
        points = {(row.cell.system, point): hits for point, (_, hits) in (row.points or {}).items()}
        hit = {point for point, hits in points.items() if hits}
        self._missing_runs[row.cell] -= 1
        self._idle_runs = self._idle_runs + 1 if hit <= self._hit else 0
        self._seen |= points.keys()
        self._hit |= hit

    @property
    def left(self) -> int:
        return len(self._seen - self._hit)

    def describe_end(self) -> str | None:
        """Return why no more runs are needed, if so. Each profile must have had a run in which to show its points."""
        if self._seen and not self.left and not +self._missing_runs:
            return "every crash point that was seen has been hit"
        if self._idle_runs >= _IDLE_ROTATIONS * self._rotation:
            return f"giving up on {self.left} crash points: the last {self._idle_runs} runs have hit no new one"
        return None


def sum_points(rows: Iterable[Row]) -> list[PointRow] | None:
    """Return the distinct crash points of these runs with their totals; None if no run had the disk layer."""
    tables = [row.points for row in rows if row.points is not None]
    points = sum_point_rows(PointRow(point, *counts) for table in tables for point, counts in table.items())
    return rank_points(points)[:_MAX_POINTS] if tables else None
