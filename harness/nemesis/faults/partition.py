"""Partitions: nodes drop the packets of certain peers, as a grudge says, or the packets of the clients.

On real nodes, a partition consists of iptables DROP rules. The agents send *probes*, which are small datagrams, to each
other. A partition between nodes has evidence only if all of the following hold:

1. No probe gets through on any link that the partition cuts.
2. The packet filter of each affected node has dropped something, even if only a probe.
3. At least one affected node has dropped a packet of the system under test.

Not every affected node has to drop a packet of the system, because the system leaves many links idle. For example, Raft
followers do not talk to each other. Cutting only idle links would test nothing, so the nemesis tries to cut links that
are in use.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Set
from functools import partial
from itertools import permutations
from random import Random

from msgspec import UNSET, Struct, UnsetType, convert
from msgspec.structs import replace

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability, Grudge, Node, PacketFilter, Pair
from splitbrain.harness.nemesis.fault import EVERY_NODE, HELPER, HELPER_PARAMETER, About, Fault, NodeFault
from splitbrain.harness.nemesis.faults.helpers import HelperPartition
from splitbrain.harness.nemesis.grudges import (
    SHAPES,
    choose_largest_side,
    complete_grudge,
    describe,
    one_way,
    split_one,
)
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import (
    Injection,
    Observations,
    describe_missing_filters,
    describe_remaining_filters,
    nonzero_counts,
)
from splitbrain.harness.nemesis.targets import (
    DEAF_LEADER,
    LEADER,
    SOURCE,
    TARGET_WEIGHTS,
    ClusterDownError,
    ClusterView,
    NoTargetError,
    choose_helper_users,
    choose_nodes,
)


class HelperSide(Struct, frozen=True):
    """The helper services in a partition, and the nodes on their side, whose cut links they share."""

    names: tuple[str, ...]
    nodes: tuple[Node, ...]


class Partition(Injection, frozen=True):
    """An injected partition. `drops` is the grudge: for each of its nodes the peers whose packets it drops."""

    drops: Mapping[Node, tuple[Node, ...]]
    helpers: HelperSide | UnsetType = UNSET

    @staticmethod
    def from_grudge(grudge: Grudge) -> Partition:
        """Return the partition of that grudge, in an order that does not depend on hashes."""
        return Partition(tuple(sorted(grudge)), {node: tuple(sorted(grudge[node])) for node in sorted(grudge)})

    @property
    def grudge(self) -> Grudge:
        """The partition as a grudge: for each node, the peers whose packets it drops."""
        return {node: frozenset(sources) for node, sources in self.drops.items()}

    @property
    def main_targets(self) -> tuple[Node, ...]:
        """The nodes that lose the most links, such as the smaller side of a split."""
        lost = Counter(node for link in self.cut_links for node in link)
        return tuple(node for node in sorted(lost) if lost[node] == max(lost.values()))

    @property
    def cut_links(self) -> frozenset[Pair]:
        return frozenset((source, node) for node, sources in self.drops.items() for source in sources)

    def find_cut_off(self) -> tuple[set[Node], set[Node]]:
        """Return the nodes that do not hear the helpers, and those that the helpers do not hear."""
        side = self.helpers.nodes if self.helpers else ()
        deaf = {node for source, node in self.cut_links if source in side and node not in side}
        return deaf, {source for source, node in self.cut_links if node in side and source not in side}

    @property
    def _cut_off_from_helpers(self) -> list[Node]:
        return sorted(set.union(*self.find_cut_off()))

    def describe(self) -> str:
        if not self.helpers or not self._cut_off_from_helpers:
            return describe(self.grudge)
        return f"{describe(self.grudge)}; {', '.join(self.helpers.names)} beside {', '.join(self.helpers.nodes)}"

    async def apply(self, cluster: Cluster) -> None:
        if self.helpers:
            await cluster.helpers.cut(self.helpers.names, *self.find_cut_off())
        await cluster.environment.cut(self.grudge)

    async def undo(self, cluster: Cluster) -> None:
        await cluster.environment.heal()
        await cluster.helpers.heal()

    def evidence(self, observed: Observations) -> Evidence | None:
        """Require probes to show that every link is cut, and at least one packet of the system to be dropped on any
        node.

        A dropped packet is not required on each node, since many links are idle: Raft followers do not talk to each
        other. Helpers cannot be probed, so for them the filters must be in place.
        """
        links = self.cut_links
        dropped = observed.caught(self.nodes, PacketFilter.CUT)
        probes = nonzero_counts(
            (node, observed.increase(node, lambda observation: observation.probes)) for node in self.nodes
        )
        of_helpers = observed.caught(self._cut_off_from_helpers, PacketFilter.CUT_HELPERS)
        if observed.now.heard & links or not (dropped or of_helpers) or {*dropped, *probes} != set(self.nodes):
            return None
        if self._describe_missing_helper_filters(observed):
            return None
        heard = {"heard_before": len(observed.before.heard & links), "heard": 0, "dropped": probes}
        evidence: dict[str, object] = {"packets_dropped": dropped, "probes": heard}
        if self.helpers:
            evidence["helpers"] = {name: list(self.helpers.nodes) for name in self.helpers.names}
            evidence["helper_packets_dropped"] = of_helpers
        return evidence

    def _describe_missing_helper_filters(self, observed: Observations) -> str | None:
        return describe_missing_filters(self._cut_off_from_helpers, observed.now, PacketFilter.CUT_HELPERS)

    def lost(self, observed: Observations) -> str | None:
        leaks = ", ".join(f"{node} hears {source}" for source, node in sorted(observed.now.heard & self.cut_links))
        missing = describe_missing_filters(self.nodes, observed.now, PacketFilter.CUT)
        return missing or self._describe_missing_helper_filters(observed) or leaks or None

    def remains(self, observed: Observations) -> str | None:
        remaining = partial(describe_remaining_filters, observed.now)
        return remaining(PacketFilter.CUT) or remaining(PacketFilter.CUT_HELPERS)


_LEADER_LINK_SHAPES = ("one-link", "bridge")
"""Shapes that cut links which only a leader uses all the time."""

_SHAPES_WITHOUT_SIDES = ("bridge", "majorities-ring")

_MAX_ATTEMPTS = 200
"""How many random choices to try before giving up on cutting a link that is in use."""

_MINORITY_SHAPES = ("one", "minority-third", "leader", "leader-in-minority", "one-way", "deaf-leader")

_HELPER_SHAPES = ("one", "minority-third", LEADER, SOURCE)
"""The shapes that are targets too, and so can select the nodes that lose a helper."""


class PartitionFault(Fault, frozen=True, kw_only=True):
    name = "partition"
    about = About(
        does="drops packets between nodes",
        requires="iptables and NET_ADMIN, or a private namespace",
        proof="packets of the system that were dropped; probes that no longer arrive",
    )
    capability = Capability.PARTITION
    # Mostly isolate the leader, since that is what causes stale reads and lost writes.
    choices = {"shape": {shape: 20 if shape == LEADER else 1 for shape in SHAPES}}
    follower_choices = {"shape": "leader-in-majority"}
    shapes_for_nodes = ("one-way", "one-link")
    text_parameters = HELPER_PARAMETER
    injection = Partition
    needs_peers = True
    follows_traffic = True
    # Short and frequent: a partition reveals most just after it begins, before the old leader notices.
    pace = (1 / 3, 1 / 6)

    shape: str = EVERY_NODE

    @property
    def wants_leader(self) -> bool:
        return self.shape in (LEADER, DEAF_LEADER, *_LEADER_LINK_SHAPES)

    @classmethod
    def is_tolerable(cls, request: Mapping[str, object]) -> bool:
        """Return whether at most a minority is cut off."""
        return request.get("shape") in _MINORITY_SHAPES and HELPER not in request

    @classmethod
    def find_conflict(cls, request: Mapping[str, object]) -> str | None:
        if HELPER in request and request.get("shape") not in (None, *_HELPER_SHAPES):
            return f"with {HELPER}=, leave out the shape to cut off all nodes, or choose {', '.join(_HELPER_SHAPES)}"
        return None

    @classmethod
    def decode_injection(cls, resolved: Mapping[str, object]) -> Injection:
        return convert(resolved, HelperPartition if HELPER in resolved else Partition)

    def resolve(self, view: ClusterView, random: Random) -> Partition | HelperPartition:
        """Choose a partition of this shape. Raises `NoTargetError` unless it separates two running nodes."""
        if self.helper is not None:
            return HelperPartition(choose_helper_users(self.shape, view, random), self.helper)
        grudge = self._choose_grudge(view, random)
        if not grudge:
            raise NoTargetError(f"{self.shape} cuts nothing between {len(view.nodes)} nodes")
        cut = Partition.from_grudge(grudge)
        # A scenario may cut off nodes that are down, and start them in a later step.
        if not view.named and not any({*link} <= {*view.running} for link in cut.cut_links):
            raise NoTargetError("no two nodes are running that it would separate")
        if not view.helpers:
            return cut
        has_sides = view.named or self.shape not in _SHAPES_WITHOUT_SIDES
        side = choose_largest_side(view.nodes, grudge, random) if has_sides else view.nodes
        return replace(cut, helpers=HelperSide(view.helpers, side))

    def _choose_grudge(self, view: ClusterView, random: Random) -> Grudge:
        """Return a grudge of this shape. If traffic was measured, choose one that is likely to drop a packet.

        That is one that cuts a link which was seen in use or, failing that, a link between two nodes that answer: a
        node may take minutes to boot, and is silent until then. `_LEADER_LINK_SHAPES` need a link in use, and raise
        `NoTargetError` otherwise. So do shapes that spare the helpers, through which the nodes may talk.
        """
        if view.named:
            return self._isolate_nodes(view.nodes, view.named)
        if self.shape == SOURCE:
            return complete_grudge(split_one(view.nodes, view.source))
        random_grudge = partial(SHAPES[self.shape], view.nodes, view.now.leaders, random)
        if view.active_links is None:
            return random_grudge()
        used = {link for link in view.active_links if {*link} <= {*view.running}}
        if (grudge := _find_grudge_that_cuts(used, random_grudge)) is not None:
            return grudge
        if self.shape in _LEADER_LINK_SHAPES or (view.helpers and self.shape in _SHAPES_WITHOUT_SIDES):
            raise NoTargetError(f"{self.shape} would separate no two nodes that were seen to talk")
        if len(view.now.statuses) < 2 <= len(view.running):
            raise ClusterDownError("no two nodes answer, or were seen to talk")
        return _find_grudge_that_cuts(set(permutations(view.now.statuses, 2)), random_grudge) or random_grudge()

    def _isolate_nodes(self, nodes: Sequence[Node], named: Sequence[Node]) -> Grudge:
        """Return the grudge that cuts the named nodes off from the others; for `one-link`, from each other."""
        inside = [node for node in nodes if node in named]
        outside = [node for node in nodes if node not in named]
        if self.shape == "one-link" or not outside:
            return complete_grudge([[node] for node in inside])
        return one_way((inside, outside)) if self.shape == "one-way" else complete_grudge((inside, outside))


def _find_grudge_that_cuts(links: Set[Pair], random_grudge: Callable[[], Grudge]) -> Grudge | None:
    """Return a random grudge that cuts one of these links, or None if none was found."""
    grudges = (random_grudge() for _ in range(_MAX_ATTEMPTS if links else 0))
    return next((grudge for grudge in grudges if Partition.from_grudge(grudge).cut_links & links), None)


class ClientPartition(Injection, frozen=True):
    def describe(self) -> str:
        return f"clients from {', '.join(self.nodes)}"

    async def apply(self, cluster: Cluster) -> None:
        await cluster.environment.cut_clients(self.nodes)

    async def undo(self, cluster: Cluster) -> None:
        await cluster.environment.cut_clients(())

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
    about = About(
        does="drops packets from clients to the node; on real nodes, only TCP packets to its service port",
        requires="iptables and NET_ADMIN, or a private namespace",
        proof="dropped client packets",
    )
    capability = Capability.CLIENTS
    choices = {"target": TARGET_WEIGHTS}
    injection = ClientPartition
    silences_nodes = follows_clients = True

    def resolve(self, view: ClusterView, random: Random) -> ClientPartition:
        """Choose nodes of which a client uses at least one. Raises `NoTargetError` if the target has no such node."""
        for _ in range(_MAX_ATTEMPTS):
            nodes = choose_nodes(self.target, view, random)
            if view.with_clients is None or view.with_clients.intersection(nodes):
                return ClientPartition(nodes)
        raise NoTargetError(f"no client uses a node that is up and matches the target {self.target}")
