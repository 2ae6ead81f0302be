"""Pauses: processes stop with their memory and sockets intact, and later continue as if nothing had happened."""

from __future__ import annotations

from random import Random

from splitbrain.harness.agent.measurement_types import PortUse
from splitbrain.harness.environments.base import Capability, FaultActions
from splitbrain.harness.nemesis.evidence import build_process_evidence
from splitbrain.harness.nemesis.fault import OutageFault
from splitbrain.harness.nemesis.injection_interface import Injection, Observations
from splitbrain.harness.nemesis.record import Evidence
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, choose_nodes


class Paused(Injection, frozen=True):
    def describe(self) -> str:
        return ", ".join(self.nodes)

    async def apply(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, environment.pause)

    async def undo(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, environment.resume)

    def evidence(self, observed: Observations) -> Evidence | None:
        now = observed.now.nodes
        stopped = {node: now[node].pid for node in self.nodes if now[node].paused}
        unstopped = {
            node: [listener for listener in now[node].get(PortUse).listeners if not listener.is_stopped]
            for node in self.nodes
        }
        return build_process_evidence(stopped, "stopped", self.nodes, unstopped)

    def lost(self, observed: Observations) -> str | None:
        running = [node for node in self.nodes if not observed.now.nodes[node].paused]
        return f"no longer paused: {', '.join(running)}" if running else None

    def remains(self, observed: Observations) -> str | None:
        paused = [node for node in self.nodes if observed.now.nodes[node].paused]
        return f"still paused: {', '.join(paused)}" if paused else None


class PauseFault(OutageFault, frozen=True, kw_only=True):
    name = "pause"
    about = "pauses all processes of the node (SIGSTOP) and resumes them later"
    proof = "the kernel reports the node's process, and every process that listens on its port, as stopped"
    capability = Capability.PAUSE
    choices = {"target": TARGET_WEIGHTS}
    injection = Paused

    def resolve(self, view: ClusterView, random: Random) -> Paused:
        return Paused(choose_nodes(self.target, view, random))
