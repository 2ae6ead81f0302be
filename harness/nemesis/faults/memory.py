"""Memory pressure: another process on the node's machine allocates memory and keeps it resident."""

from __future__ import annotations

from random import Random

from splitbrain.harness.agent.measurement_types import MemoryUse
from splitbrain.harness.environments.base import Capability, FaultActions
from splitbrain.harness.nemesis.cluster_view import ClusterView
from splitbrain.harness.nemesis.fault import NodeFault
from splitbrain.harness.nemesis.history_operations import Evidence
from splitbrain.harness.nemesis.parameter_units import size_megabytes
from splitbrain.harness.nemesis.resolved_fault_base import Injection, Observations
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, choose_nodes

_MIN_ALLOCATED_FRACTION = 0.9
"""The fraction of the requested memory that must be allocated for the fault to count as proved."""


class MemoryPressure(Injection, frozen=True):
    megabytes: float

    def describe(self) -> str:
        return f"{round(self.megabytes)} MB beside {', '.join(self.nodes)}"

    async def apply(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, lambda node: environment.consume_memory(node, round(self.megabytes)))

    async def undo(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, lambda node: environment.consume_memory(node, 0))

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
    about = "allocates memory on the node's machine and keeps it resident"
    requires = "spare memory"
    proof = "the resident memory of the allocating process"
    capability = Capability.MEMORY
    may_break = "other programs on the machine, if it cannot spare the memory"
    choices = {"target": TARGET_WEIGHTS}
    parameters = {"size": size_megabytes("128M", maximum=16 * 1024)}
    injection = MemoryPressure

    size: float = parameters["size"].default

    def resolve(self, view: ClusterView, random: Random) -> MemoryPressure:
        return MemoryPressure(choose_nodes(self.target, view, random), self.size)
