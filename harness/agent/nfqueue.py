"""A packet queue (NFQUEUE): receives packets from the kernel, holds them, and releases or drops them on schedule.

The thread sleeps in select until a packet arrives or the next one is due; the timeout of poll would be too coarse. In a
process without other busy threads it wakes up on time. Otherwise it waits for the interpreter lock, which
`sys.setswitchinterval(1e-4)` keeps short (measured in benchmarks/traffic.py).

However the process exits, the kernel drops the held packets and lets all later ones pass.

See `traffic_shaping_model` for the decision on each packet, `nfqueue_socket` for kernel messages, and
`iptables_rules` for the rules.
"""

from __future__ import annotations

import heapq
import select
import socket
import threading
import time
from dataclasses import dataclass, replace
from random import Random

from .iptables_rules import queue_marks
from .nfqueue_socket import DROP, REPEAT, Packet, PacketVerdict, QueueSocket
from .traffic_shaping_model import NOTICEABLE_NS, Scheduler, Traffic

_MAX_LENGTH = 65536
_BATCH_SIZE = 64
"""How many packets are read before due ones are released."""
_CLOSE_TIMEOUT_S = 5.0
_PACKET_ID_MODULUS = 1 << 32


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
    """Queue `number` of this network namespace, which shapes its packets until it is closed.

    `iptables_rules.queue_rules` send packets to it. Raises OSError if the queue cannot be opened: EPERM without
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
        counters.delayed += releases_ns[0] - now_ns >= NOTICEABLE_NS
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
