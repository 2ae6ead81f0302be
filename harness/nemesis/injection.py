"""An injection and its evidence: a fault resolved to nodes, which can be applied, observed and undone.

An injection holds everything needed to repeat the fault in another run. Only `apply` and `undo` change the cluster; all
other methods are pure. `nemesis.controller` decides the order of these steps.
"""

from __future__ import annotations

from abc import ABCMeta, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from splitbrain.harness.agent.measurements import Listener, PortUse
from splitbrain.harness.cluster.base import Cluster, ClusterObservation
from splitbrain.harness.environments.base import Node, NodeObservation, PacketFilter, Pair
from splitbrain.harness.environments.points import Point
from splitbrain.harness.nemesis.history import STILL_SERVED_BY, Evidence, with_unproved_nodes


class AbstractStruct(msgspec.StructMeta, ABCMeta):
    """The metaclass of structs with abstract methods."""


class Observations(msgspec.Struct, frozen=True):
    """Observations of the cluster: before a fault, just after it was applied (None until then), and now.

    `hit` is the result of `Injection.apply`.
    """

    before: ClusterObservation
    now: ClusterObservation
    applied: ClusterObservation | None = None
    hit: Mapping[Node, object] | None = None

    def increase(self, node: Node, counter: Callable[[NodeObservation], int]) -> int:
        """Return by how much a node's counter has increased since before the fault; 0 if it was reset meanwhile."""
        before = self.before.nodes.get(node)
        now = self.now.nodes.get(node)
        return max(0, counter(now) - (counter(before) if before else 0)) if now else 0

    def listeners(self, node: Node) -> Sequence[Listener]:
        """Return which processes listen on the node's port."""
        return _listeners(self.now, node)

    def older_listeners(self, nodes: Iterable[Node]) -> dict[Node, list[Listener]]:
        """Return, for each node, the processes that listen on its port and were started before the fault."""
        return {
            node: [listener for listener in _listeners(self.now, node) if self._is_older(node, listener)]
            for node in nodes
        }

    def _is_older(self, node: Node, listener: Listener) -> bool:
        """Return whether the listening process may have been started before the fault."""
        if not listener.pid:  # an unidentified process may be old, so it must not count as evidence
            return True
        if listener.age_ms is None:
            return any(listener.pid == earlier.pid for earlier in _listeners(self.before, node))
        return listener.age_ms > (self.now.time_ns - self.before.time_ns) / 1e6

    def caught(self, nodes: Iterable[Node], kind: PacketFilter) -> dict[Node, int]:
        """Return how many packets the filter of that kind has caught at each node, without nodes where it is 0."""
        return nonzero_counts(
            (node, self.increase(node, lambda observation: observation.caught.get(kind, 0))) for node in nodes
        )


def _listeners(observation: ClusterObservation, node: Node) -> Sequence[Listener]:
    """Return the processes that listen on the node's port; none if the node was not observed."""
    return observation.nodes[node].get(PortUse).listeners if node in observation.nodes else ()


class Injection(msgspec.Struct, frozen=True, metaclass=AbstractStruct):
    """A fault resolved to concrete nodes. Its JSON form is `resolved` in histories, schedules and the undo log."""

    nodes: tuple[Node, ...]

    @property
    def main_targets(self) -> tuple[Node, ...]:
        """The nodes that the fault singles out. For most faults, these are all of its `nodes`."""
        return self.nodes

    @property
    def own_nodes(self) -> tuple[Node, ...]:
        """The nodes that the fault controls while it is active. For most faults, these are all of its `nodes`."""
        return self.nodes

    @property
    def cut_links(self) -> frozenset[Pair]:
        """The links that the fault cuts. The controller probes them to verify the cut."""
        return frozenset()

    @property
    def waits_for_calls(self) -> bool:
        """Whether the fault shows only in later calls to the disk, which a node at a crash point cannot make."""
        return False

    @abstractmethod
    def describe(self) -> str:
        """Return a short description, such as `n3 from n1, n2`."""

    @abstractmethod
    async def apply(self, cluster: Cluster) -> Mapping[Node, object] | None:
        """Inject the fault. Return whether, or how, it took effect on each node, if the environment can tell.

        Raises `EnvironmentFailure`, or `NoTargetError` if there turned out to be nothing to do and so nothing to undo.
        """

    @abstractmethod
    async def undo(self, cluster: Cluster) -> None:
        """Undo the fault, even if it was applied only in part or not at all. Raises `EnvironmentFailure`."""

    def find_point(self, observed: Observations) -> Point | None:
        """Return the point that the fault has chosen by itself, without the option `at=`, if any. Pure."""
        return None

    def find_unfinished_undo(self, cluster: Cluster) -> str | None:
        """Describe what `undo` is still doing in the background, if anything. Raises `EnvironmentFailure`."""
        return None

    @abstractmethod
    def evidence(self, observed: Observations) -> Evidence | None:
        """Return the evidence that the fault is active, or None if there is none. Pure."""

    @abstractmethod
    def remains(self, observed: Observations) -> str | None:
        """Describe what is still in effect after `undo`, or return None if nothing is. Pure."""

    def lost(self, observed: Observations) -> str | None:
        """Describe any part of the fault that ended before `undo`, or return None if none is known to have. Pure."""
        return None

    def undo_evidence(self, observed: Observations) -> Evidence:
        """Return additional evidence from after it was undone. Pure."""
        return {}


def nonzero_counts(counts: Iterable[tuple[Node, int]]) -> dict[Node, int]:
    """Return the counts by node, without those that are 0."""
    return {node: count for node, count in counts if count}


def build_node_evidence(nodes: Iterable[Node], measures: Mapping[str, Mapping[Node, object]]) -> Evidence | None:
    """Return the measures as evidence, listing the nodes that lack any of them. Return None if all are empty."""
    unseen = [node for node in nodes if not all(measure.get(node) for measure in measures.values())]
    return with_unproved_nodes(measures, unseen) if any(measures.values()) else None


def build_process_evidence(
    measure: Mapping[Node, object], name: str, nodes: Sequence[Node], missed: Mapping[Node, Sequence[Listener]]
) -> Evidence | None:
    """Return the evidence for a fault on processes: `measure` under the key `name`, if it covers all nodes.

    `missed` lists the processes that the fault missed and that still serve a node's port. If there are any, the
    evidence names them and marks their nodes as unproved.
    """
    serving = {node: ", ".join(map(str, listeners)) for node, listeners in missed.items() if listeners}
    if serving:
        return with_unproved_nodes({name: measure, STILL_SERVED_BY: serving}, list(serving))
    return {name: measure} if len(measure) == len(nodes) else None


def describe_missing_filters(nodes: Sequence[Node], now: ClusterObservation, kind: PacketFilter) -> str | None:
    """Return a message naming the nodes whose packet filter of that kind has disappeared, or None."""
    unfiltered = [node for node in nodes if kind not in now.nodes[node].caught]
    return f"the packet filter of {', '.join(unfiltered)} is gone" if unfiltered else None


def describe_remaining_filters(now: ClusterObservation, kind: PacketFilter) -> str | None:
    """Return a message naming the nodes that still have a packet filter of that kind, or None."""
    nodes = [node for node, observation in now.nodes.items() if kind in observation.caught]
    return f"packet filters are still in place at {', '.join(nodes)}" if nodes else None
