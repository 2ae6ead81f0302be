"""Client partitions: nodes can reach each other, but clients cannot reach them."""

from __future__ import annotations

from random import Random

from splitbrain.harness.environments.base import Capability, FaultActions, PacketFilter
from splitbrain.harness.nemesis.cluster_view import ClusterView
from splitbrain.harness.nemesis.evidence import describe_missing_filters, describe_remaining_filters
from splitbrain.harness.nemesis.fault import NodeFault
from splitbrain.harness.nemesis.history_operations import Evidence
from splitbrain.harness.nemesis.resolved_fault_base import Injection, Observations
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, choose_nodes


class ClientPartition(Injection, frozen=True):
    def describe(self) -> str:
        return f"clients from {', '.join(self.nodes)}"

    async def apply(self, environment: FaultActions) -> None:
        await environment.cut_clients(self.nodes)

    async def undo(self, environment: FaultActions) -> None:
        await environment.cut_clients(())

    def evidence(self, observed: Observations) -> Evidence | None:
        """One dropped client packet on any node is enough, since some of the nodes may have no clients."""
        dropped = observed.caught(self.nodes, PacketFilter.CUT_CLIENTS)
        return {"packets_dropped": dropped} if dropped and self.lost(observed) is None else None

    def lost(self, observed: Observations) -> str | None:
        return describe_missing_filters(self.nodes, observed.now, PacketFilter.CUT_CLIENTS)

    def remains(self, observed: Observations) -> str | None:
        return describe_remaining_filters(observed.now, PacketFilter.CUT_CLIENTS)


class ClientsFault(NodeFault, frozen=True, kw_only=True):
    name = "clients"
    about = "drops all packets to the node except those from its peers"
    requires = "iptables and NET_ADMIN, or a private namespace"
    proof = "dropped client packets"
    capability = Capability.CLIENTS
    choices = {"target": TARGET_WEIGHTS}
    injection = ClientPartition
    silences_nodes = True

    def resolve(self, view: ClusterView, random: Random) -> ClientPartition:
        return ClientPartition(choose_nodes(self.target, view, random))
