"""What `kill`, `pause` and `restart` share to hit only one role of a node, as in `kill:role=router`."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from random import Random

from msgspec.structs import replace

from splitbrain.harness.environments.base import FaultActions, Node, NodeObservation
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.cluster_view import ClusterView, NoTargetError
from splitbrain.harness.nemesis.resolved_fault_base import Injection, Observations
from splitbrain.harness.nemesis.targets import choose_nodes
from splitbrain.harness.systems.form_and_observe_cluster import ClusterObservation

ROLE_PARAMETER: Mapping[str, str] = {"role": "router"}


class ProcessInjection(Injection, frozen=True, omit_defaults=True):
    """An injection into all processes of its nodes, or into those of one role."""

    role: str | None = None

    def describe(self) -> str:
        return ", ".join(self.nodes) if self.role is None else f"{self.role} on {', '.join(self.nodes)}"

    async def kill(self, environment: FaultActions, node: Node) -> bool:
        """Kill the targeted processes of the node, and return whether they were running."""
        return await (environment.kill(node) if self.role is None else environment.kill_role(node, self.role))

    def narrow(self, observed: Observations) -> Observations:
        """Return the observations of only the targeted processes. Other roles must neither prove nor spoil a fault."""
        if self.role is None:
            return observed
        return replace(observed, before=_narrow(observed.before, self.role), now=_narrow(observed.now, self.role))


def require_known_role(fault: str, request: Mapping[str, object], roles: Collection[str]) -> None:
    """Raise `UsageError` if the request names a role that no node has."""
    if (role := request.get("role")) is not None and role not in roles:
        hint = f"choose from {', '.join(roles)}" if roles else "the adapter has no `role_commands`"
        raise UsageError(f"--nemesis {fault}:role={short(str(role))}: no node has this role; {hint}")


def choose_role_nodes(target: str, role: str | None, view: ClusterView, random: Random) -> tuple[Node, ...]:
    """Return the nodes that a target selects. With a role, the cluster consists of the nodes that have it."""
    if role is None:
        return choose_nodes(target, view, random)
    nodes = tuple(node for node in view.nodes if node in view.now.nodes and role in view.now.nodes[node].roles)
    if not nodes:
        raise NoTargetError(f"no node has the role {short(role)}")
    return choose_nodes(target, replace(view, nodes=nodes, now=_narrow(view.now, role)), random)


def _narrow(observation: ClusterObservation, role: str) -> ClusterObservation:
    """Return the observation with each node replaced by its role."""
    nodes = {name: node.roles.get(role, NodeObservation()) for name, node in observation.nodes.items()}
    return replace(observation, nodes=nodes)
