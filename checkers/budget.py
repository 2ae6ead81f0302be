"""Budgets, and the meter that counts work against them.

The default clock is named here and nowhere else in `checkers`. Every search takes a meter, so that tests can pass a
clock of their own.
"""

import time
from collections.abc import Callable, Iterable
from itertools import islice
from sys import getsizeof
from typing import TypeVar

import msgspec

Item = TypeVar("Item")
Clock = Callable[[], float]
MONOTONIC: Clock = time.monotonic

MOST_STEPS_UNREAD = 16
SECONDS_UNREAD = 0.02
ITEMS_UNREAD = 1 << 14


class SpentError(Exception):
    """The budget ran out before a history was read. The message says how far reading got."""


class Budget(msgspec.Struct, frozen=True, kw_only=True):
    """Limits of one check; None means unlimited. `steps` are applications of the model, `bytes` what is remembered."""

    seconds: float | None = None
    steps: int | None = None
    bytes: int | None = None


class Meter:
    """Counts work against a budget. Once a limit is exceeded, `exhausted` says which, and stays set."""

    def __init__(self, budget: Budget, clock: Clock = MONOTONIC) -> None:
        self.budget = budget
        self.steps = 0
        self.bytes = 0
        self.exhausted: str | None = None
        self.clock = clock
        self._start = clock()
        self._read_at, self._stride, self._next_read = 0.0, 1, 1

    @property
    def seconds(self) -> float:
        """Seconds since the meter was created."""
        return self.clock() - self._start

    @property
    def seconds_left(self) -> float | None:
        """Seconds until the limit, never negative; None if unlimited."""
        return None if self.budget.seconds is None else max(0.0, self.budget.seconds - self.seconds)

    @property
    def steps_left(self) -> int | None:
        """Steps until the limit; None if unlimited."""
        return None if self.budget.steps is None else max(0, self.budget.steps - self.steps)

    @property
    def bytes_left(self) -> int | None:
        """Bytes until the limit; None if unlimited."""
        return None if self.budget.bytes is None else max(0, self.budget.bytes - self.bytes)

    def at_most(self, steps: int) -> int:
        """Return that many steps, or as many as are left."""
        return steps if self.budget.steps is None else min(steps, self.budget.steps - self.steps)

    def spend(self, steps: int = 1, size: int = 0) -> bool:
        """Count steps and bytes, and return whether the budget lasts. The clock is read only now and then."""
        self.steps += steps
        self.bytes += size
        limits = self.budget
        if limits.steps is not None and self.steps > limits.steps:
            self.exhausted = self.exhausted or f"the budget of {limits.steps} steps is spent"
        if limits.bytes is not None and self.bytes > limits.bytes:
            self.exhausted = self.exhausted or f"the memory budget of {limits.bytes} bytes is spent"
        if self.steps >= self._next_read and limits.seconds is not None:
            self._read_in_turn()
        return self.exhausted is None

    def _read_in_turn(self) -> None:
        """Read the clock, more often if steps are slow, as those of a user's model may be."""
        now = self.seconds
        self._check(now)
        slow = now - self._read_at > SECONDS_UNREAD
        self._stride = 1 if slow else min(2 * self._stride, MOST_STEPS_UNREAD)
        self._read_at, self._next_read = now, self.steps + self._stride

    def read_clock(self) -> bool:
        """Return whether the budget lasts, reading the clock now."""
        if self.budget.seconds is not None:
            self._check(self.seconds)
        return self.exhausted is None

    def listed(self, items: Iterable[Item]) -> list[Item] | None:
        """Return the items, or None if there are many and time runs out while they are made."""
        found, rest = list[Item](), iter(items)
        while some := list(islice(rest, ITEMS_UNREAD)):
            found += some
            if len(some) == ITEMS_UNREAD and self.seconds_left == 0:
                return None
        return found

    def _check(self, now: float) -> None:
        if self.budget.seconds is not None and now > self.budget.seconds:
            self.exhausted = self.exhausted or f"the time budget of {self.budget.seconds:g} s is spent"

    def part(self, *, steps: int | None = None, share: float = 1.0) -> "Meter":
        """Return a new meter for part of the work, with that many steps, that share of the time left, and the bytes
        left.
        """
        seconds = self.seconds_left
        seconds = None if seconds is None else share * seconds
        return Meter(Budget(seconds=seconds, steps=steps, bytes=self.bytes_left), self.clock)


def size_of(state: object) -> int:
    """Return the approximate size of a state in bytes, including the elements of a tuple or set."""
    size = getsizeof(state)
    if type(state) is tuple or type(state) is frozenset:
        for element in state:
            if type(element) is str or type(element) is tuple:
                size += getsizeof(element)
    return size
