"""Packets that were sent to a node, including dropped ones, stored so that they can be redelivered seconds later."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable
from random import Random

from splitbrain.harness.environments.sim.loop import Loop

_MAX_AGES_NS = (2_000_000_000, 20_000_000_000)
_PERIOD_NS = 1_000_000_000
_MAX_STORED_PACKETS = 10_000
_MAX_REPLAYED_PACKETS = 60
_MAX_RECENT_UPDATES = 8

Packet = tuple[str | None, bytes]
"""The member that sent it, None for a client, and the frame."""


class ReplayBuffer:
    """Stores the first packet of each sender and kind in every second, so that heartbeats do not displace votes.

    The latest client updates are stored too: sessions reject older updates, but must remember the results of these.
    """

    def __init__(self, loop: Loop, random: Random) -> None:
        self._loop = loop
        self._random = random
        self._packets: dict[tuple[int, str | None, Hashable], bytes] = {}
        self._updates: deque[Packet] = deque(maxlen=_MAX_RECENT_UPDATES)

    def add(self, sender: str | None, kind: Hashable, frame: bytes) -> None:
        """Store the packet if it is the first of its sender and kind in this second, or comes from a client (None)."""
        self._packets.setdefault((self._loop.now_ns // _PERIOD_NS, sender, kind), frame)
        if sender is None:
            self._updates.append((sender, frame))
        if len(self._packets) > _MAX_STORED_PACKETS:
            del self._packets[next(iter(self._packets))]

    def clear(self) -> None:
        self._packets.clear()
        self._updates.clear()

    def sample(self, within_ns: int) -> list[tuple[int, Packet]]:
        """Return random recent packets, with equal weight for each kind, each with a random delay up to `within_ns`.

        The latest client updates are always included.
        """
        random = self._random
        first_period = (self._loop.now_ns - random.choice(_MAX_AGES_NS)) // _PERIOD_NS
        by_kind: dict[Hashable, list[Packet]] = {}
        for (period, sender, kind), frame in self._packets.items():
            if period >= first_period:
                by_kind.setdefault(kind, []).append((sender, frame))
        kinds = random.choices(list(by_kind.values()), k=_MAX_REPLAYED_PACKETS) if by_kind else []
        packets = [*map(random.choice, kinds), *self._updates]
        return [(1 + int(random.random() * within_ns), packet) for packet in packets]
