"""TCP and UDP between simulated programs, on top of `SimNetwork`, which has the faults and counts their evidence.

A segment that a fault drops is sent again with Linux's exponential back-off, and the segments behind it wait for it.
There are no acknowledgements, windows or keep-alives.
"""

from __future__ import annotations

import errno
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from random import Random
from socket import SOCK_DGRAM, SOCK_STREAM
from typing import Any, Final, Literal, NamedTuple, Protocol

from splitbrain.harness.environments.base import Node, Pair
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.programs.virtual_kernel.protocol import ANY_HOST, is_loopback
from splitbrain.harness.environments.sim.recording import CLIENTS

Address = tuple[str, int]
_Kind = Literal["syn", "syn-ack", "refusal", "data", "fin", "reset"]

_LATENCY_NS = 150_000
_JITTER_NS = 350_000
_MAX_BURST_NS: Final = 2_000_000
_FIRST_TIMEOUT_NS = 200_000_000
_FIRST_SYN_TIMEOUT_NS = 1_000_000_000
_MAX_TIMEOUT_NS = 120_000_000_000


class SocketOwner(Protocol):
    """A running program. Its sockets have numbers, and `post` passes it what arrives for them."""

    @property
    def node(self) -> Node: ...
    def post(self, *event: object) -> None: ...


class _Binding(NamedTuple):
    host: str
    owner: SocketOwner
    socket: int


class _Segment(NamedTuple):
    sequence: int
    kind: _Kind
    data: bytes = b""


class _End:
    """One end of a TCP connection. It has no `owner` once its program has closed it."""

    def __init__(self, owner: SocketOwner | None, socket: int, link: Pair, local: Address, remote: Address) -> None:
        self.owner = owner
        self.socket = socket
        self.link = link
        self.local = local
        self.remote = remote
        self.peer: _End | None = None
        self.listener: int | None = None
        """At the server's end, the socket that accepts the connection."""
        self.sent_count = self.received_count = self.last_arrival_ns = 0
        self.early: dict[int, _Segment] = {}
        """The segments that have arrived before an earlier one."""
        self.lost: list[_Segment] = []
        self.timeout_count = 0
        """How many retransmission timeouts have passed since a segment last got through."""
        self.has_timer = self.has_sent_fin = self.is_reset = False

    def post(self, method: str, *arguments: object) -> None:
        if self.owner is not None:
            self.owner.post("socket", method, self.socket, *arguments)


class Transport:
    """The sockets of all programs. `nodes` maps each address to its node, or to `CLIENTS`."""

    def __init__(self, loop: Loop, network: SimNetwork, seed: int, nodes: Mapping[str, Node]) -> None:
        self.last_sent_ns: dict[Pair, int] = {}
        self._loop = loop
        self._network = network
        self._seed = seed
        self._nodes = nodes
        self._jitter: dict[Pair, Callable[[], float]] = {}
        self._bindings: dict[tuple[Node, int, int], _Binding] = {}
        self._ends: defaultdict[SocketOwner, dict[int, _End]] = defaultdict(dict)
        self._accepted_count = 0

    # -- what programs do

    def bind(self, owner: SocketOwner, kind: int, host: str, port: int, socket: int) -> None:
        self._bindings.setdefault((owner.node, kind, port), _Binding(host, owner, socket))

    def unbind(self, owner: SocketOwner, kind: int, port: int) -> None:
        if (binding := self._bindings.get((owner.node, kind, port))) is not None and binding.owner is owner:
            del self._bindings[owner.node, kind, port]

    def datagram(self, owner: SocketOwner, source: Address, destination: Address, data: bytes) -> None:
        def deliver(node: Node, packet: bytes) -> None:
            if (binding := self._find_binding(node, SOCK_DGRAM, destination)) is not None:
                binding.owner.post("socket", "receive_datagram", binding.socket, packet, source)
            elif not is_broadcast and not self._network.is_cut(node, owner.node):
                self._report_unreachable_port(owner, source, destination)

        is_broadcast = destination[0].endswith(".255")
        nodes = self._nodes.values() if is_broadcast else [self._route(owner.node, destination[0])]
        for node in filter(None, nodes):
            link = owner.node, node
            self._send_packet(link, partial(self._admit, link, partial(deliver, node)), data)

    def _report_unreachable_port(self, owner: SocketOwner, source: Address, destination: Address) -> None:
        if (binding := self._find_binding(owner.node, SOCK_DGRAM, source)) is not None and binding.owner is owner:
            owner.post("socket", "receive_port_unreachable", binding.socket, destination)

    def connect(self, owner: SocketOwner, socket: int, local: Address, remote: Address) -> None:
        if (node := self._route(owner.node, remote[0])) is None:
            owner.post("socket", "fail", socket, errno.ENETUNREACH)
        else:
            end = self._ends[owner][socket] = _End(owner, socket, (owner.node, node), local, remote)
            self._send(end, "syn")

    def send(self, owner: SocketOwner, socket: int, data: bytes) -> None:
        if (end := self._ends[owner].get(socket)) is not None:
            self._send(end, "data", data)

    def shutdown(self, owner: SocketOwner, socket: int) -> None:
        if (end := self._ends[owner].get(socket)) is not None:
            self._send_fin(end)

    def close(self, owner: SocketOwner, socket: int, is_reset: bool) -> None:
        if (end := self._ends[owner].pop(socket, None)) is not None:
            end.owner = None
            if end.listener is None and not end.received_count:  # it is still connecting, and resets whatever answers
                return
            if is_reset:
                self._reset(end)
            else:
                self._send_fin(end)

    def close_all(self, owner: SocketOwner) -> None:
        """Close the sockets of a program that has ended, as the kernel of its host does."""
        self._bindings = {key: binding for key, binding in self._bindings.items() if binding.owner is not owner}
        for socket in list(self._ends[owner]):
            self.close(owner, socket, is_reset=False)
        del self._ends[owner]

    def list_listening_addresses(self, node: Node) -> list[Address]:
        return [(bound.host, key[2]) for key, bound in self._bindings.items() if key[:2] == (node, SOCK_STREAM)]

    # -- packets

    def _route(self, source: Node, host: str) -> Node | None:
        return source if is_loopback(host) else self._nodes.get(host)

    def _find_binding(self, node: Node, kind: int, address: Address) -> _Binding | None:
        binding = self._bindings.get((node, kind, address[1]))
        return binding if binding is not None and binding.host in (ANY_HOST, address[0]) else None

    def _send_packet(self, link: Pair, arrive: Callable[[Any], Any], packet: object, after_ns: int = 0) -> int:
        """Schedule a packet's arrival, and return its time. That is after `after_ns`, unless a burst is long."""
        if link not in self._jitter:
            self._jitter[link] = Random(f"{self._seed}/latency/{link[0]}/{link[1]}").random
        now_ns = self.last_sent_ns[link] = self._loop.now_ns
        earliest_ns = min(max(now_ns + _LATENCY_NS, after_ns), now_ns + _MAX_BURST_NS)
        arrival_ns = earliest_ns + int(self._jitter[link]() * _JITTER_NS)
        self._loop.at(arrival_ns, arrive, packet)
        return arrival_ns

    def _transmit(self, end: _End, segment: _Segment) -> None:
        """Send a segment. Those of one step arrive one after the other, so that a program may act between them."""
        end.last_arrival_ns = self._send_packet(end.link, partial(self._arrive, end), segment, end.last_arrival_ns)

    def _admit(self, link: Pair, deliver: Callable[[bytes], None], data: bytes) -> bool:
        """Apply the faults to a packet that arrives, and return whether it gets through."""
        source, destination = link
        if source != destination and CLIENTS not in link:
            return self._network.arrive(source, destination, deliver, data)
        if source == CLIENTS and not self._network.admit_from_client(destination):
            return False
        deliver(data)
        return True

    # -- TCP

    def _send_fin(self, end: _End) -> None:
        if not end.has_sent_fin:
            end.has_sent_fin = True
            self._send(end, "fin")

    def _reset(self, end: _End) -> None:
        self._send(end, "reset")
        end.is_reset = True

    def _send(self, end: _End, kind: _Kind, data: bytes = b"") -> None:
        if end.is_reset:
            return
        segment = _Segment(end.sent_count, kind, data)
        end.sent_count += 1
        if end.timeout_count:  # after a timeout, TCP sends nothing new until a retransmission gets through
            end.lost.append(segment)
        else:
            self._transmit(end, segment)

    def _arrive(self, end: _End, segment: _Segment) -> None:
        if self._admit(end.link, lambda _: self._receive(end, segment), segment.data):
            end.timeout_count = 0
            self._retransmit(end)
            return
        end.lost.append(segment)
        if not end.has_timer:
            end.has_timer = True
            first_ns = _FIRST_TIMEOUT_NS if segment.sequence else _FIRST_SYN_TIMEOUT_NS
            self._loop.after(min(first_ns << end.timeout_count, _MAX_TIMEOUT_NS), self._time_out, end)

    def _time_out(self, end: _End) -> None:
        end.has_timer = False
        is_abandoned = end.owner is None and (end.peer is None or end.peer.owner is None)
        if end.lost and not is_abandoned:
            end.timeout_count += 1
            self._retransmit(end)

    def _retransmit(self, end: _End) -> None:
        lost = end.lost
        end.lost = []
        for segment in lost:
            self._transmit(end, segment)

    def _receive(self, sender: _End, segment: _Segment) -> None:
        """Pass the segments that are now in order to the other end, which the first creates. Duplicates are ignored."""
        end = sender.peer = sender.peer or self._accept(sender)
        if segment.sequence >= end.received_count:
            end.early[segment.sequence] = segment
        while (ready := end.early.pop(end.received_count, None)) is not None:
            end.received_count += 1
            self._deliver(end, ready)

    def _accept(self, client: _End) -> _End:
        """Return the server's end of a new connection. The kernel answers even while the program is paused."""
        source, node = client.link
        binding = self._find_binding(node, SOCK_STREAM, client.remote)
        self._accepted_count += 1
        socket = -self._accepted_count  # programs number their own sockets from 1 up
        end = _End(binding.owner if binding else None, socket, (node, source), client.remote, client.local)
        end.peer = client
        if binding is None:
            self._send(end, "refusal")
            end.is_reset = True
        else:
            self._ends[binding.owner][socket] = end
            end.listener = binding.socket
            self._send(end, "syn-ack")
        return end

    def _deliver(self, end: _End, segment: _Segment) -> None:
        if segment.kind in ("refusal", "reset"):
            end.is_reset = True
            end.post("fail", errno.ECONNREFUSED if segment.kind == "refusal" else errno.ECONNRESET)
        elif segment.kind == "fin":
            end.post("receive_end")
        elif end.owner is None and segment.kind != "syn":
            self._reset(end)
        elif segment.kind == "syn-ack":
            end.post("complete_connection")
            if (server := end.peer) is not None and server.owner is not None:  # only now can it accept the connection
                server.owner.post("socket", "add_connection", server.listener, server.socket, end.remote, end.local)
        elif segment.kind == "data":
            end.post("receive_data", segment.data)
