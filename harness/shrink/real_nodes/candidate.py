"""A candidate: a cluster size, a load, and faults with times and roles. It can be edited, and written as a scenario."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.definition.builder import node_names, with_scenario
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.explore.conditions import list_without_conditions
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.fault import HELPER
from splitbrain.harness.nemesis.faults.data import DataFault
from splitbrain.harness.nemesis.option import NemesisSpec, format_fault
from splitbrain.harness.nemesis.scenario import (
    ALL_NODES,
    ANY_NODE,
    FOLLOWERS,
    Roles,
    Scenario,
    Wait,
    WaitForLog,
    WaitForPoint,
    find_first_start,
    list_single_roles,
    list_specs,
    parse_scenario,
)
from splitbrain.harness.nemesis.targets import SOURCE

SMALL_CLUSTER = 3
"""The smallest cluster that can elect a new leader."""

_LEAD_IN_S = 0.5
"""How long clients work before the first fault, so that there is data to lose."""
_TAIL_S = 1.0
"""How long they work after the last fault, to see what the nodes do when they come back."""
_NO_FAULT_S = 3.0
_LOG_TIMEOUT_S = 10.0

_MIN_DURATION_S = 0.5
_SHORTER = 1 / 4

_MAX_RATE = 800.0
_MAX_STRETCHED_S = 20.0


class PlannedFault(Struct, frozen=True):
    """A fault of a round. `item` is its name and options in the syntax of `--nemesis`.

    - `ranks`: its nodes, where 0 is the leader, or else the first node. If there are none, the fault chooses.
    - `pattern`: the log line for which it waits, if any.
    - `is_at_point`: whether the pattern matches a crash point instead, which may have a `context`.
    - `is_at_source`: whether it hits the node that ended the wait.
    """

    item: str
    begin_s: float
    end_s: float
    ranks: tuple[int, ...] = ()
    pattern: str | None = None
    is_at_source: bool = False
    is_at_point: bool = False
    context: str | None = None

    @property
    def name(self) -> str:
        return self.item.partition(":")[0]

    @property
    def is_one_link(self) -> bool:
        """Whether the fault cuts the link between its two nodes, and so needs both."""
        return self.item == "partition:one-link"

    @property
    def is_lasting(self) -> bool:
        return self.item.endswith(":lasting")

    @property
    def needs_peers(self) -> bool:
        return fault_type(self.name).needs_peers and f":{HELPER}=" not in self.item

    @property
    def needs_minority(self) -> bool:
        """Whether the fault is impossible in a cluster that has no minority, or would make any such cluster fail."""
        return self.is_lasting or self.item == "partition:bridge" or issubclass(fault_type(self.name), DataFault)


class Candidate(Struct, frozen=True):
    """A possible result of shrinking. Its `faults` are ordered by their start."""

    nodes: int
    clients: int
    rate: float
    has_leader: bool
    faults: tuple[PlannedFault, ...] = ()
    quiet_s: float = _NO_FAULT_S
    """The length of a round that has no faults."""
    names: tuple[str, ...] = ()
    """The names of the nodes, if the system determines them. Then the cluster cannot shrink."""

    def __str__(self) -> str:
        faults = "; ".join(self._describe(fault) for fault in self.faults)
        faults = faults if len(self.faults) in (1, 2) else _count(len(self.faults), "fault")
        return f"{faults}{'' if self.faults else f' for {self.quiet_s:g} s'} ({self._describe_load()})"

    def _describe_load(self) -> str:
        return f"{_count(self.nodes, 'node')}, {_count(self.clients, 'client')}, {self.rate:g} operations per second"

    def _describe(self, fault: PlannedFault) -> str:
        duration = "" if fault.is_lasting else f" for {fault.end_s - fault.begin_s:.3g} s"
        return f"{self._format_fault(fault)}{duration}{f' after /{fault.pattern}/' if fault.pattern else ''}"

    @property
    def seconds(self) -> float:
        """How long clients work in one round, if no step takes any time."""
        transient = [fault for fault in self.faults if not fault.is_lasting]
        if not transient:
            return self.quiet_s
        return _LEAD_IN_S + max(fault.end_s for fault in transient) - transient[0].begin_s + _TAIL_S

    # -- as a test

    @property
    def _node_names(self) -> tuple[str, ...]:
        return self.names or node_names(self.nodes)

    def apply_to(self, test: Test) -> Test:
        """Return the test with this candidate's cluster, load and scenario."""
        sized = replace(test, nodes=self._node_names, concurrency=self.clients, rate=self.rate, operations=None)
        return with_scenario(sized, self.to_scenario())

    def to_scenario(self) -> Scenario:
        """Return the steps of one round."""
        transient = [fault for fault in self.faults if not fault.is_lasting]
        moments = sorted(
            (
                (time_s, index, is_stop)
                for index, fault in enumerate(transient)
                for is_stop, time_s in enumerate((fault.begin_s, fault.end_s))
            ),
        )
        steps = []
        last_s = moments[0][0] - _LEAD_IN_S if moments else 0.0
        for time_s, index, is_stop in moments:
            fault = transient[index]
            if not is_stop and fault.pattern is not None:
                seconds = time_s - last_s + _LOG_TIMEOUT_S
                if fault.is_at_point:
                    steps.append(str(WaitForPoint(seconds, (ANY_NODE,), fault.pattern, context=fault.context)))
                else:
                    steps.append(str(WaitForLog(seconds, (ANY_NODE,), fault.pattern)))
            elif round(time_s - last_s, 2):
                steps.append(str(Wait(round(time_s - last_s, 2))))
            steps.append(f"stop {fault.name}" if is_stop else f"start {self._format_fault(fault)}")
            last_s = time_s
        lasting = [f"start {fault.item}" for fault in self.faults if fault.is_lasting]
        return (*steps, str(Wait(_TAIL_S if transient else self.quiet_s)), *lasting)

    def _format_fault(self, fault: PlannedFault) -> str:
        roles = (SOURCE,) if fault.is_at_source else self._name_ranks(fault.ranks)
        return f"{fault.item} on {', '.join(roles)}" if roles else fault.item

    def _name_ranks(self, ranks: tuple[int, ...]) -> Roles:
        """Return the shortest roles for these ranks."""
        if len(ranks) == self.nodes > 1:
            return (ALL_NODES,)
        if self.has_leader and len(ranks) > 1 and ranks == tuple(range(1, self.nodes)):
            return (FOLLOWERS,)
        names = list_single_roles(self.nodes) if self.has_leader else self._node_names
        return tuple(names[rank] for rank in ranks)

    # -- edits

    def with_nodes(self, count: int) -> Candidate | None:
        """Return the candidate on a smaller cluster, or None if one of its faults is impossible there.

        Each fault hits about the same share of the nodes, and each node keeps its number of clients.
        """
        if count == self.nodes:
            return self
        if self.names or (count == 1 and any(fault.needs_peers for fault in self.faults)):
            return None
        if count < SMALL_CLUSTER and any(fault.needs_minority for fault in self.faults):
            return None
        faults = tuple(replace(fault, ranks=_scale_ranks(fault, self.nodes, count)) for fault in self.faults)
        return replace(self, nodes=count, clients=math.ceil(self.clients / self.nodes) * count, faults=faults)

    def with_duration(self, seconds: float) -> Candidate:
        """Return the candidate with all faults active at once, for that long."""
        return replace(self, faults=tuple(replace(fault, begin_s=0.0, end_s=seconds) for fault in self.faults))

    def scale_time(self, factor: float) -> Candidate:
        """Return the candidate with all durations and gaps multiplied by the factor."""
        faults = (replace(fault, begin_s=fault.begin_s * factor, end_s=fault.end_s * factor) for fault in self.faults)
        return replace(self, faults=tuple(faults))

    def amplify(self) -> Candidate:
        """Return a candidate that is likely to fail more often: it has more operations, and longer faults."""
        stretched = self.scale_time(2) if 2 * self.seconds <= _MAX_STRETCHED_S else self
        return replace(stretched, rate=max(self.rate, min(4 * self.rate, _MAX_RATE)))

    def list_simpler(self) -> Iterator[Candidate]:
        """Yield simpler candidates, beginning with the edits that help the most to understand a failure."""
        if self.faults:  # the faults may only have made the round long enough
            yield replace(self, faults=(), quiet_s=math.ceil(self.seconds))
        size = len(self.faults)
        while size := size // 2:
            for first in range(0, len(self.faults), size):
                yield replace(self, faults=self.faults[:first] + self.faults[first + size :])
        if self.nodes > 1 and (smaller := self.with_nodes(min(SMALL_CLUSTER, self.nodes - 1))):
            yield smaller
        durations_s = [fault.end_s - fault.begin_s for fault in self.faults if not fault.is_lasting]
        if _SHORTER * max(durations_s, default=0) >= _MIN_DURATION_S:
            yield self.scale_time(_SHORTER)
        if self.quiet_s > _NO_FAULT_S:
            yield replace(self, quiet_s=max(_SHORTER * self.quiet_s, _NO_FAULT_S))
        for index, fault in enumerate(self.faults):
            if len(fault.ranks) > 1 and not fault.is_one_link:
                narrowed = replace(fault, ranks=fault.ranks[:1])
                yield replace(self, faults=(*self.faults[:index], narrowed, *self.faults[index + 1 :]))
        # Every node keeps the same kinds of clients, or the failure would depend on which node is the leader.
        if (clients := self.nodes if self.nodes <= 2 else 2 * self.nodes) < self.clients:
            yield replace(self, clients=clients)


class Episode(Candidate, frozen=True):
    """A candidate whose steps wait for each other's effects, so they have no times to edit. It may lose a condition."""

    steps: Scenario = ()
    tuning: str | None = None

    @classmethod
    def from_scenario(cls, load: Candidate, scenario: Scenario, tuning: str | None) -> Episode:
        steps = parse_scenario(scenario)
        faults = tuple(PlannedFault(format_fault(spec.name, _select_flags(spec)), 0, 0) for spec in list_specs(steps))
        seconds = sum(step.seconds if isinstance(step, Wait) else _TAIL_S for step in steps)
        return cls(load.nodes, load.clients, load.rate, load.has_leader, faults, seconds, load.names, scenario, tuning)

    def __str__(self) -> str:
        points = [step.pattern for step in parse_scenario(self.steps) if isinstance(step, WaitForPoint)]
        faults = ", ".join(fault.item for fault in self.faults) or "no fault"
        faults = f"{faults} at /{points[0]}/" if len(points) == 1 else _count(len(self.faults), "fault")
        return f"{faults} ({self.tuning or 'no tuning'}, {self._describe_load()})"

    @property
    def seconds(self) -> float:
        return self.quiet_s

    def apply_to(self, test: Test) -> Test:
        return with_scenario(replace(test, rate=self.rate, tuning=self.tuning), self.steps)

    def with_nodes(self, count: int) -> Candidate:
        return self  # the roles in its steps need the whole cluster

    def amplify(self) -> Candidate:
        return replace(self, rate=super().amplify().rate)

    def list_simpler(self) -> Iterator[Candidate]:
        steps = parse_scenario(self.steps)
        if not self.faults or find_first_start(steps):
            return
        yield replace(self, faults=(), steps=(str(Wait(math.ceil(self.seconds))),))
        for simpler in list_without_conditions(steps):
            scenario = tuple(map(str, simpler))
            with suppress(UsageError):  # a later step may refer to the nodes of a step that is gone
                yield Episode.from_scenario(self, scenario, self.tuning)


def _select_flags(spec: NemesisSpec) -> dict[str, object]:
    """Return the options such as `repeat`. They tell an episode from the same episode without its condition."""
    return {key: value for key, value in spec.given.items() if key in fault_type(spec.name).flags}


def _scale_ranks(fault: PlannedFault, old_count: int, count: int) -> tuple[int, ...]:
    """Return the ranks in a cluster of `count` nodes. The leader stays the leader, and followers stay followers."""
    if fault.is_one_link and fault.ranks:
        return (0, 1) if 0 in fault.ranks or count == 2 else (1, 2)
    folded = dict.fromkeys(1 + (rank - 1) % (count - 1) if rank and count > 1 else 0 for rank in fault.ranks)
    return tuple(sorted(list(folded)[: max(1, round(len(fault.ranks) * count / old_count))]))


def _count(number: int, noun: str) -> str:
    return f"{number or 'no'} {noun}{'s' if number > 1 else ''}"
