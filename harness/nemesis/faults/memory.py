"""Memory pressure: another process on the node's machine takes memory and keeps using it."""

from __future__ import annotations

from random import Random

from splitbrain.harness.agent.measurements import MemoryUse
from splitbrain.harness.environments.base import Capability, FaultActions
from splitbrain.harness.nemesis.fault import Injection, NodeFault, Observations
from splitbrain.harness.nemesis.parameters import size_megabytes
from splitbrain.harness.nemesis.record import Evidence
from splitbrain.harness.nemesis.targets import WEIGHTS, View, choose

_ENOUGH = 0.9
"""The share of the requested memory that must be taken before the fault counts."""


class MemoryTaken(Injection, frozen=True):
    megabytes: float

    def describe(self) -> str:
        return f"{round(self.megabytes)} MB beside {', '.join(self.nodes)}"

    async def apply(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, lambda node: environment.consume_memory(node, round(self.megabytes)))

    async def undo(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, lambda node: environment.consume_memory(node, 0))

    def evidence(self, observed: Observations) -> Evidence | None:
        taken = {node: observed.now.nodes[node].get(MemoryUse).megabytes for node in self.nodes}
        return {"megabytes": taken} if min(taken.values()) >= round(self.megabytes) * _ENOUGH else None

    def lost(self, observed: Observations) -> str | None:
        taken = {node: observed.now.nodes[node].get(MemoryUse).megabytes for node in self.nodes}
        freed = [node for node, megabytes in taken.items() if megabytes < round(self.megabytes) * _ENOUGH]
        return f"memory is not taken any more beside {', '.join(freed)}" if freed else None

    def remains(self, observed: Observations) -> str | None:
        short = [node for node in self.nodes if observed.now.nodes[node].get(MemoryUse).megabytes]
        return f"memory is still taken beside {', '.join(short)}" if short else None


class MemoryFault(NodeFault, frozen=True, kw_only=True):
    name = "memory"
    about = "takes memory of the node's machine and keeps using it"
    requires = "memory to spare"
    proof = "the resident memory of the process beside the node"
    capability = Capability.MEMORY
    may_break = "other programs on the machine, if it cannot spare the memory"
    choices = {"target": WEIGHTS}
    parameters = {"size": size_megabytes("128M", most=16 * 1024)}
    injection = MemoryTaken

    size: float = parameters["size"].usual

    def resolve(self, view: View, random: Random) -> MemoryTaken:
        return MemoryTaken(choose(self.target, view, random), self.size)
