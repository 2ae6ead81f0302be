"""Build the evidence that a fault took effect, and describe the packet filters that are missing or left over."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from splitbrain.harness.agent.measurement_types import Listener
from splitbrain.harness.environments.base import Node, PacketFilter
from splitbrain.harness.nemesis.history_operations import STILL_SERVED_BY, Evidence, with_unproved_nodes
from splitbrain.harness.systems.form_and_observe_cluster import ClusterObservation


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
