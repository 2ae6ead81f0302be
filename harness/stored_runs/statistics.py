"""Compute the facts of one saved run: its client statistics, and the leader's side of each partition."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.history import Event
from splitbrain.checkers.metrics import FaultPeriod, Statistics, statistics
from splitbrain.harness.environments.base import Node, Pair
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.history import RecordedFault, recorded_faults
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.run import SavedResults, read_events, read_results, read_test


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """The results and statistics of a finished run.

    `minority_leader_cuts` and `majority_leader_cuts` count the leaders that a partition left on that side.
    """

    results: SavedResults
    statistics: Statistics | None
    minority_leader_cuts: int = 0
    majority_leader_cuts: int = 0


def read_facts(directory: Path) -> Facts | None:
    """Return the facts of a run; None if it has no results. Reads the whole history."""
    results = read_results(directory)
    if results is None:
        return None
    events = read_events(directory / HISTORY)
    if events is None:
        return Facts(results=results, statistics=None)
    sides = Counter(_find_leader_sides(events, read_test(directory).node_count))
    return Facts(
        results=results,
        statistics=_compute_statistics(events, _list_fault_periods(results)),
        minority_leader_cuts=sides["minority"],
        majority_leader_cuts=sides["majority"],
    )


def _compute_statistics(events: Sequence[Event], periods: Sequence[FaultPeriod]) -> Statistics | None:
    """Return the statistics of a history, or None if its numbers overflow."""
    try:
        return statistics(events, periods)
    except OverflowError:  # the history has absurdly large timestamps
        return None


def _list_fault_periods(results: SavedResults) -> list[FaultPeriod]:
    """Return the times of the faults in nanoseconds."""
    return [(int(row.begin * 1e9), None if row.end is None else int(row.end * 1e9)) for row in results.fault_rows]


def _find_leader_sides(events: Sequence[Event], nodes: int) -> Iterator[str]:
    """Yield the side of each leader in each proven partition: `minority` or `majority`."""
    for fault in recorded_faults(events):
        links = _cut_links(fault) if fault.begun.evidence and nodes else None
        yield from (side_of(leader, links, nodes) for leader in fault.begun.leaders if links)


def _cut_links(fault: RecordedFault) -> Collection[Pair]:
    """Return the links that a recorded fault cut, or nothing if this version does not know the fault."""
    kind = FAULTS.get(fault.name)
    if kind is None or fault.begun.resolved is None:
        return ()
    try:
        return kind.decode_injection(fault.begun.resolved).cut_links
    except msgspec.ValidationError:
        return ()


def side_of(node: Node, links: Collection[Pair], nodes: int) -> str:
    """Return `majority` if the node can still exchange packets with a majority, itself included, else `minority`."""
    cut_off = {other for link in links if node in link for other in link} - {node}
    return "majority" if 2 * (nodes - len(cut_off)) > nodes else "minority"
