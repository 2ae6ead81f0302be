"""Clocks: a node's clock is shifted, steps, runs at the wrong rate, or strobes (alternates between right and wrong)."""

from __future__ import annotations

import math
from collections.abc import Mapping
from random import Random

from splitbrain.harness.agent.measurements import ClockShift
from splitbrain.harness.cluster.base import Cluster, ClusterObservation
from splitbrain.harness.cluster.ledger import ClockError
from splitbrain.harness.environments.base import Capability, ClockSetting, Node
from splitbrain.harness.nemesis.fault import About, NodeFault
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations, build_node_evidence
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, choose_nodes
from splitbrain.harness.nemesis.units import factor, time_ms

_MS_NS = 1_000_000
_TOLERANCE_NS = 5 * _MS_NS
"""The deviation that a corrected clock may still show, since it was set between two readings."""

_MAX_OFFSET_MS = 1e12
"""About thirty years in either direction, which fits in 64 bits of nanoseconds and in a node's timers."""

_HOUR_MS = 3_600_000.0
_MIN_BUMP_MS = 58.0
"""A smaller jump cannot be distinguished from the latency of a status request on a busy machine."""

_ERROR_FACTOR = 3
"""A clock counts as wrong if it is off by this many times the error of the measurement."""


class ClockSkew(Injection, frozen=True):
    clocks: Mapping[Node, ClockSetting]

    def describe(self) -> str:
        return "; ".join(f"{node} {_describe(setting)}" for node, setting in self.clocks.items())

    async def apply(self, cluster: Cluster) -> None:
        for node, setting in self.clocks.items():
            error = ClockError(setting.offset_ms / 1000, setting.rate)
            cluster.ledger.note_wrong_clock(node, error, f"its clock was wrong ({_describe(setting)})")
        await cluster.on_all(self.nodes, lambda node: cluster.environment.set_clock(node, self.clocks[node]))

    async def undo(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, lambda node: cluster.environment.set_clock(node, ClockSetting()))
        for node in self.nodes:
            cluster.ledger.note_right_clock(node)

    def evidence(self, observed: Observations) -> Evidence | None:
        """Return the offsets that clearly exceed the measurement error, and the rates. Ignores unreadable clocks."""
        deviations = {node: _measure_deviation(observed.before, observed.now, node) for node in self.nodes}
        # A clock that cannot be read, because its node was killed meanwhile, is no evidence against the fault.
        readable = {node: deviation for node, deviation in deviations.items() if deviation}
        off_ms = {node: off / _MS_NS for node, (off, error) in readable.items() if abs(off) > _ERROR_FACTOR * error}
        evidence = build_node_evidence(readable, {"off_ms": off_ms})
        return evidence and {**evidence, "rate": self._measure_rates(observed), **self._list_readings(observed)}

    def _list_readings(self, observed: Observations) -> Evidence:
        """Return the time that each node last read from the clock layer, and how often it has read its clocks."""
        shifts = {node: _read_shift(observed.now, node) for node in self.nodes}
        reads = {
            node: {"wall": shift.wall_reads, "monotonic": shift.monotonic_reads}
            for node, shift in shifts.items()
            if shift.time_ns is not None
        }
        shown = {node: shift.shown for node, shift in shifts.items() if shift.shown is not None}
        return {"read": shown, "reads": reads} if reads else {}

    def _measure_rates(self, observed: Observations) -> dict[Node, float]:
        """Return the measured rates of the clocks that should run fast or slow, if known yet."""
        if observed.applied is None:
            return {}
        drifting = [node for node, setting in self.clocks.items() if setting.rate != 1]
        rates = {node: _measure_rate(observed.applied, observed.now, node) for node in drifting}
        return {node: rate for node, rate in rates.items() if rate}

    def lost(self, observed: Observations) -> str | None:
        """Report clocks with a fixed offset that are correct again. Strobing clocks are correct half of the time."""
        correct = [
            node
            for node, setting in self.clocks.items()
            if not setting.strobe_ms
            and (deviation := _measure_deviation(observed.before, observed.now, node))
            and abs(deviation[0]) + deviation[1] < abs(setting.offset_ms) * _MS_NS / 2
        ]
        return f"the clock of {', '.join(correct)} is right again" if correct else None

    def remains(self, observed: Observations) -> str | None:
        """Return which clocks are still wrong. Clocks that cannot be read are assumed to be right."""
        deviations = {node: _measure_deviation(observed.before, observed.now, node) for node in self.nodes}
        wrong = [
            node for node, off in deviations.items() if off and abs(off[0]) > _ERROR_FACTOR * off[1] + _TOLERANCE_NS
        ]
        return f"the clock of {', '.join(wrong)} is still wrong" if wrong else None


_EFFECTS = {
    "offset": "sets the node's clock ahead or back for a while",
    "step": "makes the node's clock jump ahead or back",
    "rate": "makes the node's clock run too fast or too slowly",
    "strobe": "switches the node's clock back and forth between the right time and a wrong time",
}


class ClockFault(NodeFault, frozen=True, kw_only=True):
    name = "clock"
    about = About(
        does="shifts or steps the node's clock, changes its rate, or strobes it",
        requires="x86-64, seccomp and ptrace, unless the service has its own node clock or uses libfaketime",
        proof="the times that the node reads from its clock, against true time, during and after the fault",
        unproved_hint="the program may not have read any clock meanwhile",
        kinds=_EFFECTS,
    )
    capability = Capability.CLOCK
    capability_by_kind = {"rate": Capability.CLOCK_RATE, "strobe": Capability.CLOCK_RATE}
    choices = {"kind": {"offset": 2, "step": 2, "rate": 4, "strobe": 1}, "target": TARGET_WEIGHTS}
    parameters = {
        "offset": time_ms("2s", minimum=-_MAX_OFFSET_MS, maximum=_MAX_OFFSET_MS),
        "step": time_ms("10s", minimum=-_MAX_OFFSET_MS, maximum=_MAX_OFFSET_MS),
        "rate": factor("1.5", 0.01, 100),
        "strobe": time_ms("200ms", minimum=1),
    }
    kind_by_parameter = {kind: kind for kind in parameters}
    injection = ClockSkew
    seen_in_status = True
    # Nodes boot with wrong clocks, which NTP then corrects. A timer that this stalls matters only during an election.
    closing = {"kind": "step", "target": "all", "step": _HOUR_MS}

    kind: str
    offset: float | None = None
    step: float | None = None
    rate: float | None = None
    strobe: float = parameters["strobe"].default

    def resolve(self, view: ClusterView, random: Random) -> ClockSkew:
        """Choose among the nodes that answer, with a setting for each. Random offsets are large enough to measure."""
        # The fault can be proved only on a node whose clock can be read, and has no effect on one that never reads it.
        view = view.only_responding
        readers = {node for node in view.up if _read_shift(view.now, node).time_ns is not None}
        nodes = choose_nodes(self.target, view.without({*view.nodes} - readers) if readers else view, random)
        is_exact = all(status.clock_ns is not None and not status.error_ns for status in view.now.statuses.values())
        # Evidence is measured against this reading, so a smaller offset would never exceed its measurement error.
        error_ms = max((status.error_ns for status in view.now.statuses.values()), default=0) / _MS_NS
        min_ms = 1.0 if is_exact else max(_MIN_BUMP_MS, 2 * _ERROR_FACTOR * error_ms)
        return ClockSkew(nodes, {node: self._choose_setting(random, min_ms) for node in nodes})

    def _choose_setting(self, random: Random, min_ms: float) -> ClockSetting:
        """Return the setting of one node's clock. A parameter that the user omitted is chosen at random."""
        if self.kind == "rate":
            return ClockSetting(rate=random_drift(random) if self.rate is None else self.rate)
        if self.kind == "strobe":
            return ClockSetting(offset_ms=abs(random_bump_ms(random, min_ms)), strobe_ms=self.strobe)
        if self.kind == "step":
            return ClockSetting(offset_ms=random_bump_ms(random, min_ms) if self.step is None else self.step)
        return ClockSetting(offset_ms=random_skew_ms(random, min_ms) if self.offset is None else self.offset)


def random_skew_ms(random: Random, min_ms: float = 0) -> float:
    """Return an offset typical of unsynchronized clocks: 0.05 to 2 s in either direction, and at least `min_ms`."""
    return round(random.choice((-1, 1)) * max(min_ms, random.uniform(50, 2000)), 3)


def random_bump_ms(random: Random, min_ms: float = _MIN_BUMP_MS) -> float:
    """Return a jump of up to ten hours in either direction, evenly distributed on a logarithmic scale."""
    return round(random.choice((-1, 1)) * min_ms * math.pow(10 * _HOUR_MS / min_ms, random.random()), 3)


def random_drift(random: Random) -> float:
    """Return a rate between 1/5 and 5, at least a tenth off, evenly distributed on a logarithmic scale."""
    return round(math.pow(5, random.choice((-1, 1)) * random.uniform(0.06, 1)), 3)


def _read_shift(observation: ClusterObservation, node: Node) -> ClockShift:
    return observation.nodes[node].get(ClockShift) if node in observation.nodes else ClockShift()


def _measure_deviation(before: ClusterObservation, now: ClusterObservation, node: Node) -> tuple[int, int] | None:
    """Return how much the node's clock gained on true time since `before`, and the measurement error, in ns.

    If the node does not report its clock, return the offset measured from outside the process, or None if there is
    none.
    """
    earlier = before.statuses.get(node)
    later = now.statuses.get(node)
    if earlier is None or later is None or earlier.clock_ns is None or later.clock_ns is None:
        shift = _read_shift(now, node)
        return None if shift.off_ns is None else (shift.off_ns, max(1, shift.error_ns))
    deviation_ns = (later.clock_ns - earlier.clock_ns) - (later.time_ns - earlier.time_ns)
    return deviation_ns, max(1, earlier.error_ns + later.error_ns)


def _measure_rate(since: ClusterObservation, now: ClusterObservation, node: Node) -> float | None:
    """Return the rate of the node's clock between two observations; None if it is unreadable or they are too close."""
    first = _read_shift(since, node)
    last = _read_shift(now, node)
    if first.off_ns is not None and last.off_ns is not None and first.time_ns is not None and last.time_ns is not None:
        passed_ns = last.time_ns - first.time_ns
        return round(1 + (last.off_ns - first.off_ns) / passed_ns, 4) if passed_ns > _TOLERANCE_NS else None
    deviation = _measure_deviation(since, now, node)
    if deviation is None or any(
        node not in state.statuses or state.statuses[node].clock_ns is None for state in (since, now)
    ):
        return None
    passed_ns = now.statuses[node].time_ns - since.statuses[node].time_ns
    return round(1 + deviation[0] / passed_ns, 4) if passed_ns > _ERROR_FACTOR * deviation[1] else None


def _describe(setting: ClockSetting) -> str:
    """Format a clock setting as a rate such as `x2`, or as an offset such as `+1.500 s`, with any strobe period."""
    if setting.rate != 1:
        return f"x{setting.rate:g}"
    flips = f" every {setting.strobe_ms:g} ms" if setting.strobe_ms else ""
    return f"{setting.offset_ms / 1000:+.3f} s{flips}"
