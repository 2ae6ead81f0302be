"""Budgets, and the meter that counts work against them.

This is the only module in `checkers` that imports `time`. Every search takes a meter, so tests can inject
their own clock. A linear pass over a long history takes no meter, and iterates through `interruptible` instead.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import chain, islice
from sys import getsizeof
from typing import TypeVar

import msgspec

Item = TypeVar("Item")
Clock = Callable[[], float]
MONOTONIC: Clock = time.monotonic

MAX_STEPS_PER_CLOCK_READ = 16
SLOW_STRIDE_S = 0.02  # if more time passes between two clock reads, the clock is read at every step
GRACE_S = 0.25  # extra time to confirm a counterexample; less than `splitbrain check` waits before it kills the check
ITEMS_PER_CLOCK_READ = 1 << 10


class BudgetExceededError(Exception):
    """The budget ran out during work that has no partial result, such as parsing. The message says how far it got."""


class Budget(msgspec.Struct, frozen=True, kw_only=True):
    """The limits of one check; None means unlimited.

    `steps` limits how many times an operation is applied to a state of the model, and `bytes` limits memory.
    """

    seconds: float | None = None
    steps: int | None = None
    bytes: int | None = None


class Meter:
    """A count of work against a budget. Once a limit is exceeded, `exhausted` says which, and stays set."""

    def __init__(self, budget: Budget, clock: Clock = MONOTONIC) -> None:
        self.budget = budget
        self.steps = 0
        self.bytes = 0
        self.exhausted: str | None = None
        self.clock = clock
        self._start = clock()
        self._read_at = 0.0
        self._stride = 1
        self._next_read = 1

    @property
    def seconds(self) -> float:
        """Seconds since the meter was created."""
        return self.clock() - self._start

    @property
    def seconds_left(self) -> float | None:
        """Seconds until the limit, never negative; None if unlimited."""
        return None if self.budget.seconds is None else max(0.0, self.budget.seconds - self.seconds)

    @property
    def is_late(self) -> bool:
        """Whether more than half of the time budget is used."""
        return self.budget.seconds is not None and 2 * self.seconds > self.budget.seconds

    @property
    def steps_left(self) -> int | None:
        """Steps until the limit; None if unlimited."""
        return None if self.budget.steps is None else max(0, self.budget.steps - self.steps)

    @property
    def bytes_left(self) -> int | None:
        """Bytes until the limit; None if unlimited."""
        return None if self.budget.bytes is None else max(0, self.budget.bytes - self.bytes)

    def at_most(self, steps: int) -> int:
        """Return `steps`, capped at the number of steps left."""
        return steps if self.budget.steps is None else min(steps, self.budget.steps - self.steps)

    def spend(self, steps: int = 1, size: int = 0) -> bool:
        """Count steps and bytes, and return whether the budget still holds. The clock is read only every few steps."""
        self.steps += steps
        self.bytes += size
        limits = self.budget
        if limits.steps is not None and self.steps > limits.steps:
            self.exhausted = self.exhausted or f"the budget of {limits.steps} steps is spent"
        if limits.bytes is not None and self.bytes > limits.bytes:
            self.exhausted = self.exhausted or f"the memory budget of {limits.bytes} bytes is spent"
        if self.steps >= self._next_read and limits.seconds is not None:
            self._read_clock_and_reschedule()
        return self.exhausted is None

    def _read_clock_and_reschedule(self) -> None:
        """Check the time limit and schedule the next check, sooner if steps are slow, as a custom model's may be."""
        now = self.seconds
        self._check_time_limit(now)
        slow = now - self._read_at > SLOW_STRIDE_S
        self._stride = 1 if slow else min(2 * self._stride, MAX_STEPS_PER_CLOCK_READ)
        self._read_at = now
        self._next_read = self.steps + self._stride

    def read_clock(self) -> bool:
        """Read the clock now, and return whether the budget still holds."""
        if self.budget.seconds is not None:
            self._check_time_limit(self.seconds)
        return self.exhausted is None

    def _check_time_limit(self, now: float) -> None:
        """Set `exhausted`, unless it is already set, if `now` (elapsed seconds) is past the time limit."""
        if self.budget.seconds is not None and now > self.budget.seconds:
            self.exhausted = self.exhausted or f"the time budget of {self.budget.seconds:g} s is spent"

    def with_grace(self) -> "Meter":
        """Return a meter for confirming a counterexample: it has the time left plus GRACE_S, and no other limits."""
        extended = Meter(Budget(seconds=self.budget.seconds), self.clock)
        extended._start = GRACE_S + max(self._start, extended._start - (self.budget.seconds or 0))
        return extended

    def part(self, *, steps: int | None = None, share: float = 1.0) -> "Meter":
        """Return a meter for a subtask, limited to `steps`, to `share` of the time left, and to the bytes left.

        Its steps and bytes are not charged to this meter, and this meter's step limit does not apply to it.
        """
        seconds = self.seconds_left
        seconds = None if seconds is None else share * seconds
        return Meter(Budget(seconds=seconds, steps=steps, bytes=self.bytes_left), self.clock)


_active_meter: ContextVar[Meter | None] = ContextVar("active_meter", default=None)


@contextmanager
def interruptible_by(meter: Meter) -> Iterator[None]:
    """Apply the meter's time limit to all `interruptible` iteration in this thread, within the `with` block."""
    token = _active_meter.set(None if meter.budget.seconds is None else meter)
    try:
        yield
    finally:
        _active_meter.reset(token)


def interruptible(items: Iterable[Item]) -> Iterator[Item]:
    """Return an iterator that raises BudgetExceededError once the current check exceeds its time limit.

    The clock is read about once per ITEMS_PER_CLOCK_READ items, so a short iteration never raises. The meter comes from
    a context variable, since the hints of a model take only operations as arguments.
    """
    return iter(items) if _active_meter.get() is None else chain.from_iterable(_chunk_with_deadline_checks(iter(items)))


def check_deadline(size: int) -> None:
    """Raise BudgetExceededError if the current check is past its time limit.

    Call this between uninterruptible passes over `size` items. As with `interruptible`, it never raises for fewer than
    ITEMS_PER_CLOCK_READ.
    """
    meter = _active_meter.get()
    if size >= ITEMS_PER_CLOCK_READ and meter is not None and meter.seconds_left == 0 and not meter.read_clock():
        raise BudgetExceededError(meter.exhausted)


def _chunk_with_deadline_checks(items: Iterator[Item]) -> Iterator[Iterable[Item]]:
    """Yield the items in chunks, checking the time limit between chunks."""
    yield islice(items, ITEMS_PER_CLOCK_READ)
    for item in items:
        check_deadline(ITEMS_PER_CLOCK_READ)
        yield (item,)
        yield islice(items, ITEMS_PER_CLOCK_READ)


def estimate_size(state: object) -> int:
    """Return the approximate size of a state in bytes, including the elements of a tuple or set."""
    size = getsizeof(state)
    if type(state) is tuple or type(state) is frozenset:
        for element in state:
            if type(element) is str or type(element) is tuple:
                size += getsizeof(element)
    return size
