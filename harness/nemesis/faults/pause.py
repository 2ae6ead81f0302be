"""Pauses: processes stop with their memory and sockets intact, and later continue as if nothing had happened."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from random import Random

from splitbrain.harness.agent.measurement_types import PortUse
from splitbrain.harness.environments.base import Capability, FaultActions
from splitbrain.harness.nemesis.cluster_view import ClusterView
from splitbrain.harness.nemesis.evidence import build_process_evidence
from splitbrain.harness.nemesis.fault import OutageFault
from splitbrain.harness.nemesis.faults.process_role_targeting import ROLE_PARAMETER, ProcessInjection, choose_role_nodes
from splitbrain.harness.nemesis.history_operations import Evidence
from splitbrain.harness.nemesis.resolved_fault_base import Observations
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS


class Paused(ProcessInjection, frozen=True):
    async def apply(self, environment: FaultActions) -> None:
        pause = environment.pause if self.role is None else partial(environment.pause_role, role=self.role)
        await environment.on_all(self.nodes, pause)

    async def undo(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, environment.resume)

    def evidence(self, observed: Observations) -> Evidence | None:
        observed = self.narrow(observed)
        now = observed.now.nodes
        stopped = {node: now[node].pid for node in self.nodes if now[node].paused}
        unstopped = {
            node: [listener for listener in now[node].get(PortUse).listeners if not listener.is_stopped]
            for node in self.nodes
        }
        return build_process_evidence(stopped, "stopped", self.nodes, unstopped)

    def lost(self, observed: Observations) -> str | None:
        running = [node for node in self.nodes if not self.narrow(observed).now.nodes[node].paused]
        return f"no longer paused: {', '.join(running)}" if running else None

    def remains(self, observed: Observations) -> str | None:
        paused = [node for node in self.nodes if self.narrow(observed).now.nodes[node].paused]
        return f"still paused: {', '.join(paused)}" if paused else None


class PauseFault(OutageFault, frozen=True, kw_only=True):
    name = "pause"
    about = "pauses all processes of the node (SIGSTOP) and resumes them later"
    proof = "the kernel reports the node's process, and every process that listens on its port, as stopped"
    capability = Capability.PAUSE
    choices = {"target": TARGET_WEIGHTS}
    text_parameters = ROLE_PARAMETER
    injection = Paused

    role: str | None = None

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        return "role" not in request and super().is_tolerable(request)  # a role may have a single instance

    def resolve(self, view: ClusterView, random: Random) -> Paused:
        return Paused(choose_role_nodes(self.target, self.role, view, random), self.role)
