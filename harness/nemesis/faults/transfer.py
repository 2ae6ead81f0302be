"""Leadership transfer: the leader hands over to another node, as it would before maintenance."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.nemesis.fault import About, NodeFault
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations
from splitbrain.harness.nemesis.targets import ClusterView, NoTargetError, choose_nodes


class Transferred(Injection, frozen=True):
    def describe(self) -> str:
        return f"to {', '.join(self.nodes)}"

    async def apply(self, cluster: Cluster) -> Mapping[Node, bool]:
        """Ask the leader to hand over, and return whether it agreed. Raises `NoTargetError` if it did not."""
        refusals = await cluster.on_all(self.nodes, cluster.members.transfer)
        agreed = {node: refusal is None for node, refusal in refusals.items()}
        if not any(agreed.values()):
            raise NoTargetError(f"no leader agreed to hand over {self.describe()}: {refusals[self.nodes[0]]}")
        return agreed

    async def undo(self, cluster: Cluster) -> None:
        """Do nothing: the current leader may remain leader."""

    def evidence(self, observed: Observations) -> Evidence | None:
        agreed = {node: True for node, has_agreed in (observed.hit or {}).items() if has_agreed}
        leaders = {"before": observed.before.leaders, "now": observed.now.leaders}
        return {"agreed": agreed, "leaders": leaders} if agreed else None

    def remains(self, observed: Observations) -> str | None:
        return None


class TransferFault(NodeFault, frozen=True, kw_only=True):
    name = "transfer"
    about = About(
        does="transfers leadership to another node", requires="an adapter with transfer", proof="the leader's reply"
    )
    capability = Capability.TRANSFER
    choices = {"target": {"one": 4, "former-leader": 1, "behind": 1}}
    injection = Transferred
    is_action = is_request = True
    needs_peers = True
    seen_in_status = True
    pace = (0.1, 0.9)

    def resolve(self, view: ClusterView, random: Random) -> Transferred:
        return Transferred(choose_nodes(self.target, view.without(view.now.leaders), random))
