"""Faults that starve a node of CPU time or of memory.

A slow node is stopped most of the time, or has a small CPU quota. Under memory pressure, another process on the node's
machine allocates memory and keeps it resident.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

import msgspec

from splitbrain.harness.agent.measurements import CpuQuota, MemoryUse, Slowdown
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.cluster.ledger import EXITS
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.nemesis.fault import About, NodeFault
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations, nonzero_counts
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, choose_nodes
from splitbrain.harness.nemesis.units import share, size_megabytes, time_ms

_MIN_OBSERVED_FRACTION = 0.5
"""The fraction of the requested stop time that must be observed. It is low because a period has only a few samples."""

_RELEASED = "the memory is released"

_MIN_ALLOCATED_FRACTION = 0.9
"""The fraction of the requested memory that must be allocated for the fault to count as proved."""


class DutyCycle(Injection, frozen=True):
    """An injection that stops the process for a share of every 100 ms."""

    share: float

    def describe(self) -> str:
        return f"{', '.join(self.nodes)} without {self.share:.0%} of the time"

    async def apply(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, lambda node: cluster.environment.slow(node, self.share))

    async def undo(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, lambda node: cluster.environment.slow(node, 0))

    def evidence(self, observed: Observations) -> Evidence | None:
        shares = {node: observed.now.nodes[node].get(Slowdown).stopped_share for node in self.nodes}
        return {"stopped_share": shares} if min(shares.values()) >= self.share * _MIN_OBSERVED_FRACTION else None

    def lost(self, observed: Observations) -> str | None:
        """Report nodes that are no longer seen stopped, unless the share is too small to be sampled reliably."""
        if self.share <= _MIN_OBSERVED_FRACTION:  # short stops may fall between two samples
            return None
        running = [node for node in self.nodes if not observed.now.nodes[node].get(Slowdown).stopped_share]
        return f"no longer slowed down: {', '.join(running)}" if running else None

    def remains(self, observed: Observations) -> str | None:
        now = observed.now.nodes
        slow = [node for node in self.nodes if now[node].get(Slowdown).stopped_share or now[node].paused]
        return f"still slowed down: {', '.join(slow)}" if slow else None


class Throttled(Injection, frozen=True):
    """An injection that gives the node's machine a CPU quota of `quota_ms` in every 100 ms."""

    quota_ms: float

    def describe(self) -> str:
        return f"{', '.join(self.nodes)} with {self.quota_ms:g} ms of a processor in 100"

    async def apply(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, lambda node: cluster.environment.throttle(node, self.quota_ms))

    async def undo(self, cluster: Cluster) -> None:
        await cluster.on_all(self.nodes, lambda node: cluster.environment.throttle(node, 0))

    def evidence(self, observed: Observations) -> Evidence | None:
        throttled = nonzero_counts(
            (node, observed.increase(node, lambda observation: observation.get(CpuQuota).throttled_ms))
            for node in self.nodes
        )
        return {"throttled_ms": throttled} if len(throttled) == len(self.nodes) else None

    def lost(self, observed: Observations) -> str | None:
        unlimited = [node for node in self.nodes if not observed.now.nodes[node].get(CpuQuota).quota_ms]
        return f"no longer limited: {', '.join(unlimited)}" if unlimited else None

    def remains(self, observed: Observations) -> str | None:
        limited = [node for node in self.nodes if observed.now.nodes[node].get(CpuQuota).quota_ms]
        return f"still limited: {', '.join(limited)}" if limited else None


_EFFECTS = {
    "duty": "slows the node down, by stopping and resuming it ten times a second",
    "quota": "limits the CPU time of the node's container",
}


class SlowFault(NodeFault, frozen=True, kw_only=True):
    name = "slow"
    about = About(
        does="stops the node's process most of the time, ten times a second, or limits its CPU time",
        requires="nothing; for a quota, a container",
        proof="how often the process is found stopped; how long its control group was throttled",
        kinds=_EFFECTS,
    )
    capability = Capability.SLOW
    capability_by_kind = {"quota": Capability.CPU_QUOTA}
    choices = {"kind": {"duty": 1, "quota": 1}, "target": TARGET_WEIGHTS}
    # Under typical load a node needs 8 ms of CPU in every 100 ms, and its agent needs some to respond.
    parameters = {"share": share("80%", maximum=0.95), "quota": time_ms("5ms", minimum=1)}
    kind_by_parameter = {"share": "duty", "quota": "quota"}
    holds_nodes = True

    kind: str
    share: float = parameters["share"].default
    quota: float = parameters["quota"].default

    @classmethod
    def decode_injection(cls, resolved: Mapping[str, object]) -> Injection:
        return msgspec.convert(resolved, Throttled if "quota_ms" in resolved else DutyCycle)

    def resolve(self, view: ClusterView, random: Random) -> Injection:
        nodes = choose_nodes(self.target, view, random)
        return Throttled(nodes, self.quota) if self.kind == "quota" else DutyCycle(nodes, self.share)


class MemoryPressure(Injection, frozen=True):
    megabytes: float

    def describe(self) -> str:
        return f"{round(self.megabytes)} MB beside {', '.join(self.nodes)}"

    async def apply(self, cluster: Cluster) -> None:
        async def consume(node: Node) -> None:
            await cluster.ledger.excuse(node, (EXITS,), "its machine was short of memory", until=_RELEASED)
            await cluster.environment.consume_memory(node, round(self.megabytes))

        await cluster.on_all(self.nodes, consume)

    async def undo(self, cluster: Cluster) -> None:
        """Release the memory, and start the nodes that have exited for lack of it."""

        async def release(node: Node) -> None:
            await cluster.environment.consume_memory(node, 0)
            has_exited = await cluster.ledger.withdraw(node, _RELEASED)
            if has_exited and not cluster.ledger.is_down(node) and not cluster.members.is_vacant(node):
                await cluster.start(node)

        await cluster.on_all(self.nodes, release)

    def evidence(self, observed: Observations) -> Evidence | None:
        allocated = {node: observed.now.nodes[node].get(MemoryUse).megabytes for node in self.nodes}
        return (
            {"megabytes": allocated}
            if min(allocated.values()) >= round(self.megabytes) * _MIN_ALLOCATED_FRACTION
            else None
        )

    def lost(self, observed: Observations) -> str | None:
        allocated = {node: observed.now.nodes[node].get(MemoryUse).megabytes for node in self.nodes}
        freed = [
            node for node, megabytes in allocated.items() if megabytes < round(self.megabytes) * _MIN_ALLOCATED_FRACTION
        ]
        return f"memory is not taken any more beside {', '.join(freed)}" if freed else None

    def remains(self, observed: Observations) -> str | None:
        under_pressure = [node for node in self.nodes if observed.now.nodes[node].get(MemoryUse).megabytes]
        return f"memory is still taken beside {', '.join(under_pressure)}" if under_pressure else None


class MemoryFault(NodeFault, frozen=True, kw_only=True):
    name = "memory"
    about = About(
        does="allocates memory on the node's machine and keeps it resident",
        requires="spare memory",
        proof="the resident memory of the allocating process",
        may_break="other programs on the machine, if it cannot spare the memory",
    )
    capability = Capability.MEMORY
    choices = {"target": TARGET_WEIGHTS}
    parameters = {"size": size_megabytes("128M", maximum=16 * 1024)}
    injection = MemoryPressure

    size: float = parameters["size"].default

    def resolve(self, view: ClusterView, random: Random) -> MemoryPressure:
        return MemoryPressure(choose_nodes(self.target, view, random), self.size)
