"""Learn from episodes whether a system serves while a minority is absent. This module does no I/O.

Many episodes take a minority away, and wait for an update or a new leader. If the system has no failover and its
adapter does not say so, each of them would wait in vain, and skip the fault that it is there for.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.definition.profiles import HOLDING_FAULTS
from splitbrain.harness.explore.contexts import PointName
from splitbrain.harness.nemesis.impact import Second
from splitbrain.harness.nemesis.scenario import FOLLOWER, Start, Step, Stop, WaitForLeader, WaitForPoint, WaitForUpdate
from splitbrain.harness.nemesis.targets import LEADER, SOURCE
from splitbrain.harness.safety.untrusted import Count

Absence = PointName
"""A fault with the roles of its nodes, such as `partition on leader`."""

_RUNS_TO_FORGET = 100
"""After so many runs that did not wait, one waits again. The system may have been fixed, or the machine was busy."""


class Stall(Struct, frozen=True):
    """A wait of `seconds` that was in vain. `runs` counts the later runs that have relied on it."""

    absence: Absence
    seconds: Second
    runs: Count = 0


class Failovers(Struct):
    """The absences under which a system has `served`, and the latest `stall` under any other."""

    served: list[Absence] = []
    stall: Stall | None = None

    def note_served(self, absence: Absence) -> None:
        self.served = sorted({*self.served, absence})
        if self.stall is not None and self.stall.absence == absence:
            self.stall = None

    def note_stall(self, stall: Stall) -> bool:
        """Return whether the stall shows a lack of failover. It does not if the system has served in that case."""
        if stall.absence in self.served:
            return False
        self.stall = stall
        return True

    def recall(self, patience_s: float) -> Stall | None:
        """Return the stall for a new run, unless that run would wait for longer, or the stall is too old."""
        stall = self.stall
        if stall is None or stall.seconds < patience_s:
            return None
        self.stall = replace(stall, runs=stall.runs + 1) if stall.runs < _RUNS_TO_FORGET else None
        return self.stall

    def merge(self, other: Failovers) -> None:
        """Add what a copy has learned elsewhere."""
        for absence in other.served:
            self.note_served(absence)
        if other.stall is not None:
            self.note_stall(other.stall)


def find_absences(steps: Sequence[Step]) -> dict[int, Absence]:
    """Return the absence during each wait for a failover, by the index of its step.

    A wait is left out if more than an absence could keep the cluster from serving: a second fault, a partition that
    goes only one way, or an earlier crash at a point.
    """
    absences = {}
    active: dict[str, Start] = {}
    for index, step in enumerate(steps):
        match step:
            case WaitForPoint():
                break
            case Start(spec):
                active[spec.name] = step
            case Stop(name):
                del active[name]
            case WaitForUpdate() | WaitForLeader() if len(active) == 1:
                (start,) = active.values()
                if start.spec.name in (*HOLDING_FAULTS, "kill") and not start.spec.given:
                    absences[index] = f"{start.spec.name} on {', '.join(sorted(map(_generalize, start.roles)))}"
    return absences


def _generalize(role: str) -> str:
    """Return the role without what differs by chance. In episodes, `source` is here a node that has become leader."""
    return LEADER if role == SOURCE else re.sub(rf"^{FOLLOWER}\d+$", FOLLOWER, role)
