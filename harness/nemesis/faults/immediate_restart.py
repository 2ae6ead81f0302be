"""Restarts: processes are killed with SIGKILL and restarted immediately, so they return within the same election."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from splitbrain.harness.environments.base import Capability, FaultActions, Node
from splitbrain.harness.nemesis.cluster_view import ClusterView
from splitbrain.harness.nemesis.evidence import build_process_evidence
from splitbrain.harness.nemesis.fault import NodeFault
from splitbrain.harness.nemesis.faults.process_role_targeting import ROLE_PARAMETER, ProcessInjection, choose_role_nodes
from splitbrain.harness.nemesis.history_operations import Evidence
from splitbrain.harness.nemesis.resolved_fault_base import Observations
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS


class Restarted(ProcessInjection, frozen=True):
    async def apply(self, environment: FaultActions) -> Mapping[Node, bool]:
        async def restart(node: Node) -> bool:
            was_running = await self.kill(environment, node)
            await environment.start(node)
            return was_running

        return await environment.on_all(self.nodes, restart)

    async def undo(self, environment: FaultActions) -> None:
        """Do nothing: the nodes have been started, and another fault may have killed them since."""

    def evidence(self, observed: Observations) -> Evidence | None:
        observed = self.narrow(observed)
        pids = {node: (observed.before.nodes[node].pid, observed.now.nodes[node].pid) for node in self.nodes}
        new = {node: pid for node, (old, pid) in pids.items() if (observed.hit or {}).get(node) and old != pid}
        return build_process_evidence(new, "started", self.nodes, observed.older_listeners(self.nodes))

    def remains(self, observed: Observations) -> str | None:
        return None


class RestartFault(NodeFault, frozen=True, kw_only=True):
    name = "restart"
    about = "kills the node (SIGKILL) and restarts it immediately; also restarts all nodes before the final reads"
    proof = "there is a new process, and no older process listens on the node's port"
    capability = Capability.KILL
    choices = {"target": {**TARGET_WEIGHTS, "all": 3}}
    text_parameters = ROLE_PARAMETER
    injection = Restarted
    holds_nodes = is_momentary = True
    pace = (0.1, 1.4)
    closing = {"target": "all"}

    role: str | None = None

    def resolve(self, view: ClusterView, random: Random) -> Restarted:
        return Restarted(choose_role_nodes(self.target, self.role, view, random), self.role)
