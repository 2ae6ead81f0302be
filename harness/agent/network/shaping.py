"""Shaping traffic: what happens to each packet on a faulty link. Pure, and shared by packet queues and the simulator.

A packet passes these stages, as through a router and then a long line (tc-netem(8) uses the same terms):

    loss ── duplicate ── rate: one after another, size / rate each ── reorder: at once, or delay +- jitter ── out

- A lost packet uses no bandwidth. Neither does a duplicate, which leaves together with its original.
- Jitter is uniform. After the rate stage packets do not wait for each other, so jitter reorders them, as in netem.
- A reordered packet skips the delay and so overtakes the packets that wait. If no delay was requested, the other
  packets wait `REORDER_DELAY_MS`, or there would be nothing to overtake.
- A packet that would wait for the rate longer than `BACKLOG_MS` is dropped, as by a router whose buffer is full.

Every packet consumes the same number of random numbers, so adding one fault does not change which packets meet the
other faults.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import NamedTuple

REORDER_DELAY_MS = 10.0
"""The delay of packets that are not reordered, if none was requested."""

BACKLOG_MS = 1000.0
"""The longest time that a packet waits for the rate."""

NOTICEABLE_NS = 100_000
"""A shorter wait does not count as a delay, because reading and releasing a packet takes about as long."""

_NS_PER_MS = 1_000_000


@dataclass(frozen=True, slots=True)
class Traffic:
    """What a link does to its packets, by default nothing. Raises ValueError for impossible values."""

    delay_ms: float = 0.0
    jitter_ms: float = 0.0
    """The delay is uniform in delay +- jitter, so jitter must not exceed it."""
    loss: float = 0.0
    """The fraction of packets that are dropped; duplicate and reorder are fractions as well."""
    duplicate: float = 0.0
    reorder: float = 0.0
    rate_kbit: float = 0.0
    """In 1000 bits per second, including the IP header; 0 is unlimited."""

    def __post_init__(self) -> None:
        for name in ("loss", "duplicate", "reorder"):
            if not 0 <= getattr(self, name) <= 1:
                raise ValueError(f"{name} {getattr(self, name)}: must be a fraction from 0 to 1")
        for name in ("delay_ms", "jitter_ms", "rate_kbit"):
            if not 0 <= getattr(self, name) < float("inf"):
                raise ValueError(f"{name} {getattr(self, name)}: must be 0 or more")
        if self.jitter_ms > self.delay_ms:
            raise ValueError(f"jitter_ms {self.jitter_ms}: must not exceed delay_ms ({self.delay_ms})")


class PacketSchedule(NamedTuple):
    """The times at which each copy of a packet leaves: none if it is dropped, two if it is duplicated."""

    releases_ns: tuple[int, ...]
    overtakes: bool
    """Whether it leaves before a packet that arrived earlier."""


class Scheduler:
    """A scheduler of the packets in one direction of a link. The same seed and calls give the same schedules."""

    def __init__(self, traffic: Traffic, random: Random) -> None:
        self._random = random
        self._loss = traffic.loss
        self._duplicate = traffic.duplicate
        self._reorder = traffic.reorder
        self._delay_ns = round((traffic.delay_ms or (REORDER_DELAY_MS if traffic.reorder else 0.0)) * _NS_PER_MS)
        self._jitter_ns = traffic.jitter_ms * _NS_PER_MS
        self._ns_per_byte = 8 * _NS_PER_MS / traffic.rate_kbit if traffic.rate_kbit else 0.0
        self._idle_from_ns = 0
        self._latest_release_ns = 0

    def decide(self, now_ns: int, size: int) -> PacketSchedule:
        """Schedule a packet of `size` bytes that arrives now. Time must not go backwards between calls."""
        lost, duplicated, reordered, spread = (self._random.random() for _ in range(4))
        if lost < self._loss or (sent_ns := self._serialise(now_ns, size)) is None:
            return PacketSchedule((), overtakes=False)
        release_ns = sent_ns
        if reordered >= self._reorder:
            release_ns += self._delay_ns + round(self._jitter_ns * (2 * spread - 1))
        overtakes = release_ns < self._latest_release_ns
        self._latest_release_ns = max(self._latest_release_ns, release_ns)
        return PacketSchedule((release_ns,) * (2 if duplicated < self._duplicate else 1), overtakes)

    def _serialise(self, now_ns: int, size: int) -> int | None:
        """Occupy the link, and return when the packet's last bit is sent; None if the backlog is too long."""
        begin_ns = max(now_ns, self._idle_from_ns)
        if begin_ns - now_ns > BACKLOG_MS * _NS_PER_MS:
            return None
        self._idle_from_ns = begin_ns + round(size * self._ns_per_byte)
        return self._idle_from_ns
