"""Spread operations over keys so that no update covers up what a fault has done.

A lost write goes unnoticed if the register is written again before anyone reads it. A lost element does if some
`dequeue` is indeterminate. So a key is *retired*, which means that it is only read from then on:

- when the ledger records a change, such as a crash or a restart;
- after its first update, while the cluster is unsettled, because any update may then be harmed;
- after its first update, for some keys at any time, because damage need not come with a fault.

Some bugs need an update of data from before a fault, such as a catch-up that skips the keys that a replica already has.
So after each change, one old key is *revisited*: it is read, and then updated once more.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from itertools import count, cycle
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import Event, Process
from splitbrain.harness.generator import PENDING, Context, Generator, Step
from splitbrain.harness.generator.combinators import Divided
from splitbrain.harness.workloads.pace import OPERATIONS_PER_KEY, Disruptions, Pace

MAX_UNSETTLED_KEYS = 1000
"""How many keys get a single update between two changes of the ledger. The final phase has to read them all."""

RETIRED_READ_SHARE = 1 / 8
"""The share of reads that leave a busy key for a retired one. More would weaken the search for stale reads."""

_IDLE_READ_SHARE = 1 / 4
"""The same for a key with a single update, on which there is little to see."""

_ABSENT_READ_SHARE = 1 / 8
"""The share of the other reads that go to a key without an acknowledged update, where no reply can be stale."""

_MAX_DOUBTFUL_KEYS = 30
"""How many keys are retired for an indeterminate update between two changes. Some clients cause them all the time."""


class _Role(Enum):
    """The way in which clients use a key."""

    BUSY = auto()
    """Clients compete for the key."""
    SINGLE = auto()
    """The key gets one update."""
    REVISITED = auto()
    """The key gets one update, and another after a later change of the ledger."""


_CALM_ROLES = (_Role.SINGLE, _Role.REVISITED, _Role.BUSY)


class KeyUse(Struct, frozen=True):
    """How a workload uses a key. All operations but its `read` are updates."""

    generator: Callable[[int], Generator]
    """Returns the endless operations on a key. They must be ready whenever a thread is free."""
    single_update: str | None = None
    """The operation that leaves something to lose, if not all updates do. Only busy keys get the others."""
    read: str | None = "read"
    fears_doubt: bool = False
    """Whether an indeterminate update could explain the loss of a later one."""
    max_operations: int = OPERATIONS_PER_KEY


def retire_keys(pace: Pace, use: KeyUse) -> Generator:
    """Return an endless generator of operations on many keys, like `Pace.per_key`. It retires keys if the pace does."""
    if pace.disruptions is None:
        return pace.per_key(use.generator)
    return pace.staggered(spread_over_keys(pace, use, count(pace.first_key)))


def spread_over_keys(pace: Pace, use: KeyUse, numbers: Iterator[int]) -> Generator:
    """Return the operations of `retire_keys` on keys that are taken from `numbers`, without a limit on their rate."""
    assert pace.disruptions is not None
    threads = tuple(range(pace.workers))
    groups = tuple(threads[start : start + pace.group] for start in range(0, pace.workers, pace.group))
    generators = tuple(pace.competing(_GroupKeys(use, numbers, pace.disruptions, pace.updates_once)) for _ in groups)
    return Divided(groups, generators)


def choose_recent(keys: Sequence[int], random: Random) -> int:
    """Return one of the keys. The age is log-uniform, so the last ones are the likeliest."""
    age = int((len(keys) + 1) ** random.random())
    return keys[-age]


class _Key(Struct):
    """A key that is in use, with its generator and what has been done to it."""

    number: int
    role: _Role
    generator: Generator
    operations: int = 0
    updates: int = 0
    """The updates that are pending or may have taken effect."""
    is_acknowledged: bool = False
    is_disturbed: bool = False
    is_doubtful: bool = False


class _GroupKeys:
    """The operations of the threads that share a key. It follows the ledger, so unlike most generators it has state."""

    def __init__(self, use: KeyUse, numbers: Iterator[int], disruptions: Disruptions, updates_once: bool) -> None:
        self._use = use
        self._numbers = numbers
        self._disruptions = disruptions
        self._updates_once = updates_once
        self._change_count = disruptions.change_count
        self._unsettled_keys = 0
        self._doubtful_keys = 0

        self._roles = cycle(_CALM_ROLES)
        self._active = self._create_key(next(self._roles))
        self._pending: dict[Process, _Key] = {}
        self._acknowledged: list[int] = []
        self._last_updated: int | None = None

        self._revisits = deque[_Key]()
        self._revisit: _Key | None = None
        self._may_update_revisit = False

    def next(self, context: Context) -> Step | None:
        if not context.free:
            return PENDING, self
        self._follow_ledger()
        if self._active.operations >= self._use.max_operations:
            self._active = self._create_key(next(self._roles))

        operation, rest = _draw(self._active, context)
        if operation.f == self._use.read:
            return self._read(operation, context.random), self
        key = self._choose_updated_key()
        while operation.key != key.number or not self._suits(operation, key):
            operation, rest = _draw(key, context)
        key.generator = rest
        key.updates += 1
        return self._invoke(operation, key), self

    def update(self, context: Context, event: Event) -> Generator:
        key = self._pending.get(event.process)
        if key is None:
            return self
        key.generator = key.generator.update(context, event)
        if event.type == "invoke":
            return self

        del self._pending[event.process]
        if event.f != self._use.read:
            self._note_update(key, event)
        # Without reads, any success shows that the update of the revisited key is unlikely to be indeterminate.
        if event.type == "ok" and (key is self._revisit or self._use.read is None):
            self._may_update_revisit = True
        return self

    def _follow_ledger(self) -> None:
        if self._change_count == self._disruptions.change_count:
            return
        self._change_count = self._disruptions.change_count
        self._active.is_disturbed = True
        self._unsettled_keys = 0
        self._doubtful_keys = 0
        self._may_update_revisit = False
        if self._revisit is None and self._revisits:
            self._revisit = self._revisits.popleft()

    def _read(self, operation: Event, random: Random) -> Event:
        """Return the read of the active key, or a read of an older key in its place."""
        if self._revisit is not None and not self._may_update_revisit and random.random() < 1 / 2:
            return self._invoke(replace(operation, key=self._revisit.number), self._revisit)
        share = RETIRED_READ_SHARE if self._active.role is _Role.BUSY else _IDLE_READ_SHARE
        if self._acknowledged and random.random() < share:
            return replace(operation, key=choose_recent(self._acknowledged, random))
        has_better_key = self._last_updated is not None and not self._active.is_acknowledged
        if has_better_key and random.random() >= _ABSENT_READ_SHARE:
            return replace(operation, key=self._last_updated)
        return self._invoke(operation, self._active)

    def _choose_updated_key(self) -> _Key:
        """Return the key for the next update, and retire the active key if that update could hide a loss."""
        revisit = self._revisit
        if revisit is not None and self._may_update_revisit:
            self._revisit = None
            return revisit

        active = self._active
        if not active.updates:
            return active
        is_unsettled = self._updates_once or self._disruptions.is_unsettled
        if is_unsettled and self._unsettled_keys < MAX_UNSETTLED_KEYS:
            self._unsettled_keys += 1
            self._active = self._create_key(_Role.SINGLE)
        elif active.is_disturbed or active.role is not _Role.BUSY:
            self._active = self._create_key(next(self._roles))
        elif active.is_doubtful and self._doubtful_keys < _MAX_DOUBTFUL_KEYS:
            self._doubtful_keys += 1
            self._active = self._create_key(_Role.BUSY)
        return self._active

    def _suits(self, operation: Event, key: _Key) -> bool:
        """Return whether the operation can be the key's next update."""
        if self._use.single_update is not None and key.role is not _Role.BUSY:
            return operation.f == self._use.single_update
        return operation.f != self._use.read

    def _note_update(self, key: _Key, completion: Event) -> None:
        if completion.type == "fail":
            key.updates -= 1
        elif completion.type == "info":
            key.is_doubtful = self._use.fears_doubt
        else:
            self._note_acknowledgement(key)

    def _note_acknowledgement(self, key: _Key) -> None:
        self._last_updated = key.number
        if not key.is_acknowledged:
            key.is_acknowledged = True
            self._acknowledged.append(key.number)
            if key.role is _Role.REVISITED:
                self._revisits.append(key)

    def _invoke(self, operation: Event, key: _Key) -> Event:
        key.operations += 1
        self._pending[operation.process] = key
        return operation

    def _create_key(self, role: _Role) -> _Key:
        number = next(self._numbers)
        return _Key(number, role, self._use.generator(number))


def _draw(key: _Key, context: Context) -> tuple[Event, Generator]:
    """Return a possible next operation on the key, and the generator with which to continue if it is invoked."""
    step = key.generator.next(context)
    assert step is not None, "the operations on a key are endless"
    operation, rest = step
    assert isinstance(operation, Event), "a thread is free"
    return operation, rest
