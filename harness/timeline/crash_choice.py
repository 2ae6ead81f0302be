"""Choose the crashes that may have led to a violation, for a run to keep and for a bug report to show."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.agent.disk_layer.operations import FAILED
from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.timeline.violation import find_violation_period

_LAST_CRASHES = 3


class _Preceding(NamedTuple):
    """The crashes `before` a violation, and the crashes among them that happened `during` its counterexample."""

    before: list[Crash]
    during: list[Crash]


def _find_preceding(crashes: Sequence[Crash], period: tuple[float, float]) -> _Preceding:
    """Return the crashes that may have preceded a violation, given the result of `find_violation_period`."""
    begin_s, end_s = period
    before = [crash for crash in crashes if _find_earliest_s(crash) <= end_s]
    during = [crash for crash in before if crash.time >= begin_s]
    return _Preceding(before, during)


def _find_earliest_s(crash: Crash) -> float:
    """Return the earliest possible time of the crash. A process may have exited by itself right after its start."""
    return crash.began if crash.has_exited else crash.time


def choose_crashes(crashes: Sequence[Crash], periods: Sequence[tuple[float, float]], served_s: float) -> list[Crash]:
    """Return the crashes of one node that a run keeps. `served_s` is when the node last served.

    For each violation, these are the last few crashes before it, and the first crash during its counterexample.
    """
    # Failed starts would displace the crash that caused them.
    candidates = [crash for crash in crashes if not _is_failed_start(crash, served_s)]
    chosen: dict[int, Crash] = {}
    preceding_count = 0
    for period in periods:
        before, during = _find_preceding(candidates, period)
        for crash in (*during[:1], *before[-_LAST_CRASHES:]):
            chosen[crash.number] = crash
        if before:
            forgotten_count = crashes[0].number - 1
            preceding_count = max(preceding_count, forgotten_count + len(before))
    return [replace(chosen[number], left_out=preceding_count - len(chosen)) for number in sorted(chosen)]


def _is_failed_start(crash: Crash, served_s: float) -> bool:
    """Return whether a restarted process exited before it served, although its disk reported no error."""
    has_disk_error = any(each.outcome == FAILED and each.time > crash.began for each in crash.operations or ())
    return crash.has_exited and crash.began > served_s and crash.number > 1 and not has_disk_error


def list_preceding_crashes(crashes: Sequence[Crash], results: SavedResults, check: str) -> list[Crash]:
    """Return the crashes that may have happened before the check's violation."""
    return _find_preceding(crashes, find_violation_period(results, check)).before


def choose_reported_crashes(crashes: Sequence[Crash], results: SavedResults, check: str) -> list[Crash]:
    """Return the crashes during the check's counterexample, or else those of the last fault that restarted a node."""
    before, during = _find_preceding(crashes, find_violation_period(results, check))
    return during or _choose_last_crashes(before, results)


def _choose_last_crashes(crashes: Sequence[Crash], results: SavedResults) -> list[Crash]:
    """Return the last crash, and the crashes of other nodes that the same fault has caused."""
    if not crashes:
        return []
    last = crashes[-1]
    causes = list_causes(last, results)
    by_node = {crash.node: crash for crash in crashes if any(row in causes for row in list_causes(crash, results))}
    by_node[last.node] = last
    return sorted(by_node.values(), key=lambda crash: crash.time)


def list_causes(crash: Crash, results: SavedResults) -> list[FaultRow]:
    """Return the faults that were active on the node when it was started again."""
    return [
        row
        for row in results.fault_rows
        if crash.node in row.nodes and row.begin <= crash.time <= (math.inf if row.end is None else row.end)
    ]
