"""Custom faults, which an adapter defines (`systems.faults`).

The nemesis knows only their names. So a stored run can be read without the adapter, whose code is never run unasked.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from random import Random

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nemesis.fault import About, NodeFault
from splitbrain.harness.nemesis.history import Begun, Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, NoTargetError, choose_nodes
from splitbrain.harness.nodes.warnings import TEARDOWN
from splitbrain.harness.systems.faults import SkipFault

_RETURNED = "returned"
"""The key in the evidence for what `start` has returned at each node."""

_ABANDONED_STOP_S = 10.0
"""How long `stop` is retried after Ctrl-C or an error, when the user is waiting for the run to end."""


class CustomInjection(Injection, frozen=True):
    name: str

    def describe(self) -> str:
        return ", ".join(self.nodes)

    async def apply(self, cluster: Cluster) -> Mapping[Node, object]:
        results = await cluster.on_all(self.nodes, partial(cluster.custom_faults.start, self.name))
        if all(isinstance(result, SkipFault) for result in results.values()):
            raise NoTargetError("; ".join(f"{node}: {result}" for node, result in results.items()))
        return results

    async def undo(self, cluster: Cluster) -> None:
        for node in self.nodes:
            cluster.custom_faults.stop(self.name, node)

    def find_unfinished_undo(self, cluster: Cluster) -> str | None:
        return cluster.custom_faults.find_unfinished_stop(self.name)

    def evidence(self, observed: Observations) -> Evidence | None:
        results = observed.hit or {}
        skipped = {node: str(result) for node, result in results.items() if isinstance(result, SkipFault)}
        returned = {node: result for node, result in results.items() if node not in skipped}
        return {_RETURNED: returned, **({"skipped": skipped} if skipped else {})} if returned else None

    def remains(self, observed: Observations) -> str | None:
        return None


class CustomFault(NodeFault, frozen=True, kw_only=True):
    """A fault that an adapter defines.

    Killing a node during a compaction, say, is what custom faults are for. So they hold only `held_nodes`.
    """

    about = About(does="calls `start` and `stop` of a fault that the adapter defines", proof="what `start` returned")
    capability = Capability.CUSTOM
    choices = {"target": TARGET_WEIGHTS}
    injection = CustomInjection
    is_in_all = False
    is_action = is_request = True
    needs_ready_nodes = is_undone_in_background = True

    @classmethod
    def decode_injection(cls, resolved: Mapping[str, object]) -> Injection:
        return super().decode_injection({**resolved, "name": cls.name})

    def resolve(self, view: ClusterView, random: Random) -> CustomInjection:
        """Choose among the nodes that report their status. At others, `start` would most likely fail."""
        return CustomInjection(choose_nodes(self.target, view.only_responding, random), self.name)


def list_successful_nodes(call: Begun) -> list[Node]:
    """Return the nodes at which this call of a custom fault has worked."""
    returned = (call.evidence or {}).get(_RETURNED)
    return list(returned) if isinstance(returned, Mapping) else []


@cache
def custom_fault_type(fault_name: str) -> type[CustomFault]:
    """Return the type of the custom fault with this name."""

    class NamedFault(CustomFault, frozen=True, kw_only=True):
        name = fault_name

    return NamedFault


async def stop_abandoned_faults(cluster: Cluster) -> None:
    """Stop the custom faults of a run that ends early, and report those that cannot be stopped.

    Removing the nodes undoes built-in faults, but on real nodes a custom fault may outlive the run. Its `stop` may
    need the node, or a majority, so the faults that would prevent that are undone first.
    """
    environment = cluster.environment
    if environment.is_simulated or not cluster.custom_faults.is_any_active:
        return
    cluster.custom_faults.supervisor = None  # no other fault holds a node any more
    repairs: list[Callable[[], Awaitable[object]]] = [
        environment.heal,
        partial(environment.cut_clients, ()),
        partial(environment.shape, {}),
        partial(environment.on_all, environment.nodes, cluster.resume),
        partial(environment.on_all, environment.nodes, cluster.start),
    ]
    for repair in repairs:
        with suppress(EnvironmentFailure):  # `stop` may work all the same
            await repair()
    for name, error in (await cluster.custom_faults.finish(_ABANDONED_STOP_S)).items():
        environment.warnings.add(
            TEARDOWN, f"teardown: the custom fault {name} may still be active: {error}", "undo it yourself"
        )
