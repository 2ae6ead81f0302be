"""Client partitions: nodes still hear each other, but not their clients."""

from __future__ import annotations

from random import Random

from splitbrain.harness.environments.base import Capability, FaultActions, PacketFilter
from splitbrain.harness.nemesis.fault import Injection, NodeFault, Observations, filters_left, filters_lost
from splitbrain.harness.nemesis.record import Evidence
from splitbrain.harness.nemesis.targets import WEIGHTS, View, choose


class ClientsCutOff(Injection, frozen=True):
    def describe(self) -> str:
        return f"clients from {', '.join(self.nodes)}"

    async def apply(self, environment: FaultActions) -> None:
        await environment.cut_clients(self.nodes)

    async def undo(self, environment: FaultActions) -> None:
        await environment.cut_clients(())

    def evidence(self, observed: Observations) -> Evidence | None:
        """One packet of a client is enough, dropped anywhere: some of the nodes may have no clients."""
        dropped = observed.caught(self.nodes, PacketFilter.CUT_CLIENTS)
        return {"packets_dropped": dropped} if dropped and self.lost(observed) is None else None

    def lost(self, observed: Observations) -> str | None:
        return filters_lost(self.nodes, observed.now, PacketFilter.CUT_CLIENTS)

    def remains(self, observed: Observations) -> str | None:
        return filters_left(observed.now, PacketFilter.CUT_CLIENTS)


class ClientsFault(NodeFault, frozen=True, kw_only=True):
    name = "clients"
    about = "drops packets to the node from everybody but its peers"
    requires = "iptables and NET_ADMIN, or a private namespace"
    proof = "packets of clients that were dropped"
    capability = Capability.CLIENTS
    choices = {"target": WEIGHTS}
    injection = ClientsCutOff
    silences_nodes = True

    def resolve(self, view: View, random: Random) -> ClientsCutOff:
        return ClientsCutOff(choose(self.target, view, random))
