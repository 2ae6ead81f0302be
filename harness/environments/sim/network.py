"""The simulated network: whether and when packets arrive, with and without faults.

Each link has its own random streams, so that events on one link never affect another, and an inactive fault changes
nothing. Packets overtake each other, because Raft must not depend on their order.

`agent.network.shaping` decides what shaping does to a packet, as it does in real packet queues.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from random import Random
from typing import Any

import msgspec

from splitbrain.harness.agent.measurements import QueueCounts
from splitbrain.harness.agent.network.shaping import NOTICEABLE_NS, Scheduler, Traffic
from splitbrain.harness.environments.base import Grudge, Node, PacketFilter
from splitbrain.harness.environments.sim.loop import Loop

_LATENCY_NS = 150_000
_JITTER_NS = 350_000
_MAX_SLOW_NS = 40_000_000
_LOSS_PROBABILITY = 0.001
_DUPLICATE_PROBABILITY = 0.002
_SLOW_PROBABILITY = 0.006
_RETRANSMIT_PROBABILITY = 0.005
"""The fraction of client packets that are lost while a `packets` fault is active. TCP retransmits them, so they arrive
late: by then the client may have retried its request and moved on to the next.
"""
_MAX_RETRANSMIT_NS = 1_500_000_000
_HEADER_BYTES = 60
"""IPv4, TCP with timestamps, and the length of the frame."""

Delivery = Callable[[Any], None]


class SimNetwork:
    """Links between all nodes, and between each node and the clients, which share one location.

    Faults act on arrival, as a node's own firewall and queues do, and so on packets that were already on their way.
    """

    def __init__(self, loop: Loop, seed: int) -> None:
        self._loop = loop
        self._link_streams = _RandomStreams(seed, "link")
        self._shape_streams = _RandomStreams(seed, "shape")
        self._grudge: Grudge = {}
        self._probed: set[tuple[Node, Node]] = set()
        self._isolated: Node | None = None
        self._cut_from_clients: frozenset[Node] = frozenset()
        self._shaped: dict[tuple[Node, Node], ShapedLink] = {}
        self.loses_requests = False
        """Whether client packets are also lost and retransmitted."""
        self.on_drop: Callable[[bytes, str], None] = lambda packet, reason: None
        """Called with each packet between nodes that is dropped, and the reason."""
        self._baselines: dict[tuple[PacketFilter, Node], int] = {}
        self.counts: defaultdict[Node, PacketCounts] = defaultdict(PacketCounts)
        """What faults have done to the packets that arrived at each node."""

    # -- faults

    def cut(self, grudge: Grudge) -> None:
        """Drop packets along the grudge, which replaces the previous one."""
        touched = {*self._grudge, *grudge}
        self._grudge = grudge
        self._probed.clear()
        self._update_baselines(touched)

    def isolate(self, node: Node | None, nodes: Iterable[Node]) -> None:
        """Drop all packets between the node and the other `nodes`; None lifts it."""
        self._isolated = node
        self._update_baselines(nodes)

    def cut_clients(self, nodes: Iterable[Node]) -> None:
        """Drop what clients send to these nodes, and no others; replies still reach the clients."""
        touched = self._cut_from_clients
        self._cut_from_clients = frozenset(nodes)
        self._update_baselines(touched | self._cut_from_clients)

    def is_cut_from_clients(self, node: Node) -> bool:
        """Return whether clients are cut off from the node."""
        return node in self._cut_from_clients

    def is_cut(self, source: Node, destination: Node) -> bool:
        """Return whether a partition or an isolation drops packets on that link."""
        return source in self._grudge.get(destination, ()) or self._isolated in (source, destination)

    def probe(self, source: Node, destination: Node) -> bool:
        """Return whether the link is not partitioned. Repeated probes of a link count as one dropped probe."""
        is_cut = source in self._grudge.get(destination, ())
        self.counts[destination].probes += is_cut and (source, destination) not in self._probed
        self._probed.add((source, destination))
        return not is_cut

    def shape(self, node: Node, sources: Iterable[Node], traffic: Traffic) -> None:
        """Shape the packets that the node receives from each source. `Traffic()` lifts it.

        Each link has the whole rate for itself. Packets that are already delayed stay delayed.
        """
        for source in sources:
            if traffic == Traffic():
                self._shaped.pop((source, node), None)
            else:
                self._shaped[source, node] = ShapedLink(traffic, self._shape_streams[source, node], self.counts[node])
        self._update_baselines([node])

    def caught(self, node: Node) -> dict[PacketFilter, int]:
        """Return how many packets each active filter at the node has caught since it was installed."""
        counts = self._active_filter_totals(node)
        return {kind: count - self._baselines[kind, node] for kind, count in counts.items()}

    def _active_filter_totals(self, node: Node) -> dict[PacketFilter, int]:
        """Return how many packets each active kind of filter has caught at the node during the whole run."""
        counts = self.counts[node]
        kinds = dict[PacketFilter, int]()
        if self._grudge.get(node):
            kinds[PacketFilter.CUT] = counts.dropped
        if self._isolated:
            kinds[PacketFilter.ISOLATE] = counts.isolated
        if node in self._cut_from_clients:
            kinds[PacketFilter.CUT_CLIENTS] = counts.refused
        if any(destination == node for _, destination in self._shaped):
            kinds[PacketFilter.SHAPE] = counts.shaped
        return kinds

    def _update_baselines(self, nodes: Iterable[Node]) -> None:
        """Record the current totals for newly installed filters at these nodes, and forget those of removed filters."""
        for node in nodes:
            for kind in PacketFilter:
                if kind not in (counts := self._active_filter_totals(node)):
                    self._baselines.pop((kind, node), None)
                else:
                    self._baselines.setdefault((kind, node), counts[kind])

    def queue_counts(self, node: Node) -> QueueCounts:
        """Return what shaped links have done to packets for the node, as a real packet queue would report it."""
        counts = self.counts[node]
        return QueueCounts(True, counts.delayed, counts.lost, counts.duplicated, counts.reordered, counts.replayed)

    # -- packets

    def make_sender(self, source: Node, destination: Node, deliver: Delivery) -> Delivery:
        """Return a function that sends a packet to `deliver`: usually once, but sometimes late, twice or never."""
        uniform = self._link_streams[source, destination].random
        after = self._loop.after

        def arrive(packet: bytes) -> None:
            if self._grudge or self._shaped or self._isolated:
                self.arrive(source, destination, deliver, packet)
            else:
                deliver(packet)

        def send(packet: bytes) -> None:
            draw = uniform()
            if draw < _LOSS_PROBABILITY:
                self.on_drop(packet, "random loss")
                return
            after(_draw_delay_ns(uniform), arrive, packet)
            if draw < _LOSS_PROBABILITY + _DUPLICATE_PROBABILITY:
                after(_draw_delay_ns(uniform), arrive, packet)

        return send

    def send_to_node(self, node: Node, deliver: Delivery, packet: object) -> None:
        """Call `deliver(packet)` when a client's packet arrives at the node, unless clients are cut off."""
        self._loop.after(self._draw_client_delay_ns(node), self._arrive_from_client, (node, deliver, packet))

    def send_to_client(self, node: Node, deliver: Delivery, packet: object) -> None:
        """Call `deliver(packet)` when the node's packet arrives at a client. Such packets are never lost."""
        self._loop.after(self._draw_client_delay_ns(node), deliver, packet)

    def arrive(self, source: Node, destination: Node, deliver: Delivery, packet: bytes) -> bool:
        """Apply the active faults to an arriving packet, deliver it if it survives, and return whether it does."""
        is_cut = source in self._grudge.get(destination, ())
        is_isolated = self._isolated in (source, destination)
        if is_cut or is_isolated:
            self.counts[destination].dropped += is_cut
            self.counts[destination].isolated += is_isolated
            self.on_drop(packet, "partition")
            return False
        if (link := self._shaped.get((source, destination))) is not None:
            delays_ns = link.delays_ns(self._loop.now_ns, len(packet) + _HEADER_BYTES)
            if not delays_ns:
                self.on_drop(packet, "packet fault")
            for delay_ns in delays_ns:
                self._loop.after(delay_ns, deliver, packet)
            return bool(delays_ns)
        deliver(packet)
        return True

    def admit_from_client(self, node: Node) -> bool:
        """Return whether a client's packet reaches the node. If not, count it as refused."""
        if node in self._cut_from_clients:
            self.counts[node].refused += 1
            return False
        return True

    def _arrive_from_client(self, delivery: tuple[Node, Delivery, object]) -> None:
        node, deliver, packet = delivery
        if self.admit_from_client(node):
            deliver(packet)

    def _draw_client_delay_ns(self, node: Node) -> int:
        """Return a random delay for a packet between a client and the node, which may include a retransmission."""
        draw = self._link_streams["harness", node].random()
        resent_ns = (
            int(draw / _RETRANSMIT_PROBABILITY * _MAX_RETRANSMIT_NS)
            if draw < _RETRANSMIT_PROBABILITY and self.loses_requests
            else 0
        )
        return _LATENCY_NS + int(draw * _JITTER_NS) + resent_ns


class _RandomStreams(dict[tuple[str, str], Random]):
    """The random stream of each link for one purpose, created on first use."""

    def __init__(self, seed: int, purpose: str) -> None:
        super().__init__()
        self._prefix = f"{seed}/{purpose}"

    def __missing__(self, link: tuple[str, str]) -> Random:
        source, destination = link
        stream = self[link] = Random(f"{self._prefix}/{source}/{destination}")
        return stream


def _draw_delay_ns(uniform: Callable[[], float]) -> int:
    if uniform() < _SLOW_PROBABILITY:
        return int(uniform() * _MAX_SLOW_NS)
    return _LATENCY_NS + int(uniform() * _JITTER_NS)


class PacketCounts(msgspec.Struct):
    """What faults did to the packets that reached a node. A packet may be counted several times."""

    dropped: int = 0
    """By a partition."""
    probes: int = 0
    """Packets of the harness, dropped by a partition too."""
    refused: int = 0
    """By a cut of clients."""
    shaped: int = 0
    """Arrived over a shaped link."""
    lost: int = 0
    delayed: int = 0
    """Arrived noticeably later than without the fault, for whatever reason."""
    duplicated: int = 0
    reordered: int = 0
    """Overtook an earlier packet."""
    isolated: int = 0
    """Dropped because its sender or this node was isolated."""
    replayed: int = 0


class ShapedLink:
    """One direction between two nodes with shaped traffic."""

    __slots__ = ("_counts", "_scheduler")

    def __init__(self, traffic: Traffic, random: Random, counts: PacketCounts) -> None:
        self._scheduler = Scheduler(traffic, random)
        self._counts = counts

    def delays_ns(self, now_ns: int, size_bytes: int) -> tuple[int, ...]:
        """Return the delay of each copy of a packet that arrives now: none if it is lost, two if it is duplicated."""
        schedule = self._scheduler.decide(now_ns, size_bytes)
        counts = self._counts
        delays = tuple(release_ns - now_ns for release_ns in schedule.releases_ns)
        counts.shaped += 1
        counts.lost += not delays
        counts.delayed += any(delay >= NOTICEABLE_NS for delay in delays)
        counts.duplicated += len(delays) > 1
        counts.reordered += schedule.overtakes
        return delays
