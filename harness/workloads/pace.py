"""The pace of a workload: how its operations are spread over workers, keys and time."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec

from splitbrain.checkers.history import Event
from splitbrain.harness.generator import Generator, Limit, PerKey, Stagger, clients

OPERATIONS_PER_KEY = 200
MIN_WRITERS = 3
"""The minimum number of writers per object, if there are enough clients. Two may never conflict, by chance."""

_SIMULTANEOUS_SHARE = 1 / 3
"""The share of operations that begin together with another one."""

_MAX_GAP_S = 1e9


class Pace(msgspec.Struct, frozen=True):
    """The load on the system: client workers, nodes, and operations per second over all workers.

    Keys start at `first_key`, so that data left in a cluster by an earlier run is not mistaken for this run's. At least
    `writers` of the workers that share a key write to it. Older recorded tests have `writers` 0: half of their workers
    only read, and no operations start simultaneously.
    """

    workers: int
    nodes: int
    rate: float
    first_key: int = 0
    writers: int = MIN_WRITERS
    events: Sequence[Event] = ()
    """In the final phase, the history so far since the first use of its keys, including the events of the nemesis."""

    @property
    def gap_s(self) -> float:
        """The average time between two operations."""
        return min(1 / self.rate, _MAX_GAP_S)

    @property
    def group(self) -> int:
        """How many workers share a key: at least two per node, also in the last group, if there are enough."""
        min_size = min(2 * max(self.nodes, self.writers), self.workers)
        if not self.writers:
            return min_size
        sizes = range(min_size, self.workers + 1)
        return next(size for size in sizes if self.workers % size == 0 or self.workers % size >= min_size)

    @property
    def readers(self) -> int:
        """How many of the workers that share a key only read."""
        return self.readers_among(self.group if not self.writers else self.workers % self.group or self.group)

    def readers_among(self, workers: int) -> int:
        """Return how many of these workers only read: half of them, if that leaves enough writers.

        If the result is 0, every worker both reads and writes.
        """
        half = (workers + 1) // 2
        return min(half, max(workers - self.writers, workers // 3)) if self.writers else half

    def staggered(self, generator: Generator) -> Generator:
        """Return a generator that issues the operations of `generator` on the client threads, at this pace's rate."""
        return clients(Stagger(self.gap_s, generator, together=_SIMULTANEOUS_SHARE if self.writers else 0.0))

    def per_key(self, generator: Callable[[int], Generator]) -> Generator:
        """Return an endless generator of operations on many keys, at this rate.

        `generator(key)` generates the operations on one key. Each key gets only a few hundred, which keeps its state
        small and is plenty, since a violation involves only a few operations.
        """

        def of_key(number: int) -> Generator:
            return Limit(OPERATIONS_PER_KEY, generator(self.first_key + number))

        return self.staggered(PerKey(self.group, of_key))
