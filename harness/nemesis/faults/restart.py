"""Restarts: processes die by SIGKILL and are back at once, within the same election."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from splitbrain.harness.environments.base import Capability, FaultActions, Node
from splitbrain.harness.nemesis.fault import Injection, NodeFault, Observations, evidence_of_processes
from splitbrain.harness.nemesis.record import Evidence
from splitbrain.harness.nemesis.targets import WEIGHTS, View, choose


class Restarted(Injection, frozen=True):
    def describe(self) -> str:
        return ", ".join(self.nodes)

    async def apply(self, environment: FaultActions) -> Mapping[Node, bool]:
        async def restart(node: Node) -> bool:
            was_running = await environment.kill(node)
            await environment.start(node)
            return was_running

        return await environment.on_all(self.nodes, restart)

    async def undo(self, environment: FaultActions) -> None:
        """Do nothing: the nodes have been started, and another fault may have killed them since."""

    def evidence(self, observed: Observations) -> Evidence | None:
        pids = {node: (observed.before.nodes[node].pid, observed.now.nodes[node].pid) for node in self.nodes}
        new = {node: pid for node, (old, pid) in pids.items() if (observed.hit or {}).get(node) and old != pid}
        return evidence_of_processes(new, "started", self.nodes, observed.older_listeners(self.nodes))

    def remains(self, observed: Observations) -> str | None:
        return None


class RestartFault(NodeFault, frozen=True, kw_only=True):
    name = "restart"
    about = "kills the whole node (SIGKILL) and starts it again at once; all nodes once more before the last reads"
    proof = "there is a new process, and nobody listens on its port who was there before"
    capability = Capability.KILL
    choices = {"target": {**WEIGHTS, "all": 3}}
    injection = Restarted
    holds_nodes = is_momentary = True
    pace = (0.1, 1.4)
    closing = {"target": "all"}

    def resolve(self, view: View, random: Random) -> Restarted:
        return Restarted(choose(self.target, view, random))
