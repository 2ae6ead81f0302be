"""Kills: processes die by SIGKILL, and are started again on the data they left."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from splitbrain.harness.environments.base import Capability, FaultActions, Node
from splitbrain.harness.nemesis.fault import Injection, Observations, OutageFault, evidence_of_processes
from splitbrain.harness.nemesis.record import Evidence
from splitbrain.harness.nemesis.targets import WEIGHTS, View, choose


class Killed(Injection, frozen=True):
    def describe(self) -> str:
        return ", ".join(self.nodes)

    async def apply(self, environment: FaultActions) -> Mapping[Node, bool]:
        return await environment.on_all(self.nodes, environment.kill)

    async def undo(self, environment: FaultActions) -> None:
        await environment.on_all(self.nodes, environment.start)

    def evidence(self, observed: Observations) -> Evidence | None:
        hit = observed.hit or {}  # a process that had died just before was not killed by us
        pids = {node: observed.before.nodes[node].pid for node in self.nodes if hit.get(node)}
        gone = {node: pid for node, pid in pids.items() if pid and observed.now.nodes[node].pid is None}
        return evidence_of_processes(gone, "killed", self.nodes, observed.older_listeners(self.nodes))

    def lost(self, observed: Observations) -> str | None:
        alive = [node for node in self.nodes if observed.now.nodes[node].pid is not None]
        return f"started again by somebody else: {', '.join(alive)}" if alive else None

    def undo_evidence(self, observed: Observations) -> Evidence:
        return {"started": {node: observed.now.nodes[node].pid for node in self.nodes}}

    def remains(self, observed: Observations) -> str | None:
        return None  # a node that exits when it is started has itself to blame: the recovery check says so


class KillFault(OutageFault, frozen=True, kw_only=True):
    name = "kill"
    about = "kills the whole node (SIGKILL) and starts it again on the data it left"
    proof = "the process is gone, and nobody listens on its port who was there before; afterwards there is a new one"
    capability = Capability.KILL
    # Less often the leader: a dead node shows nothing, and its death ends what other faults do to it.
    choices = {"target": {**WEIGHTS, "leader": 5, "one": 6}}
    injection = Killed
    # Rarely, since other faults have little to show while several nodes are dead.
    pace = (0.5, 1.5)

    def resolve(self, view: View, random: Random) -> Killed:
        return Killed(choose(self.target, view, random))
