"""Packets that were sent to a node, kept so that they can arrive seconds later: again, or after all."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable
from random import Random

from splitbrain.harness.environments.sim.loop import Loop

_OLDEST_NS = (2_000_000_000, 20_000_000_000)
_PERIOD_NS = 1_000_000_000
_MOST_KEPT = 10_000
_MOST_REPLAYED = 60
_LAST_UPDATES = 8

Packet = tuple[str | None, bytes]
"""The member that sent it, None for a client, and the frame."""


class PacketMemory:
    """Keeps the first packet of each sender and kind in every second, so that a vote is not lost among heartbeats.

    The last updates of clients are kept too: sessions refuse older ones, but must remember the outcomes of these.
    """

    def __init__(self, loop: Loop, random: Random) -> None:
        self._loop = loop
        self._random = random
        self._kept: dict[tuple[int, str | None, Hashable], bytes] = {}
        self._updates: deque[Packet] = deque(maxlen=_LAST_UPDATES)

    def keep(self, sender: str | None, kind: Hashable, frame: bytes) -> None:
        self._kept.setdefault((self._loop.now_ns // _PERIOD_NS, sender, kind), frame)
        if sender is None:
            self._updates.append((sender, frame))
        if len(self._kept) > _MOST_KEPT:
            del self._kept[next(iter(self._kept))]

    def clear(self) -> None:
        self._kept.clear()
        self._updates.clear()

    def draw(self, within_ns: int) -> list[tuple[int, Packet]]:
        """Return some recent packets, of all kinds alike, each with a delay."""
        random = self._random
        first = (self._loop.now_ns - random.choice(_OLDEST_NS)) // _PERIOD_NS
        by_kind: dict[Hashable, list[Packet]] = {}
        for (period, sender, kind), frame in self._kept.items():
            if period >= first:
                by_kind.setdefault(kind, []).append((sender, frame))
        kinds = random.choices(list(by_kind.values()), k=_MOST_REPLAYED) if by_kind else []
        drawn = [*map(random.choice, kinds), *self._updates]
        return [(1 + int(random.random() * within_ns), packet) for packet in drawn]
