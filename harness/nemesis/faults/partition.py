"""Partitions: nodes drop the packets of certain peers, as a grudge says."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from random import Random

from splitbrain.harness.environments.base import Capability, FaultActions, Grudge, Node, PacketFilter, Pair
from splitbrain.harness.nemesis.fault import Fault, Injection, Observations, filters_left, filters_lost, positive
from splitbrain.harness.nemesis.grudges import SHAPES, describe
from splitbrain.harness.nemesis.record import Evidence
from splitbrain.harness.nemesis.targets import DEAF_LEADER, LEADER, NothingToHit, View


class Cut(Injection, frozen=True):
    """`drops` is the grudge: for each of its nodes the peers whose packets it drops."""

    drops: Mapping[Node, tuple[Node, ...]]

    @staticmethod
    def along(grudge: Grudge) -> Cut:
        """Return the partition of that grudge, in an order that does not depend on hashes."""
        return Cut(tuple(sorted(grudge)), {node: tuple(sorted(grudge[node])) for node in sorted(grudge)})

    @property
    def grudge(self) -> Grudge:
        return {node: frozenset(sources) for node, sources in self.drops.items()}

    @property
    def cut_links(self) -> frozenset[Pair]:
        return frozenset((source, node) for node, sources in self.drops.items() for source in sources)

    def describe(self) -> str:
        return describe(self.grudge)

    async def apply(self, environment: FaultActions) -> None:
        await environment.cut(self.grudge)

    async def undo(self, environment: FaultActions) -> None:
        await environment.heal()

    def evidence(self, observed: Observations) -> Evidence | None:
        """Probes show that every link is cut. But somebody must feel it: one packet of the system, anywhere.

        Not one at each node, since many links carry nothing: followers of Raft, say, do not talk to each other.
        """
        links, dropped = self.cut_links, observed.caught(self.nodes, PacketFilter.CUT)
        probes = positive((node, observed.increase(node, lambda seen: seen.probes)) for node in self.nodes)
        if observed.now.heard & links or not dropped or {*dropped, *probes} != set(self.nodes):
            return None
        heard = {"heard_before": len(observed.before.heard & links), "heard": 0, "dropped": probes}
        return {"packets_dropped": dropped, "probes": heard}

    def lost(self, observed: Observations) -> str | None:
        leaks = ", ".join(f"{node} hears {source}" for source, node in sorted(observed.now.heard & self.cut_links))
        return filters_lost(self.nodes, observed.now, PacketFilter.CUT) or leaks or None

    def remains(self, observed: Observations) -> str | None:
        return filters_left(observed.now, PacketFilter.CUT)


_AROUND_LEADER = ("one-link", "bridge")
"""Shapes that cut links which only a leader uses all the time."""

_DRAWS = 200
"""How often to draw a shape before giving up on cutting a link that is in use."""

_LEAVE_A_MAJORITY = ("one", "minority-third", "leader", "leader-in-minority", "one-way", "deaf-leader")


class PartitionFault(Fault, frozen=True, kw_only=True):
    name = "partition"
    about = "drops packets between nodes"
    requires = "iptables and NET_ADMIN, or a private namespace"
    proof = "packets of the system that were dropped; probes that no longer arrive"
    capability = Capability.PARTITION
    # Mostly the leader alone, since that is how stale reads and lost writes come about.
    choices = {"shape": {shape: 20 if shape == LEADER else 1 for shape in SHAPES}}
    at_followers = {"shape": "leader-in-majority"}
    injection = Cut
    needs_peers = True
    follows_traffic = True
    # Short and often: a partition shows most just after it begins, while the old leader does not know yet.
    pace = (1 / 3, 1 / 6)

    shape: str

    @property
    def wants_leader(self) -> bool:
        return self.shape in (LEADER, DEAF_LEADER, *_AROUND_LEADER)

    @classmethod
    def is_bearable(cls, answers: Mapping[str, object]) -> bool:
        """Return whether at most a minority is cut off."""
        return answers.get("shape") in _LEAVE_A_MAJORITY

    def resolve(self, view: View, random: Random) -> Cut:
        grudge = self._draw(view, random)
        if not grudge:
            raise NothingToHit(f"{self.shape} cuts nothing between {len(view.nodes)} nodes")
        cut = Cut.along(grudge)
        if not any({*link} <= {*view.running} for link in cut.cut_links):
            raise NothingToHit("no two nodes are running that it would separate")
        return cut

    def _draw(self, view: View, random: Random) -> Grudge:
        """Return a grudge of this shape, if possible one that cuts a link which was seen in use."""
        draw = partial(SHAPES[self.shape], view.nodes, view.now.leaders, random)
        if view.talking is None:
            return draw()
        used = {link for link in view.talking if {*link} <= {*view.running}}
        for _ in range(_DRAWS if used else 0):
            if Cut.along(grudge := draw()).cut_links & used:
                return grudge
        if self.shape in _AROUND_LEADER:
            raise NothingToHit(f"{self.shape} would separate no two nodes that were seen to talk")
        return draw()
