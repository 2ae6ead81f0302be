"""Custom faults, which an adapter defines (`systems.faults`).

The nemesis knows only their names. So a stored run can be read without the adapter, whose code is never run unasked.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from random import Random
from typing import Final, Literal

from msgspec import to_builtins

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.cluster.repetition import Calls
from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nemesis.fault import About, NodeFault
from splitbrain.harness.nemesis.history import CALLS, RETURNED, Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations
from splitbrain.harness.nemesis.targets import TARGET_WEIGHTS, ClusterView, NoTargetError, choose_nodes
from splitbrain.harness.nodes.warnings import TEARDOWN
from splitbrain.harness.systems.faults import SkipFault

REPEAT: Final = "repeat"
"""The option with which `start` and `stop` are called at the nodes in turn, for as long as the fault is active."""
NO_WAIT: Final = "no-wait"
"""The option with which `start` is called at a node that runs, even if the node is not ready."""

_ABANDONED_STOP_S = 10.0
"""How long `stop` is retried after Ctrl-C or an error, when the user is waiting for the run to end."""


class CustomInjection(Injection, frozen=True, omit_defaults=True):
    """The calls of a custom fault. If they repeat or do not wait, a correct node may refuse any of them."""

    name: str
    repeats: bool = False
    waits: bool = True

    @property
    def _may_be_refused(self) -> bool:
        return self.repeats or not self.waits

    def describe(self) -> str:
        nodes = ", ".join(self.nodes)
        return f"{nodes}, again and again" if self.repeats else nodes

    async def apply(self, cluster: Cluster) -> Mapping[Node, object]:
        if self.repeats:
            return cluster.custom_faults.repeat(self.name, self.nodes)
        if self._may_be_refused:
            return await cluster.on_all(self.nodes, partial(cluster.custom_faults.try_start, self.name))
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
        if self._may_be_refused:
            return self._count_calls(results)
        skipped = {node: str(result) for node, result in results.items() if isinstance(result, SkipFault)}
        returned = {node: result for node, result in results.items() if node not in skipped}
        return {RETURNED: returned, **({"skipped": skipped} if skipped else {})} if returned else None

    def _count_calls(self, results: Mapping[Node, object]) -> Evidence | None:
        """Return the calls at each node as evidence. A refusal is evidence too; the check `nemesis` weighs it."""
        calls = {node: _as_calls(result) for node, result in results.items()}
        made = {node: to_builtins(counts) for node, counts in calls.items() if counts != Calls()}
        if not made:
            return None
        returned = {node: results[node] for node in made if calls[node].worked and not self.repeats}
        return {CALLS: made, RETURNED: returned} if returned else {CALLS: made}

    def undo_evidence(self, observed: Observations) -> Evidence:
        """Return the final counts, which include the call that was under way when the fault was to end."""
        return (self.evidence(observed) or {}) if self.repeats else {}

    def remains(self, observed: Observations) -> str | None:
        return None


def _as_calls(result: object) -> Calls:
    """Return the counts of repeated calls as they are, and count the result of a single call."""
    if isinstance(result, Calls):
        return result
    calls = Calls()
    calls.note(result)
    return calls


class CustomFault(NodeFault, frozen=True, kw_only=True):
    """A fault that an adapter defines.

    Killing a node during a compaction, say, is what custom faults are for. So they hold only `held_nodes`.
    """

    about = About(does="calls `start` and `stop` of a fault that the adapter defines", proof="what `start` returned")
    capability = Capability.CUSTOM
    choices = {"target": TARGET_WEIGHTS}
    flags = {"calls": REPEAT, "readiness": NO_WAIT}
    injection = CustomInjection
    is_in_all = False
    is_action = is_request = True
    needs_ready_nodes = is_undone_in_background = True

    calls: Literal["repeat"] | None = None
    readiness: Literal["no-wait"] | None = None

    @property
    def skips_readiness(self) -> bool:
        return self.readiness == NO_WAIT

    @classmethod
    def decode_injection(cls, resolved: Mapping[str, object]) -> Injection:
        return super().decode_injection({**resolved, "name": cls.name})

    def resolve(self, view: ClusterView, random: Random) -> CustomInjection:
        """Choose among the nodes that report their status, unless asked not to. At others, `start` may well fail."""
        if not self.skips_readiness:
            if starting := [node for node in view.named or () if node in view.up and node not in view.now.statuses]:
                raise NoTargetError(f"{', '.join(starting)} is not ready")
            view = view.only_responding
        nodes = choose_nodes(self.target, view, random)
        return CustomInjection(nodes, self.name, repeats=self.calls == REPEAT, waits=not self.skips_readiness)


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
