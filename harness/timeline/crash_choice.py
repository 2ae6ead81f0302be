"""Choose the crashes that may have led to a violation, for a run to keep and for its reports to show.

A read may show the harm only many crashes later, so the last crashes are often the wrong ones. But an update that is
not safe is lost in the first crash that can lose it. So a node has *suspects* for each kind of crash: the first crash
after each operation of the counterexample, or else the last crash before the violation.

    write 1 -> ok, kill, power failure, kill, power failure, kill, closing restart, read -> null
                   ^^^^  ^^^^^^^^^^^^^                             ^^^^^^^^^^^^^^^
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.agent.disk_layer.operations import FAILED
from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.timeline.entry import to_seconds
from splitbrain.harness.timeline.violation import Violation, find_violation, violation_s

_LAST_CRASHES = 3
"""How many of a node's last crashes of each kind are kept, besides its suspects."""
_EVIDENCE_OF_CHANGED_DATA = ("lost", "corrupted")


class ViolationTimes(NamedTuple):
    """When each operation of a counterexample was called, and when the violation was complete, if that is known."""

    calls_s: Sequence[float] = ()
    end_s: float = math.inf


class _Kind(NamedTuple):
    """Crashes of one kind can do the same harm. `data_faults` names the faults that have changed the node's data."""

    is_closing: bool
    has_exited: bool
    data_faults: frozenset[str]


def find_violation_times(results: SavedResults, check: str) -> ViolationTimes:
    violation = find_violation(results, check) or Violation()
    calls_s = [to_seconds(call.call_time) for call in violation.window if call.call_time is not None]
    end_s = violation_s(results, check)
    return ViolationTimes(calls_s, math.inf if end_s is None else end_s)


def choose_crashes(
    crashes: Sequence[Crash],
    faults: Sequence[FaultRow],
    violations: Sequence[ViolationTimes],
    served_s: Mapping[str, float],
) -> list[Crash]:
    """Return the crashes that a run keeps: the suspects of each violation, and then the last crashes of each kind.

    `served_s` says when each node last served.
    """
    # Failed starts would displace the exit that caused them.
    candidates = [crash for crash in crashes if not _is_failed_start(crash, served_s.get(crash.node, 0))]
    suspects: list[Crash] = []
    lasts: list[Crash] = []
    for violation in violations:
        suspects += _list_suspects(candidates, faults, violation)
        for series in _split(candidates, faults, violation):
            lasts += series[-_LAST_CRASHES:]
    lasts.sort(key=lambda crash: -crash.time)
    chosen = {(crash.node, crash.number): crash for crash in (*suspects, *lasts)}.values()

    end_s = max((violation.end_s for violation in violations), default=math.inf)
    left_out = Counter(crash.node for crash in _list_before(candidates, end_s))
    left_out.subtract(crash.node for crash in chosen)
    return [replace(crash, left_out=left_out[crash.node]) for crash in chosen]


def choose_reported_crashes(crashes: Sequence[Crash], results: SavedResults, check: str) -> list[Crash]:
    """Return the suspects of the check's violation, the likeliest first. A few of each kind stand for all nodes."""
    faults = results.fault_rows
    suspects = _list_suspects(crashes, faults, find_violation_times(results, check))
    by_kind = defaultdict[_Kind, list[Crash]](list)
    for crash in sorted(suspects, key=lambda crash: crash.time):
        by_kind[_classify(crash, faults)].append(crash)
    shown = [crash for of_kind in by_kind.values() for crash in _abridge(of_kind)]
    return [crash for crash in suspects if crash in shown]


def list_preceding_crashes(crashes: Sequence[Crash], results: SavedResults, check: str) -> list[Crash]:
    """Return the crashes that may have happened before the check's violation."""
    return _list_before(crashes, find_violation_times(results, check).end_s)


def list_causes(crash: Crash, faults: Iterable[FaultRow]) -> list[FaultRow]:
    """Return the faults that were active on the node when it was started again."""
    return [
        row
        for row in faults
        if crash.node in row.nodes and row.begin <= crash.time <= (math.inf if row.end is None else row.end)
    ]


def _list_suspects(crashes: Sequence[Crash], faults: Sequence[FaultRow], violation: ViolationTimes) -> list[Crash]:
    """Return the suspects of all nodes, the likeliest first."""
    begin_s = min(violation.calls_s, default=math.inf)
    suspects = [
        crash for series in _split(crashes, faults, violation) for crash in _find_suspects(series, violation.calls_s)
    ]
    return sorted(suspects, key=lambda crash: _rank(crash, _classify(crash, faults), begin_s))


def _find_suspects(series: Sequence[Crash], calls_s: Sequence[float]) -> list[Crash]:
    """Return the first crash after each call, or else the last crash."""
    firsts = []
    previous_s = -math.inf
    for crash in series:
        if any(previous_s < call_s <= crash.time for call_s in calls_s):
            firsts.append(crash)
        previous_s = crash.time
    return _abridge(firsts) or [series[-1]]


def _rank(crash: Crash, kind: _Kind, begin_s: float) -> tuple[float, ...]:
    """Return the suspect's place in the order, given the time at which the counterexample begins.

    The crashes during the counterexample lead, above all if they changed data. The others follow, from the last to the
    first. A closing fault and an exit come late, since they mostly reveal earlier harm.
    """
    if crash.time >= begin_s:
        return kind.is_closing, 0, not kind.data_faults, crash.time
    return kind.is_closing, 1, kind.has_exited, -crash.time


def _split(crashes: Sequence[Crash], faults: Sequence[FaultRow], violation: ViolationTimes) -> list[list[Crash]]:
    """Return the crashes before the violation, in a series for each node and kind, in the order of time."""
    series = defaultdict[tuple[str, _Kind], list[Crash]](list)
    for crash in sorted(_list_before(crashes, violation.end_s), key=lambda crash: crash.time):
        series[crash.node, _classify(crash, faults)].append(crash)
    return list(series.values())


def _classify(crash: Crash, faults: Sequence[FaultRow]) -> _Kind:
    causes = list_causes(crash, faults)
    is_closing = bool(causes) and all(row.is_closing for row in causes)
    return _Kind(is_closing, crash.has_exited, frozenset(row.fault for row in causes if _changes_data(row)))


def _changes_data(row: FaultRow) -> bool:
    return fault_type(row.fault).loses_data or any(key in (row.evidence or {}) for key in _EVIDENCE_OF_CHANGED_DATA)


def _abridge(crashes: Sequence[Crash]) -> list[Crash]:
    """Return the first crash and the last two."""
    return [*crashes[:1], *crashes[1:][-2:]]


def _list_before(crashes: Sequence[Crash], end_s: float) -> list[Crash]:
    """Return the crashes that may have happened by then. A process may have exited by itself right after its start."""
    return [crash for crash in crashes if (crash.began if crash.has_exited else crash.time) <= end_s]


def _is_failed_start(crash: Crash, served_s: float) -> bool:
    """Return whether a restarted process exited before it served, although its disk reported no error."""
    has_disk_error = any(each.outcome == FAILED and each.time > crash.began for each in crash.operations or ())
    return crash.has_exited and crash.began > served_s and crash.number > 1 and not has_disk_error
