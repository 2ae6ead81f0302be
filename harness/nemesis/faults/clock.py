"""Clocks: a node's clock is shifted, steps, runs at the wrong rate, or strobes (alternates between right and wrong)."""

from __future__ import annotations

import math
from collections.abc import Mapping
from random import Random

from splitbrain.harness.agent.measurements import ClockShift
from splitbrain.harness.environments.base import Capability, ClockSetting, FaultActions, Node
from splitbrain.harness.nemesis.fault import Injection, NodeFault, Observations, evidence_at
from splitbrain.harness.nemesis.parameters import factor, time_ms
from splitbrain.harness.nemesis.record import Evidence
from splitbrain.harness.nemesis.targets import WEIGHTS, View, choose
from splitbrain.harness.systems.cluster import ClusterObservation

_MS_NS = 1_000_000
_TOLERANCE_NS = 5 * _MS_NS
"""The deviation that a corrected clock may still show, since it was set between two readings."""

_FARTHEST_MS = 1e12
"""Thirty years either way: as far as 64 bits of nanoseconds, and a node's timers, go."""

_HOUR_MS = 3_600_000.0
_LEAST_BUMP_MS = 58.0
"""Less cannot be told from the time that a question takes on a busy machine."""

_CERTAINTY = 3
"""A clock counts as wrong if it is off by this many times the error of the measurement."""


class WrongClocks(Injection, frozen=True):
    clocks: Mapping[Node, ClockSetting]

    def describe(self) -> str:
        return "; ".join(f"{node} {_describe(setting)}" for node, setting in self.clocks.items())

    async def apply(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, lambda node: environment.set_clock(node, self.clocks[node]))

    async def undo(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, lambda node: environment.set_clock(node, ClockSetting()))

    def evidence(self, observed: Observations) -> Evidence | None:
        departures = {node: _departure(observed.before, observed.now, node) for node in self.nodes}
        # A clock that cannot be read, because its node was killed meanwhile, is no evidence against the fault.
        readable = {node: departure for node, departure in departures.items() if departure}
        off_ms = {node: off / _MS_NS for node, (off, error) in readable.items() if abs(off) > _CERTAINTY * error}
        evidence = evidence_at(readable, {"off_ms": off_ms})
        return evidence and {**evidence, "rate": self._rates(observed)}

    def _rates(self, observed: Observations) -> dict[Node, float]:
        """Return the measured rates of the clocks that should run fast or slow, if known yet."""
        if observed.applied is None:
            return {}
        drifting = [node for node, setting in self.clocks.items() if setting.rate != 1]
        rates = {node: _rate(observed.applied, observed.now, node) for node in drifting}
        return {node: rate for node, rate in rates.items() if rate}

    def lost(self, observed: Observations) -> str | None:
        """Only for clocks that were set off once: those that flip are right half of the time."""
        right = [
            node
            for node, setting in self.clocks.items()
            if not setting.strobe_ms
            and (departure := _departure(observed.before, observed.now, node))
            and abs(departure[0]) + departure[1] < abs(setting.offset_ms) * _MS_NS / 2
        ]
        return f"the clock of {', '.join(right)} is right again" if right else None

    def remains(self, observed: Observations) -> str | None:
        """Return which clocks are still wrong. Clocks that cannot be read are assumed to be right."""
        departures = {node: _departure(observed.before, observed.now, node) for node in self.nodes}
        wrong = [node for node, off in departures.items() if off and abs(off[0]) > _CERTAINTY * off[1] + _TOLERANCE_NS]
        return f"the clock of {', '.join(wrong)} is still wrong" if wrong else None


class ClockFault(NodeFault, frozen=True, kw_only=True):
    name = "clock"
    about = "shifts or steps the node's clock, changes its rate, or strobes it"
    requires = "the service's node clock, or libfaketime"
    proof = "the node's clock, or that of a process like it, read before, during and after, against the true time"
    capability = Capability.CLOCK
    needs = {"rate": Capability.CLOCK_RATE, "strobe": Capability.CLOCK_RATE}
    choices = {"kind": {"offset": 2, "step": 2, "rate": 4, "strobe": 1}, "target": WEIGHTS}
    parameters = {
        "offset": time_ms("2s", least=-_FARTHEST_MS, most=_FARTHEST_MS),
        "step": time_ms("10s", least=-_FARTHEST_MS, most=_FARTHEST_MS),
        "rate": factor("1.5", 0.01, 100),
        "strobe": time_ms("200ms", least=1),
    }
    kind_of = {kind: kind for kind in parameters}
    injection = WrongClocks
    seen_in_status = True
    # Nodes boot with wrong clocks, which NTP then corrects. Timers that this stops show only while a leader is needed.
    closing = {"kind": "step", "target": "all", "step": _HOUR_MS}

    kind: str
    offset: float | None = None
    step: float | None = None
    rate: float | None = None
    strobe: float = parameters["strobe"].usual

    def resolve(self, view: View, random: Random) -> WrongClocks:
        # Only a clock that can be read can be seen to be wrong.
        nodes = choose(self.target, view.answering, random)
        is_exact = all(one.clock_ns is not None and not one.error_ns for one in view.now.statuses.values())
        # Evidence is measured against this reading, so a slow one would hide a small error for good.
        error_ms = max((one.error_ns for one in view.now.statuses.values()), default=0) / _MS_NS
        least_ms = 1.0 if is_exact else max(_LEAST_BUMP_MS, 2 * _CERTAINTY * error_ms)
        return WrongClocks(nodes, {node: self._setting(random, least_ms) for node in nodes})

    def _setting(self, random: Random, least_ms: float) -> ClockSetting:
        """Return the setting of one node's clock. What was not given is drawn."""
        if self.kind == "rate":
            return ClockSetting(rate=drift(random) if self.rate is None else self.rate)
        if self.kind == "strobe":
            return ClockSetting(offset_ms=abs(bump_ms(random, least_ms)), strobe_ms=self.strobe)
        if self.kind == "step":
            return ClockSetting(offset_ms=bump_ms(random, least_ms) if self.step is None else self.step)
        return ClockSetting(offset_ms=skew_ms(random, least_ms) if self.offset is None else self.offset)


def skew_ms(random: Random, least_ms: float = 0) -> float:
    """Return an error as unsynchronised clocks have it: 0.05 to 2 s in either direction, or `least_ms`."""
    return round(random.choice((-1, 1)) * max(least_ms, random.uniform(50, 2000)), 3)


def bump_ms(random: Random, least_ms: float = _LEAST_BUMP_MS) -> float:
    """Return a jump of up to ten hours in either direction, evenly distributed on a logarithmic scale."""
    return round(random.choice((-1, 1)) * least_ms * math.pow(10 * _HOUR_MS / least_ms, random.random()), 3)


def drift(random: Random) -> float:
    """Return a rate between 1/5 and 5, at least a tenth off, evenly distributed on a logarithmic scale."""
    return round(math.pow(5, random.choice((-1, 1)) * random.uniform(0.06, 1)), 3)


def _departure(before: ClusterObservation, now: ClusterObservation, node: Node) -> tuple[int, int] | None:
    """Return how much further than true time the node's clock went since before, and the error of that, in ns.

    If the node does not report its clock, return how far it is shifted from outside. None if nothing is known.
    """
    then, later = before.statuses.get(node), now.statuses.get(node)
    if then is None or later is None or then.clock_ns is None or later.clock_ns is None:
        shift = now.nodes[node].get(ClockShift) if node in now.nodes else ClockShift()
        return None if shift.off_ns is None else (shift.off_ns, max(1, shift.error_ns))
    departure_ns = (later.clock_ns - then.clock_ns) - (later.time_ns - then.time_ns)
    return departure_ns, max(1, then.error_ns + later.error_ns)


def _rate(since: ClusterObservation, now: ClusterObservation, node: Node) -> float | None:
    """Return how fast the node's clock went between two observations; None if they are too close to tell."""
    departure = _departure(since, now, node)
    if departure is None:
        return None
    passed_ns = now.statuses[node].time_ns - since.statuses[node].time_ns
    return round(1 + departure[0] / passed_ns, 4) if passed_ns > _CERTAINTY * departure[1] else None


def _describe(setting: ClockSetting) -> str:
    if setting.rate != 1:
        return f"x{setting.rate:g}"
    flips = f" every {setting.strobe_ms:g} ms" if setting.strobe_ms else ""
    return f"{setting.offset_ms / 1000:+.3f} s{flips}"
