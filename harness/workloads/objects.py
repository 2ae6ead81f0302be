"""The base class of the set, queue, counter, lock, bank and unique-ids workloads: random operations on objects."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import ClassVar

from msgspec import Struct

from splitbrain.checkers.history import Event, Key
from splitbrain.harness.generator import Generator, Stagger, Step, clients, operations
from splitbrain.harness.generator.context import PENDING, Context, Template, Thread
from splitbrain.harness.workloads.base import Workload
from splitbrain.harness.workloads.pace import Pace

Choose = Callable[[Random, Thread, int], tuple[str, object]]
"""Returns the name and the argument of the next operation on that thread, given the number of the operation."""


class RandomOperations(Struct, frozen=True):
    """An endless generator of operations on one object, on random threads.

    If `readers` is positive, that many threads only read. If it is 0, every thread reads half of the time. Dedicated
    readers matter because a client whose update times out moves to another node, while a reader stays on a partitioned
    node, which is where stale reads come from. If `readers` is None, `choose` decides every operation.
    """

    key: Key
    choose: Choose
    readers: int | None = None
    number: int = 0

    def next(self, context: Context) -> Step | None:
        free = context.free
        if not free:
            return PENDING, self
        thread = context.random.choice(free)
        if self.readers is not None and self._should_read(context, thread, self.readers):
            return context.invocation(thread, "read", self.key), self
        f, value = self.choose(context.random, thread, self.number)
        event = context.invocation(thread, f, self.key, value)
        return event, RandomOperations(self.key, self.choose, self.readers, self.number + 1)

    @staticmethod
    def _should_read(context: Context, thread: Thread, readers: int) -> bool:
        """Return whether the thread is among the first `readers` (at most about half); random if that is 0."""
        if not readers:
            return context.random.random() < 1 / 2
        return context.threads.index(thread) < min(readers, (len(context.threads) + 1) // 2)

    def update(self, context: Context, event: Event) -> Generator:
        return self


class ObjectWorkload(Workload):
    """A workload on many objects of one type, such as queues, with one object per key.

    Implement `choose`. It receives a sequence number for each operation, which you can use as a unique value to write.
    """

    final: ClassVar[str] = "read"
    """The operation for the final reads. It must succeed on every object after the faults are healed."""
    has_readers: ClassVar[bool] = False
    """Whether about half of the clients perform only reads."""

    @abstractmethod
    def choose(self, random: Random, thread: Thread, number: int) -> tuple[str, object]:
        """Return the name and the argument of the next operation of the client numbered `thread`.

        `number` is different for each operation on the same key.
        """

    def generator(self, pace: Pace) -> Generator:
        return pace.per_key(partial(self._generate_for_key, pace))

    def _generate_for_key(self, pace: Pace, key: int) -> Generator:
        readers = pace.readers if self.has_readers else None
        return RandomOperations(key, self.choose, readers, pace.first_value(key))

    def final_generator(self, unserved: Sequence[Key], pace: Pace) -> Generator:
        return clients(Stagger(pace.gap_s, operations(Template(self.final, key) for key in unserved)))
