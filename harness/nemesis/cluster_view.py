"""The state of the cluster from which a fault chooses its targets, and the errors if it has none. Pure."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from splitbrain.harness.environments.base import Node, Pair
from splitbrain.harness.systems.form_and_observe_cluster import ClusterObservation


class NoTargetError(Exception):
    """The fault has no possible target right now; the message says why."""


class NoTargetLeftError(NoTargetError):
    """The fault has no possible target, and waiting for one is pointless."""


class ClusterDownError(NoTargetError):
    """The fault would test nothing until the cluster has recovered, which is worth waiting for."""


class Trigger(msgspec.Struct, frozen=True):
    """A trace event or a log line that a node has just written.

    `kind` is that of the event, or the pattern that `line` matches. `follow_up` is the kind of follow-up fault waiting
    for the event.
    """

    node: Node
    kind: str
    age_ms: float
    follow_up: str | None = None
    line: str | None = None


class ClusterView(msgspec.Struct, frozen=True):
    """The state of the cluster from which a fault chooses its targets.

    `former_leader` is the previous leader. `held` are the nodes whose process another fault controls: a dead node
    cannot be paused. `cut` are the links that a partition cuts. `active_links` are the links that recently carried the
    system's traffic, or None if traffic was not measured. `named` are the nodes that the request names, if any.
    """

    nodes: tuple[Node, ...]
    now: ClusterObservation
    former_leader: Node | None = None
    held: frozenset[Node] = frozenset()
    cut: frozenset[Pair] = frozenset()
    active_links: frozenset[Pair] | None = None
    trigger: Trigger | None = None
    named: tuple[Node, ...] | None = None

    @property
    def up(self) -> tuple[Node, ...]:
        """The nodes that are running, not paused, and not held by another fault."""
        return tuple(node for node in self.running if node not in self.held)

    @property
    def running(self) -> tuple[Node, ...]:
        """The nodes that are running and not paused."""
        observed = self.now.nodes
        return tuple(
            node
            for node in self.nodes
            if node in observed and observed[node].pid is not None and not observed[node].paused
        )

    @property
    def only_responding(self) -> ClusterView:
        """The view without nodes that do not answer."""
        return self.without(node for node in self.nodes if node not in self.now.statuses)

    @property
    def only_with_leader(self) -> ClusterView:
        """The view without nodes that have no leader in their term, and so nothing to write.

        In a system that knows no leaders, all nodes that answer may write.
        """
        statuses = self.now.statuses
        if not any(status.leader or status.term for status in statuses.values()):
            return self.only_responding
        leading = {(node, status.term) for node, status in statuses.items() if status.leads}
        return self.without(
            node
            for node in self.nodes
            if (status := statuses.get(node)) is None or (status.leader, status.term) not in leading
        )

    @property
    def only_reachable(self) -> ClusterView:
        """The view without nodes that no peer can reach."""
        running = self.running
        return self.without(
            node for node in self.nodes if all(peer == node or (peer, node) in self.cut for peer in running)
        )

    @property
    def source(self) -> Node:
        """The node that triggered the fault. Raises `NoTargetError` if there is none."""
        if self.trigger is None:
            raise NoTargetError("no node has logged a line that triggers it")
        return self.trigger.node

    def without(self, nodes: Iterable[Node]) -> ClusterView:
        """Return a view in which these nodes cannot be targeted."""
        return replace(self, held=self.held | frozenset(nodes))
