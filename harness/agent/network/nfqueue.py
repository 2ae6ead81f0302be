"""A packet queue (NFQUEUE): receives packets from the kernel, holds them, and releases or drops them on schedule.

The thread sleeps in select until a packet arrives or the next packet is due; the timeout of poll would be too coarse.
In a process without other busy threads it wakes up on time. Otherwise it waits for the interpreter lock, which
`sys.setswitchinterval(1e-4)` keeps short (measured in benchmarks/traffic.py).

However the process exits, the kernel drops the held packets and lets all later packets pass.

See `shaping` for the decision on each packet, and `rules` for the rules.

The queue is reached through a netlink socket. Its messages are defined in `nfnetlink.h` and `nfnetlink_queue.h` of
`<linux/netfilter/>`. The netlink header is followed by `struct nfgenmsg` (family, version, number of the queue) and by
attributes, all with values in network byte order.

NET_ADMIN in the user namespace that owns the network namespace is sufficient. When the socket is closed, even because
its owner was killed, the kernel drops all queued packets, and rules with `--queue-bypass` let later packets pass.
"""

from __future__ import annotations

import heapq
import os
import select
import socket
import struct
import threading
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from random import Random
from typing import NamedTuple

from .netlink import (
    NLM_F_REQUEST,
    NLMSGHDR,
    REPLY_TIMEOUT_S,
    encode_attribute,
    encode_message,
    parse_attributes,
    parse_error_code,
)
from .rules import queue_marks
from .shaping import NOTICEABLE_NS, Scheduler, Traffic

_NETLINK_NETFILTER = 12
_SOL_NETLINK = 270
_NETLINK_NO_ENOBUFS = 5
_SO_RCVBUFFORCE = 33
_NLM_F_ACK = 0x4
_NFNL_SUBSYS_QUEUE = 3 << 8
_NFQNL_MSG_PACKET = _NFNL_SUBSYS_QUEUE | 0
_NFQNL_MSG_VERDICT = _NFNL_SUBSYS_QUEUE | 1
_NFQNL_MSG_CONFIG = _NFNL_SUBSYS_QUEUE | 2

_NFQA_CFG_CMD = 1
_NFQA_CFG_PARAMS = 2
_NFQA_CFG_QUEUE_MAXLEN = 3
_NFQA_CFG_MASK = 4
_NFQA_CFG_FLAGS = 5
_NFQNL_CFG_CMD_BIND = 1
_NFQNL_COPY_PACKET = 2
_NFQA_CFG_F_FAIL_OPEN = 0x1

_NFQA_PACKET_HDR = 1
_NFQA_VERDICT_HDR = 2
_NFQA_MARK = 3
_NFQA_PAYLOAD = 10
_NFQA_CAP_LEN = 13

DROP = 0
"""NF_DROP: discard the packet."""
ACCEPT = 1
"""NF_ACCEPT: let it leave the table; the rules after the queue's do not see it."""
REPEAT = 4
"""NF_REPEAT: let it enter the chain again from its first rule, with the mark of the verdict."""
_NFGENMSG = struct.Struct("!BBH")
_U32 = struct.Struct("!I")
_CFG_CMD = struct.Struct("!BxH")  # struct nfqnl_msg_config_cmd: command, protocol family (ignored since Linux 3.8)
_CFG_PARAMS = struct.Struct("!IB")  # struct nfqnl_msg_config_params: bytes to copy, mode
_VERDICT_HDR = struct.Struct("!II")  # struct nfqnl_msg_verdict_hdr: verdict, packet id
_ATTRIBUTES_OFFSET = NLMSGHDR.size + _NFGENMSG.size

_COPIED_BYTES = 1  # The payload is not used, and the kernel reports the length only of truncated packets.
_RECEIVE_BUFFER_BYTES = 16 << 20
_DATAGRAM_BYTES = 8192

_MAX_LENGTH = 65536
_BATCH_SIZE = 64
"""How many packets are read before due ones are released."""
_CLOSE_TIMEOUT_S = 5.0
_PACKET_ID_MODULUS = 1 << 32


class Packet(NamedTuple):
    """A packet that is waiting in the kernel for its verdict."""

    id: int
    size: int
    """In bytes, including the IP header."""
    mark: int
    head: bytes = b""
    """The beginning of the packet, if the queue copies more than it needs for the size."""


class PacketVerdict(NamedTuple):
    """The decision on a packet, DROP, ACCEPT or REPEAT, and its new firewall mark."""

    id: int
    verdict: int
    mark: int


class QueueSocket:
    """The socket that owns queue `number` of this network namespace.

    Never blocks. If packets arrive faster than they are read, the kernel lets the rest pass; gaps in their ids show how
    many. Raises OSError with the kernel's reason, such as EPERM or EBUSY if another process owns the queue.
    """

    def __init__(self, number: int, max_length: int, copied_bytes: int = _COPIED_BYTES) -> None:
        self.number = number
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
        try:
            self._enlarge_receive_buffer()
            # Do not report a full buffer as an error: the packets have passed, and their missing ids show it.
            self._socket.setsockopt(_SOL_NETLINK, _NETLINK_NO_ENOBUFS, 1)
            self._configure(configuration_message(number, max_length, copied_bytes))
        except OSError:
            self._socket.close()
            raise

    def _enlarge_receive_buffer(self) -> None:
        """Request a large receive buffer, beyond the system's limit if the process has the privilege."""
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _RECEIVE_BUFFER_BYTES)
        except PermissionError:  # root only in a private user namespace, where net.core.rmem_max is the limit
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER_BYTES)

    def _configure(self, message: bytes) -> None:
        """Send the message and wait for the acknowledgement. No packet can arrive before, since nothing is bound."""
        self._socket.settimeout(REPLY_TIMEOUT_S)
        self._socket.sendto(message, (0, 0))
        code = parse_error_code(self._socket.recv(_DATAGRAM_BYTES))
        if code:
            raise OSError(code, f"packet queue {self.number}: {os.strerror(code)}")
        self._socket.setblocking(False)

    def fileno(self) -> int:
        return self._socket.fileno()

    def receive(self, limit: int) -> Iterator[Packet]:
        """Return the packets that are ready, at most `limit`."""
        for _ in range(limit):
            try:
                datagram = self._socket.recv(_DATAGRAM_BYTES)
            except BlockingIOError:
                return
            if (packet := parse_packet(datagram)) is not None:
                yield packet

    def send_verdicts(self, verdicts: Iterable[PacketVerdict]) -> None:
        """Send the verdicts, in this order, with one system call."""
        self._socket.sendto(b"".join([verdict_message(self.number, verdict) for verdict in verdicts]), (0, 0))

    def close(self) -> None:
        """Close the queue; the kernel drops the packets in it."""
        self._socket.close()


def configuration_message(number: int, max_length: int, copied_bytes: int = _COPIED_BYTES) -> bytes:
    """Return the message that binds and configures the queue.

    It does not request large segments (GSO), so the kernel splits them first: packets are as they would be on the wire.
    """
    return _queue_message(
        _NFQNL_MSG_CONFIG,
        NLM_F_REQUEST | _NLM_F_ACK,
        number,
        encode_attribute(_NFQA_CFG_CMD, _CFG_CMD.pack(_NFQNL_CFG_CMD_BIND, socket.AF_INET)),
        encode_attribute(_NFQA_CFG_PARAMS, _CFG_PARAMS.pack(copied_bytes, _NFQNL_COPY_PACKET)),
        encode_attribute(_NFQA_CFG_QUEUE_MAXLEN, _U32.pack(max_length)),
        encode_attribute(_NFQA_CFG_MASK, _U32.pack(_NFQA_CFG_F_FAIL_OPEN)),
        encode_attribute(_NFQA_CFG_FLAGS, _U32.pack(_NFQA_CFG_F_FAIL_OPEN)),
    )


def verdict_message(number: int, verdict: PacketVerdict) -> bytes:
    """Return the message with the verdict on one packet."""
    return _queue_message(
        _NFQNL_MSG_VERDICT,
        NLM_F_REQUEST,
        number,
        encode_attribute(_NFQA_VERDICT_HDR, _VERDICT_HDR.pack(verdict.verdict, verdict.id)),
        encode_attribute(_NFQA_MARK, _U32.pack(verdict.mark)),
    )


def parse_packet(datagram: bytes) -> Packet | None:
    """Return the packet in a kernel message; None for other messages.

    The only other message is ENOENT in reply to a verdict, if the kernel has dropped the packet together with its
    device.
    """
    _, kind, *_ = NLMSGHDR.unpack_from(datagram)
    if kind != _NFQNL_MSG_PACKET:
        return None
    packet_id = 0
    size = 0
    mark = 0
    head = b""
    for attribute, start, end in parse_attributes(datagram, _ATTRIBUTES_OFFSET):
        if attribute == _NFQA_PACKET_HDR:  # struct nfqnl_msg_packet_hdr: id, protocol, hook
            (packet_id,) = _U32.unpack_from(datagram, start)
        elif attribute == _NFQA_MARK:
            (mark,) = _U32.unpack_from(datagram, start)
        elif attribute == _NFQA_CAP_LEN:
            size = max(size, *_U32.unpack_from(datagram, start))
        elif attribute == _NFQA_PAYLOAD:  # the whole packet, unless there is a CAP_LEN
            size = max(size, end - start)
            head = datagram[start:end] if end - start > _COPIED_BYTES else b""
    return Packet(packet_id, size, mark, head)


def _queue_message(kind: int, flags: int, number: int, *attributes: bytes) -> bytes:
    """Return a netlink message addressed to netfilter queue `number`."""
    return encode_message(kind, flags, _NFGENMSG.pack(socket.AF_UNSPEC, 0, number), *attributes)


@dataclass(slots=True)
class PacketCounters:
    """Packet counts by outcome since the queue was started."""

    received: int = 0
    delayed: int = 0
    """Held for a noticeable time."""
    dropped: int = 0
    duplicated: int = 0
    reordered: int = 0
    """Released before a packet that arrived earlier."""
    missed: int = 0
    """Passed by the kernel because they arrived faster than they were read. Those that pass because 65536 are held are
    not counted here, but the counter of the iptables rule includes all packets."""
    held: int = 0
    """Waiting now."""


class PacketQueue:
    """The queue `number` of this network namespace, which shapes its packets until it is closed.

    `rules.queue_rules` send packets to it. Raises OSError if the queue cannot be opened: EPERM without
    NET_ADMIN, EPERM or EBUSY if another process owns it.
    """

    def __init__(self, number: int, traffic: Traffic, seed: int) -> None:
        self._scheduler = Scheduler(traffic, Random(seed))
        self._marks = queue_marks(number)
        self._socket = QueueSocket(number, _MAX_LENGTH)
        self._counters = PacketCounters()
        self._held: list[tuple[int, int, PacketVerdict]] = []  # a heap of (release time, order of arrival, verdict)
        self._last_id = 0
        self._close_sender, self._close_receiver = socket.socketpair()  # closing one end wakes up the thread
        self._thread = threading.Thread(target=self._run, name=f"packet queue {number}", daemon=True)
        self._thread.start()

    def counters(self) -> PacketCounters:
        """Return a copy of the current counts."""
        return replace(self._counters, held=len(self._held))

    @property
    def running(self) -> bool:
        """Return whether the queue still works: not after `close`, nor after a failure of its socket."""
        return self._thread.is_alive()

    def close(self) -> None:
        """Release all held packets and close the queue. The caller must remove its iptables rules first."""
        self._close_sender.close()
        self._thread.join(_CLOSE_TIMEOUT_S)

    def _run(self) -> None:
        """Receive packets and release those that are due until `close`, then release the rest and close the sockets."""
        try:
            while not self._wait():
                self._receive()
                self._release(time.monotonic_ns())
            self._drain()
        finally:
            self._socket.close()
            self._close_receiver.close()

    def _wait(self) -> bool:
        """Wait for a packet, the next release or `close`, and return whether the queue was closed."""
        timeout_s = max(0, self._held[0][0] - time.monotonic_ns()) / 1e9 if self._held else None
        watched: tuple[QueueSocket | socket.socket, ...] = (self._socket, self._close_receiver)
        readable, _, _ = select.select(watched, [], [], timeout_s)
        return self._close_receiver in readable

    def _drain(self) -> None:
        """Release all packets that are held here or waiting in the kernel, unless they keep arriving."""
        for _ in range(_MAX_LENGTH // _BATCH_SIZE):
            if not self._receive():
                break
        self._release(None)

    def _receive(self) -> int:
        """Read up to a batch of packets, drop, release or hold each, and return how many arrived."""
        before = self._counters.received
        # The clock is read for each packet, because more arrive while this thread waits for the interpreter lock.
        arrivals = ((packet, time.monotonic_ns()) for packet in self._socket.receive(_BATCH_SIZE))
        verdicts = [verdict for packet, now_ns in arrivals if (verdict := self._schedule_packet(packet, now_ns))]
        if verdicts:
            self._socket.send_verdicts(verdicts)
        return self._counters.received - before

    def _schedule_packet(self, packet: Packet, now_ns: int) -> PacketVerdict | None:
        """Count the packet, and return its verdict if that is due now. Otherwise hold the packet and return None."""
        counters = self._counters
        counters.received += 1
        counters.missed += (packet.id - self._last_id - 1) % _PACKET_ID_MODULUS
        self._last_id = packet.id
        releases_ns, overtakes = self._scheduler.decide(now_ns, packet.size)
        if not releases_ns:
            counters.dropped += 1
            return PacketVerdict(packet.id, DROP, packet.mark)
        twice = len(releases_ns) == 2
        counters.duplicated += twice
        counters.reordered += overtakes
        verdict = PacketVerdict(packet.id, REPEAT, packet.mark | (self._marks.twice if twice else self._marks.released))
        if releases_ns[0] <= now_ns:
            return verdict
        if releases_ns[0] - now_ns >= NOTICEABLE_NS:
            counters.delayed += 1
        heapq.heappush(self._held, (releases_ns[0], counters.received, verdict))
        return None

    def _release(self, until_ns: int | None) -> None:
        """Release the packets that are due by then, or all of them."""
        due = []
        while self._held and (until_ns is None or self._held[0][0] <= until_ns):
            due.append(heapq.heappop(self._held)[2])
            if len(due) == _BATCH_SIZE:
                self._socket.send_verdicts(due)
                due = []
        if due:
            self._socket.send_verdicts(due)
