"""Rolling upgrades: one node after another is restarted with a new version, so that mixed versions serve clients."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.nemesis.fault import About, NodeFault
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations, build_process_evidence
from splitbrain.harness.nemesis.targets import ClusterView, NoTargetError, NoTargetLeftError, choose_nodes


class Upgraded(Injection, frozen=True):
    def describe(self) -> str:
        return ", ".join(self.nodes)

    async def apply(self, cluster: Cluster) -> Mapping[Node, str | None]:
        versions = await cluster.on_all(self.nodes, cluster.upgrade)
        if not any(versions.values()):  # only a schedule can ask for that
            raise NoTargetError(f"already upgraded: {', '.join(self.nodes)}")
        return versions

    async def undo(self, cluster: Cluster) -> None:
        """Keep the new version, but start the nodes in case `apply` failed after stopping them."""
        await cluster.on_all(self.nodes, cluster.start)

    def evidence(self, observed: Observations) -> Evidence | None:
        """A new version that exits at once has no pid, but was started: the recovery check blames the system."""
        versions = {node: version for node, version in (observed.hit or {}).items() if version}
        pids = {node: (observed.before.nodes[node].pid, observed.now.nodes[node].pid) for node in versions}
        new = {node: pid for node, (old, pid) in pids.items() if old != pid}
        evidence = build_process_evidence(new, "started", self.nodes, observed.older_listeners(self.nodes))
        return evidence and {**evidence, "version": versions}

    def remains(self, observed: Observations) -> str | None:
        return None


class UpgradeFault(NodeFault, frozen=True, kw_only=True):
    name = "upgrade"
    about = About(
        does="stops one node that has the old version (SIGTERM), and starts the new version on the same data",
        requires="an adapter with upgrade_command or upgrade_image",
        proof="a process was started with the new command or image, and no older process listens on the node's port",
    )
    capability = Capability.UPGRADE
    choices = {"target": {"one": 1, "leader": 0}}
    injection = Upgraded
    is_in_all = False
    is_action = True
    holds_nodes = needs_ready_nodes = True
    # Frequent, since a run has to reach every node.
    pace = (0.1, 0.4)

    def resolve(self, view: ClusterView, random: Random) -> Upgraded:
        upgraded = [node for node in view.nodes if view.now.nodes[node].is_upgraded]
        if len(upgraded) == len(view.nodes):
            raise NoTargetLeftError("all nodes have been upgraded")
        if silent := [node for node in upgraded if node not in view.now.statuses]:
            raise NoTargetError(f"upgraded, but not ready: {', '.join(silent)}")
        nodes = choose_nodes(self.target, view.without(upgraded), random)
        return Upgraded(nodes if view.named else nodes[:1])
