"""The simulated network: whether and when packets arrive, with and without faults.

Each link has its own random streams, so that events on one link never affect another, and a fault that is not in force
changes nothing. Packets overtake each other, because Raft must not depend on their order.

Not responsible for what shaped traffic does to a packet: that is `agent.traffic_shaping`, as in real packet queues.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from random import Random
from typing import Any

import msgspec

from splitbrain.harness.agent.measurements import QueueCounts
from splitbrain.harness.agent.traffic_shaping import NOTICEABLE_NS, Scheduler, Traffic
from splitbrain.harness.environments.base import Grudge, Node, PacketFilter
from splitbrain.harness.environments.sim.loop import Loop

_LATENCY_NS = 150_000
_JITTER_NS = 350_000
_SLOW_NS = 40_000_000
_LOSS = 0.001
_DUPLICATE = 0.002
_SLOW = 0.006
_RESENT = 0.005
"""The share of clients' packets that are lost on the way while a `packets` fault is in force. TCP sends them again, so
they come late: the client may have repeated its request by then, and gone on to the next."""
_RESENT_NS = 1_500_000_000
_HEADER_BYTES = 60
"""IPv4, TCP with timestamps, and the length of the frame."""

Delivery = Callable[[Any], None]


class SimNetwork:
    """Links between all nodes, and between each node and the clients, which share one location.

    Faults act on arrival, as a node's own firewall and queues do, and so on packets that were already on their way.
    """

    def __init__(self, loop: Loop, seed: int) -> None:
        self._loop = loop
        self._links = _Streams(seed, "link")
        self._shapes = _Streams(seed, "shape")
        self._grudge: Grudge = {}
        self._probed: set[tuple[Node, Node]] = set()
        self._isolated: Node | None = None
        self._deaf: frozenset[Node] = frozenset()
        self._shaped: dict[tuple[Node, Node], ShapedLink] = {}
        self.loses_requests = False
        """Whether packets of clients, too, get lost and are sent again."""
        self._before: dict[tuple[PacketFilter, Node], int] = {}
        self.counts: defaultdict[Node, PacketCounts] = defaultdict(PacketCounts)
        """What faults have done to the packets that arrived at each node."""

    # -- faults

    def cut(self, grudge: Grudge) -> None:
        """Drop packets along the grudge, which replaces the previous one."""
        touched = {*self._grudge, *grudge}
        self._grudge = grudge
        self._probed.clear()
        self._count_anew(touched)

    def isolate(self, node: Node | None, nodes: Iterable[Node]) -> None:
        """Drop all packets between the node and the other `nodes`; None lifts it."""
        self._isolated = node
        self._count_anew(nodes)

    def cut_clients(self, nodes: Iterable[Node]) -> None:
        """Drop what clients send to these nodes, and no others; replies still reach the clients."""
        touched, self._deaf = self._deaf, frozenset(nodes)
        self._count_anew(touched | self._deaf)

    def is_deaf(self, node: Node) -> bool:
        """Return whether clients are cut off from the node."""
        return node in self._deaf

    def is_cut(self, source: Node, destination: Node) -> bool:
        """Return whether a partition or an isolation drops packets on that link."""
        return source in self._grudge.get(destination, ()) or self._isolated in (source, destination)

    def probe(self, source: Node, destination: Node) -> bool:
        """Return whether partitions let packets through. One probe counts on each link, however often we look."""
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
                self._shaped[source, node] = ShapedLink(traffic, self._shapes[source, node], self.counts[node])
        self._count_anew([node])

    def caught(self, node: Node) -> dict[PacketFilter, int]:
        """Return how many packets each filter in force at the node has caught since it was installed."""
        counts = self._in_force(node)
        return {kind: count - self._before[kind, node] for kind, count in counts.items()}

    def _in_force(self, node: Node) -> dict[PacketFilter, int]:
        """Return how many packets each filter in force at the node has ever caught there."""
        counts, kinds = self.counts[node], dict[PacketFilter, int]()
        if self._grudge.get(node):
            kinds[PacketFilter.CUT] = counts.dropped
        if self._isolated:
            kinds[PacketFilter.ISOLATE] = counts.isolated
        if node in self._deaf:
            kinds[PacketFilter.CUT_CLIENTS] = counts.refused
        if any(destination == node for _, destination in self._shaped):
            kinds[PacketFilter.SHAPE] = counts.shaped
        return kinds

    def _count_anew(self, nodes: Iterable[Node]) -> None:
        """Start the counts of filters that have just been installed at these nodes, and drop those of removed ones."""
        for node in nodes:
            for kind in PacketFilter:
                if kind not in (counts := self._in_force(node)):
                    self._before.pop((kind, node), None)
                else:
                    self._before.setdefault((kind, node), counts[kind])

    def queue_counts(self, node: Node) -> QueueCounts:
        """Return what shaped links have done to packets for the node, as a real packet queue would report it."""
        counts = self.counts[node]
        return QueueCounts(True, counts.delayed, counts.lost, counts.duplicated, counts.reordered, counts.replayed)

    # -- packets

    def sender(self, source: Node, destination: Node, deliver: Delivery) -> Delivery:
        """Return what sends a packet. `deliver` gets it: usually once, sometimes late, twice or never."""
        chance, after = self._links[source, destination].random, self._loop.after

        def arrive(packet: bytes) -> None:
            if self._grudge or self._shaped or self._isolated:
                self.arrive(source, destination, deliver, packet)
            else:
                deliver(packet)

        def send(packet: bytes) -> None:
            fate = chance()
            if fate < _LOSS:
                return
            after(_delay_ns(chance), arrive, packet)
            if fate < _LOSS + _DUPLICATE:
                after(_delay_ns(chance), arrive, packet)

        return send

    def ask(self, node: Node, deliver: Delivery, packet: object) -> None:
        """Call `deliver(packet)` when a client's packet arrives at the node, unless clients are cut off."""
        self._loop.after(self._client_delay_ns(node), self._arrive_from_client, (node, deliver, packet))

    def answer(self, node: Node, deliver: Delivery, packet: object) -> None:
        """Call `deliver(packet)` when the node's packet arrives at a client, which is certain."""
        self._loop.after(self._client_delay_ns(node), deliver, packet)

    def arrive(self, source: Node, destination: Node, deliver: Delivery, packet: bytes) -> None:
        """Do to an arriving packet what the faults in force do."""
        is_cut, is_isolated = source in self._grudge.get(destination, ()), self._isolated in (source, destination)
        if is_cut or is_isolated:
            self.counts[destination].dropped += is_cut
            self.counts[destination].isolated += is_isolated
        elif (link := self._shaped.get((source, destination))) is not None:
            for delay_ns in link.delays_ns(self._loop.now_ns, len(packet) + _HEADER_BYTES):
                self._loop.after(delay_ns, deliver, packet)
        else:
            deliver(packet)

    def _arrive_from_client(self, parcel: tuple[Node, Delivery, object]) -> None:
        node, deliver, packet = parcel
        if node in self._deaf:
            self.counts[node].refused += 1
        else:
            deliver(packet)

    def _client_delay_ns(self, node: Node) -> int:
        fate = self._links["harness", node].random()
        resent_ns = int(fate / _RESENT * _RESENT_NS) if fate < _RESENT and self.loses_requests else 0
        return _LATENCY_NS + int(fate * _JITTER_NS) + resent_ns


class _Streams(dict[tuple[str, str], Random]):
    """The random stream of each link for one purpose, created on first use."""

    def __init__(self, seed: int, purpose: str) -> None:
        super().__init__()
        self._prefix = f"{seed}/{purpose}"

    def __missing__(self, link: tuple[str, str]) -> Random:
        source, destination = link
        stream = self[link] = Random(f"{self._prefix}/{source}/{destination}")
        return stream


def _delay_ns(chance: Callable[[], float]) -> int:
    if chance() < _SLOW:
        return int(chance() * _SLOW_NS)
    return _LATENCY_NS + int(chance() * _JITTER_NS)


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
        fate, counts = self._scheduler.decide(now_ns, size_bytes), self._counts
        delays = tuple(release_ns - now_ns for release_ns in fate.releases_ns)
        counts.shaped += 1
        counts.lost += not delays
        counts.delayed += any(delay >= NOTICEABLE_NS for delay in delays)
        counts.duplicated += len(delays) > 1
        counts.reordered += fate.overtakes
        return delays
