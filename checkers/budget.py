"""Budgets, and the meter that counts work against them.

The default clock is named here and nowhere else in `checkers`. Every search takes a meter, so that tests can pass a
clock of their own. A mere pass over a long history takes none, and is `paced` instead.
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

MOST_STEPS_UNREAD = 16
SECONDS_UNREAD = 0.02
GRACE_S = 0.25  # to confirm a contradiction after the limit; less than `splitbrain check` waits before it kills
ITEMS_UNREAD = 1 << 10


class SpentError(Exception):
    """The budget ran out in work that has no partial result, such as reading. The message says how far it got."""


class Budget(msgspec.Struct, frozen=True, kw_only=True):
    """Limits of one check; None means unlimited. `steps` are applications of the model, `bytes` what is remembered."""

    seconds: float | None = None
    steps: int | None = None
    bytes: int | None = None


class PausableClock:
    """A clock that stands still while the check waits for the compiler, which only the first check has to do."""

    def __init__(self, clock: Clock = MONOTONIC) -> None:
        self._clock = clock
        self._pauses = 0  # they nest, since compiling a function compiles those that it calls
        self._paused_at = self._paused_for = 0.0

    def __call__(self) -> float:
        return (self._paused_at if self._pauses else self._clock()) - self._paused_for

    def pause(self) -> None:
        if not self._pauses:
            self._paused_at = self._clock()
        self._pauses += 1

    def resume(self) -> None:
        self._pauses -= 1
        if not self._pauses:
            self._paused_for += self._clock() - self._paused_at


class Meter:
    """Counts work against a budget. Once a limit is exceeded, `exhausted` says which, and stays set."""

    def __init__(self, budget: Budget, clock: Clock = MONOTONIC) -> None:
        self.budget = budget
        self.steps = 0
        self.bytes = 0
        self.exhausted: str | None = None
        self.clock = clock
        self.may_compile = True
        """Whether the work is worth waiting for the compiler, which no budget can interrupt."""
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
    def is_late(self) -> bool:
        """Whether less time is left than has passed."""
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

    def _check(self, now: float) -> None:
        if self.budget.seconds is not None and now > self.budget.seconds:
            self.exhausted = self.exhausted or f"the time budget of {self.budget.seconds:g} s is spent"

    def with_grace(self) -> "Meter":
        """Return a meter of the same time limit that is behind by a moment, in which to confirm a contradiction."""
        late = Meter(Budget(seconds=self.budget.seconds), self.clock)
        late._start = GRACE_S + max(self._start, late._start - (self.budget.seconds or 0))
        return late

    def part(self, *, steps: int | None = None, share: float = 1.0) -> "Meter":
        """Return a new meter for part of the work, with that many steps, that share of the time left, and the bytes
        left.
        """
        seconds = self.seconds_left
        seconds = None if seconds is None else share * seconds
        part = Meter(Budget(seconds=seconds, steps=steps, bytes=self.bytes_left), self.clock)
        part.may_compile = self.may_compile
        return part


_pacing: ContextVar[Meter | None] = ContextVar("pacing", default=None)


@contextmanager
def paced_by(meter: Meter) -> Iterator[None]:
    """Apply the time limit of the meter to all that is `paced` in this thread meanwhile."""
    before = _pacing.set(None if meter.budget.seconds is None else meter)
    try:
        yield
    finally:
        _pacing.reset(before)


def pause_clock() -> None:
    """Stop the clock of the check in this thread, if it is pausable. That of a hard deadline is not."""
    if (meter := _pacing.get()) is not None and isinstance(meter.clock, PausableClock):
        meter.clock.pause()


def resume_clock() -> None:
    """Undo `pause_clock`."""
    if (meter := _pacing.get()) is not None and isinstance(meter.clock, PausableClock):
        meter.clock.resume()


def paced(items: Iterable[Item]) -> Iterator[Item]:
    """Return an iterator that raises SpentError once the time of the current check is up, unless the items are few.

    The meter is no argument, since rules and other hints of a model are functions of the operations alone.
    """
    return iter(items) if _pacing.get() is None else chain.from_iterable(_stretches(iter(items)))


def between_passes(size: int) -> None:
    """Raise as `paced` does, between passes over that many items which cannot be interrupted."""
    meter = _pacing.get()
    if size >= ITEMS_UNREAD and meter is not None and meter.seconds_left == 0 and not meter.read_clock():
        raise SpentError(meter.exhausted)


def _stretches(items: Iterator[Item]) -> Iterator[Iterable[Item]]:
    yield islice(items, ITEMS_UNREAD)
    for item in items:
        between_passes(ITEMS_UNREAD)
        yield (item,)
        yield islice(items, ITEMS_UNREAD)


def size_of(state: object) -> int:
    """Return the approximate size of a state in bytes, including the elements of a tuple or set."""
    size = getsizeof(state)
    if type(state) is tuple or type(state) is frozenset:
        for element in state:
            if type(element) is str or type(element) is tuple:
                size += getsizeof(element)
    return size
