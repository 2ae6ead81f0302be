"""Kills: processes are killed with SIGKILL, and later restarted with their existing data."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from random import Random

from splitbrain.harness.environments.base import Capability, FaultActions, Node
from splitbrain.harness.nemesis.cluster_view import ClusterView
from splitbrain.harness.nemesis.evidence import build_process_evidence
from splitbrain.harness.nemesis.fault import OutageFault
from splitbrain.harness.nemesis.faults.process_role_targeting import ROLE_PARAMETER, ProcessInjection, choose_role_nodes
from splitbrain.harness.nemesis.history_operations import Evidence
from splitbrain.harness.nemesis.resolved_fault_base import Observations
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS


class Killed(ProcessInjection, frozen=True):
    async def apply(self, environment: FaultActions) -> Mapping[Node, bool]:
        return await environment.on_all(self.nodes, partial(self.kill, environment))

    async def undo(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, environment.start)

    def evidence(self, observed: Observations) -> Evidence | None:
        observed = self.narrow(observed)
        hit = observed.hit or {}  # a process that had died just before was not killed by us
        pids = {node: observed.before.nodes[node].pid for node in self.nodes if hit.get(node)}
        gone = {node: pid for node, pid in pids.items() if pid and observed.now.nodes[node].pid is None}
        return build_process_evidence(gone, "killed", self.nodes, observed.older_listeners(self.nodes))

    def lost(self, observed: Observations) -> str | None:
        alive = [node for node in self.nodes if self.narrow(observed).now.nodes[node].pid is not None]
        return f"restarted from outside the harness: {', '.join(alive)}" if alive else None

    def undo_evidence(self, observed: Observations) -> Evidence:
        return {"started": {node: self.narrow(observed).now.nodes[node].pid for node in self.nodes}}

    def remains(self, observed: Observations) -> str | None:
        return None  # if a node exits after its restart, the system is at fault, and the recovery check reports it


class KillFault(OutageFault, frozen=True, kw_only=True):
    name = "kill"
    about = "kills all processes of the node (SIGKILL) and later restarts it with its existing data"
    proof = "the process is gone, no older process listens on its port, and a new process runs afterwards"
    capability = Capability.KILL
    # Target the leader less often: a dead node reveals no bugs, and killing it cuts short other faults on it.
    choices = {"target": {**TARGET_WEIGHTS, "leader": 5, "one": 6}}
    text_parameters = ROLE_PARAMETER
    injection = Killed
    # Infrequent, since other faults reveal little while several nodes are dead.
    pace = (0.5, 1.5)

    role: str | None = None

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        return "role" not in request and super().is_tolerable(request)  # a role may have a single instance

    def resolve(self, view: ClusterView, random: Random) -> Killed:
        return Killed(choose_role_nodes(self.target, self.role, view, random), self.role)
