"""Turn the recorded faults of a run into candidates, the likeliest causes of its violations first."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Node
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.nemesis.fault import AT, NODES, ON, find_target
from splitbrain.harness.nemesis.faults.partition import Partition
from splitbrain.harness.nemesis.grudges import complete_grudge, one_way
from splitbrain.harness.nemesis.option import format_fault
from splitbrain.harness.nemesis.scenario import (
    Scenario,
    Step,
    Wait,
    WaitForPoint,
    join_rounds,
    list_specs,
    split_rounds,
)
from splitbrain.harness.nemesis.targets import LEADER, SOURCE
from splitbrain.harness.shrink.real_nodes.candidate import Candidate, Episode, PlannedFault

Span = tuple[float, float]
"""A period in seconds since the start of the main phase."""

_AFTERMATH_S = 1.0
"""How long after its end a fault is still a suspect."""
_LOOK_BACK_S = 4.0
_MAX_COMBINATIONS = 2
_MAX_SINGLE_ROUNDS = 3

_SINGLE_FAULT_S = 4.0
"""A fault that is tried alone lasts at least this long. In the run, other faults may have prolonged its effect."""


class Recording(Struct, frozen=True):
    """A failing run. `leaders` has the leader at the start of each window, by its `begin_ns`, where that is known.

    Each of the `violations` has the periods of the operations that show it, or just one instant.
    """

    test: Test
    has_leader: bool
    windows: Sequence[FaultWindow]
    leaders: Mapping[int, Node] = {}
    violations: Sequence[Sequence[Span]] = ()

    def to_candidate(self, windows: Sequence[FaultWindow]) -> Candidate:
        """Return a candidate with these of the run's faults, and with its cluster and its load."""
        test = self.test
        order = self._order_nodes(windows)
        faults = tuple(self._plan(window, order) for window in windows)
        return Candidate(len(test.nodes), test.concurrency, test.rate, self.has_leader, faults, names=test.fixed_nodes)

    def to_whole_candidate(self, windows: Sequence[FaultWindow]) -> Candidate:
        """Return the same as `to_candidate`, but as long as the run if there are no faults."""
        return self.to_candidate(windows) if windows else replace(self.to_candidate(()), quiet_s=self.test.time_limit_s)

    def to_replay(self) -> Candidate:
        """Return the whole run as a candidate whose steps can all be carried out.

        A fault on a later leader may take a node that another fault needs. If there is one, all choose their targets.
        """
        candidate = self.to_whole_candidate(self.windows)
        if not any(f":{LEADER}" in fault.item and not fault.is_lasting for fault in candidate.faults):
            return candidate
        return self.to_candidate([replace(window, resolved=None) for window in self.windows])

    def _order_nodes(self, windows: Sequence[FaultWindow]) -> list[Node]:
        """Return the leader at the first window, and then the other nodes in the order in which they are hit."""
        if not (self.has_leader and windows):
            return list(self.test.nodes)
        hit = [node for window in windows for node in _find_targets(window, self.test.nodes)[1]]
        return list(dict.fromkeys([self._find_leader(windows[0]), *hit, *self.test.nodes]))

    def _find_leader(self, window: FaultWindow) -> Node:
        """Return the leader when the window began. If that is unknown, guess one that the fault spared."""
        _, targets = _find_targets(window, self.test.nodes)
        known = self.leaders.get(window.begin_ns)
        if targets and known not in targets and find_target(fault_type(window.fault), window.asked) == LEADER:
            return targets[0]
        return known or next((node for node in self.test.nodes if node not in targets), self.test.nodes[0])

    def _plan(self, window: FaultWindow, order: Sequence[Node]) -> PlannedFault:
        """Return the window as a fault that is aimed at ranks, or that chooses its targets again."""
        aim = fault_type(window.fault).aim()
        begin_s, end_s = _find_span(window)
        request = {name: value for name, value in window.asked.items() if name not in (ON, AT, NODES)}
        if window.lasting:
            return PlannedFault(f"{format_fault(window.fault, request)}:lasting", begin_s, end_s)
        shape, targets = _find_targets(window, self.test.nodes)
        is_at_source = request.get(aim or "") == SOURCE
        if targets and request.get(aim or "") == LEADER:  # it may also have hit a deposed leader, or a later one
            targets = (order[0],) if order[0] == self._find_leader(window) else ()
        if is_at_source or targets:
            request = {name: value for name, value in request.items() if name != aim} | shape
        ranks = () if is_at_source else tuple(sorted(map(order.index, targets)))
        pattern = next((str(window.asked[key]) for key in (ON, AT) if key in window.asked), None)
        item = format_fault(window.fault, request)
        return PlannedFault(item, begin_s, end_s, ranks, pattern, is_at_source, AT in window.asked, window.context)


def _find_targets(window: FaultWindow, nodes: Sequence[Node]) -> tuple[dict[str, object], tuple[Node, ...]]:
    """Return the shape and the nodes with which a step repeats the fault. There are no nodes if none can."""
    if window.resolved is None:
        return {}, ()
    injection = fault_type(window.fault).decode_injection(window.resolved)
    if not isinstance(injection, Partition):
        return {}, injection.nodes
    grudge = injection.grudge
    everyone = {node for link in injection.cut_links for node in link}
    if not everyone <= set(nodes):  # only an edited record has such a partition
        return {}, ()
    if window.asked.get("shape") == "one-link":
        return {"shape": "one-link"}, tuple(sorted(everyone))
    for side in sorted(set(grudge.values()), key=lambda side: (len(side), sorted(side))):
        sides = (sorted(side), sorted(everyone - side))
        if window.asked.get("shape") != "bridge" and grudge == complete_grudge(sides):
            return {}, tuple(sides[0])
        if window.asked.get("shape") == "one-way" and grudge == one_way(sides):
            return {"shape": "one-way"}, tuple(sides[0])
    return {}, ()


def _find_span(window: FaultWindow) -> Span:
    """Return when the fault was active. One that the run never ended gets a typical duration."""
    begin_s = window.begin_ns / 1e9
    return begin_s, begin_s + _SINGLE_FAULT_S if window.end_ns is None else window.end_ns / 1e9


def list_candidates(recording: Recording) -> list[Candidate]:
    """Return no fault, each kind of fault alone, the faults just before a violation, and last all faults."""
    windows = [window for window in recording.windows if not fault_type(window.fault).is_triggered]
    first_times_s = [min(begin_s for begin_s, _ in spans) for spans in recording.violations]
    combinations = [_select_active(windows, [(time_s, time_s)], _LOOK_BACK_S) for time_s in first_times_s]
    combinations = sorted((group for group in combinations if len(group) > 1), key=len)[:_MAX_COMBINATIONS]
    last_s = min((max(end_s for _, end_s in spans) for spans in recording.violations), default=float("inf"))
    earlier = [window for window in windows if window.begin_ns / 1e9 <= last_s]
    groups = [recording.to_whole_candidate(group) for group in (*combinations, earlier)]
    return list(dict.fromkeys([recording.to_candidate(()), *_rank_single_faults(recording, windows), *groups]))


def list_episodes(test: Test, has_leader: bool, own_tuning: str | None, max_faults: int) -> list[Candidate]:
    """Return each of the last rounds of the test's scenario alone, the very last first, and then all rounds.

    The last round is first tried with the user's `own_tuning`, since the failure may not need what was drawn.
    """
    load = Candidate(len(test.nodes), test.concurrency, test.rate, has_leader, names=test.fixed_nodes)
    recorded = split_rounds(test.steps)
    rounds = [_limit_faults([steps], max_faults) for steps in reversed(recorded[-_MAX_SINGLE_ROUNDS:])]
    whole = _limit_faults(recorded, max_faults)
    drawn = [Episode.from_scenario(load, scenario, test.tuning) for scenario in (*rounds, whole)]
    return list(dict.fromkeys([Episode.from_scenario(load, rounds[0], own_tuning), *drawn]))


def _limit_faults(rounds: Sequence[Sequence[Step]], max_faults: int) -> Scenario:
    """Join the last rounds that have at most so many faults, and cut the very last short if it has more.

    The recorded steps can have more faults than their run, since they include those that a round did not get to.
    """
    kept = [list(steps) for steps in rounds]
    while sum(len(list_specs(steps)) for steps in kept) > max_faults:
        if len(kept) > 1:
            del kept[0]
            continue
        (steps,) = kept
        steps.pop()
        while steps and isinstance(steps[-1], WaitForPoint):  # no node may be held without a fault
            steps.pop()
    return join_rounds(tuple(map(str, steps)) for steps in kept) or (str(Wait(_SINGLE_FAULT_S)),)


def _rank_single_faults(recording: Recording, windows: Sequence[FaultWindow]) -> list[Candidate]:
    """Return a candidate for each distinct fault, ordered by the votes of the violations, and then latest first.

    The cause may lie at any operation of a counterexample, since a write is lost long before a read shows that. It may
    also lie between two of them, like a crash between two deliveries. A violation has one vote for each possibility.
    """
    alone = {
        (window.fault, window.begin_ns): recording.to_candidate([window]).with_duration(0)
        for window in reversed(windows)
    }
    votes = dict.fromkeys(alone.values(), 0.0)
    for spans in recording.violations:
        whole = (min(begin_s for begin_s, _ in spans), max(end_s for _, end_s in spans))
        for periods in (spans, [whole]):
            suspects = _select_active(windows, periods, _AFTERMATH_S)
            for window in suspects:
                votes[alone[window.fault, window.begin_ns]] += 1 / len(suspects)
    longest_s = dict.fromkeys(votes, _SINGLE_FAULT_S)
    for window in windows:
        begin_s, end_s = _find_span(window)
        candidate = alone[window.fault, window.begin_ns]
        longest_s[candidate] = max(longest_s[candidate], round(end_s - begin_s))
    return [
        candidate.with_duration(longest_s[candidate])
        for candidate in sorted(votes, key=votes.__getitem__, reverse=True)
    ]


def _select_active(windows: Sequence[FaultWindow], spans: Sequence[Span], aftermath_s: float) -> list[FaultWindow]:
    """Return the windows that overlap one of the periods, or ended at most `aftermath_s` before it."""
    return [
        window
        for window in windows
        if any(
            _find_span(window)[0] <= end_s and begin_s <= _find_span(window)[1] + aftermath_s
            for begin_s, end_s in spans
        )
    ]
