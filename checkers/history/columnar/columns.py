"""Operations as columns of integers, which is how engines read a history.

Operations that no model can distinguish are of one *kind*. Each kind is stored once, and referred to by number.
"""

from abc import abstractmethod
from array import array
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.columnar.arrays import gathered, unreturned
from splitbrain.checkers.history.operation import NEVER, Key, Operation, kind_key

MOST_CACHED: Final = 50_000  # operations of a history that are kept once they have been built


class LazyOperations(Sequence[Operation]):
    """Operations that are built whenever they are asked for, as in long histories: see
    `checkers.history.columnar.operations`.
    """

    @abstractmethod
    def at(self, places: Sequence[int]) -> "LazyOperations":
        """Return the operations at these places."""

    @abstractmethod
    def until(self, count: int, rank: int) -> "LazyOperations":
        """Return the first operations as they stood at that rank: those that returned later are unfinished."""

    @property
    @abstractmethod
    def examples(self) -> Sequence[Operation]:
        """One operation for all that differ only in values, process, key and time."""


def cached(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Return a list of lazy operations if they are few, so that they are built only once."""
    return list(operations) if isinstance(operations, LazyOperations) and len(operations) <= MOST_CACHED else operations


class Columns:
    """The columns of a history. Operations are numbered in order of their calls.

    `kinds` has one operation of each kind and `names` their keys; `kind` says which kind each operation is of, and
    `key` which of the `keys` it is on. `events` are the calls and returns in order: n for the call of operation n, ~n
    for its return. In a long history every operation may be of its own
    kind, so that kinds are determined on first use; `counted` says whether they have been.
    """

    names: list[object]
    kinds: list[Operation]
    kind: "array[int]"

    def __init__(
        self,
        operations: Sequence[Operation],
        keys: list[Key],
        key: "array[int]",
        events: "array[int]",
        kinds: "Kinds | None" = None,
    ) -> None:
        self.keys, self.key, self.events = keys, key, events
        self._operations = operations
        if kinds is not None:
            self.names, self.kinds, self.kind = kinds

    def __getattr__(self, name: str) -> object:
        """Determine the kinds on first use."""
        if name not in Kinds._fields:
            raise AttributeError(name)
        self.names, self.kinds, self.kind = Kinds.of(self._operations)
        return self.__dict__[name]

    @property
    def counted(self) -> bool:
        """Whether the kinds have been determined."""
        return "kinds" in self.__dict__

    @property
    def examples(self) -> Sequence[Operation]:
        """Enough operations to see which fields there are: one of each kind, if kinds have been determined."""
        if self.counted:
            return self.kinds
        return self._operations.examples if isinstance(self._operations, LazyOperations) else self._operations

    @classmethod
    def of(cls, operations: Sequence[Operation], events: "array[int]") -> "Columns":
        """Return the columns of operations in order of their calls, given their events. O(n)."""
        keys: dict[Key, int] = {}
        key = array("q", [keys.setdefault(operation.key, len(keys)) for operation in operations])
        return cls(operations, list(keys), key, events)

    def part(self, operations: Sequence[Operation], places: Sequence[int]) -> "Columns":
        """Return the columns of only these operations, which are at these places. O(n)."""
        new = array("q", [-1]) * len(self.key)
        for number, place in enumerate(places):
            new[place] = number
        events = array("q")
        for code in paced(self.events):
            if code >= 0:
                if new[code] >= 0:
                    events.append(new[code])
            elif new[~code] >= 0:
                events.append(~new[~code])
        return self.at(operations, places, events)

    def at(self, operations: Sequence[Operation], places: Sequence[int], events: "array[int]") -> "Columns":
        """Return the columns of these operations, given their places and events, without the kinds and
        keys of others.
        """
        keys, key = _renumbered(self.key, places)
        kinds = self._kinds_at(places) if self.counted else None
        return Columns(operations, [self.keys[number] for number in keys], key, events, kinds)

    def _kinds_at(self, places: Sequence[int]) -> "Kinds":
        kinds, kind = _renumbered(self.kind, places)
        return Kinds(
            names=[self.names[number] for number in kinds],
            kinds=[self.kinds[number] for number in kinds],
            kind=kind,
        )

    def prefix(self, operations: Sequence[Operation], last: int) -> "Columns":
        """Return the columns of the first operations, as they are given, and of the events up to `last`."""
        events, key = self.events[: self.events.index(last) + 1], self.key[: len(operations)]
        kinds = self._kinds_of_prefix(operations, events) if self.counted else None
        return Columns(operations, self.keys, key, events, kinds)

    def _kinds_of_prefix(self, operations: Sequence[Operation], events: "array[int]") -> "Kinds":
        numbers = {name: number for number, name in enumerate(paced(self.names))}
        kinds, kind = [*self.kinds], self.kind[: len(operations)]
        for place in paced(unreturned(events, len(operations))):
            operation = operations[place]
            kind[place] = numbers.setdefault(kind_key(operation), len(kinds))
            if kind[place] == len(kinds):
                kinds.append(operation)
        return Kinds([*numbers], kinds, kind)


class Kinds(NamedTuple):
    """The kinds of operations; see `Columns`."""

    names: list[object]
    kinds: list[Operation]
    kind: "array[int]"

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> "Kinds":
        """Return the kinds of these operations. O(n)."""
        numbers: dict[object, int] = {}
        kinds: list[Operation] = []
        kind = array("q")
        for operation in paced(operations):
            number = numbers.setdefault(kind_key(operation), len(kinds))
            if number == len(kinds):
                kinds.append(operation)
            kind.append(number)
        return cls(list(numbers), kinds, kind)


def _renumbered(column: "array[int]", places: Sequence[int]) -> "tuple[dict[int, int], array[int]]":
    """Return new numbers for the values of the column at these places, and the column in terms of them."""
    found = gathered(column, places)
    if found and found == found[:1] * len(found):
        return {found[0]: 0}, array("q", [0]) * len(found)
    numbers = {number: new for new, number in enumerate(dict.fromkeys(found))}
    return numbers, array("q", [numbers[number] for number in found])


def taken(operations: Sequence[Operation], places: Sequence[int]) -> Sequence[Operation]:
    """Return the operations at these places."""
    if isinstance(operations, LazyOperations):
        return operations.at(places)
    return [operations[place] for place in places]


def events_by_rank(operations: Sequence[Operation]) -> "array[int]":
    """Return the calls and returns of ranked operations in order. O(n log n)."""
    ranks = [(operation.call_rank, place) for place, operation in enumerate(paced(operations))]
    ranks += [(one.return_rank, ~place) for place, one in enumerate(paced(operations)) if one.return_rank != NEVER]
    ranks.sort()
    return array("q", [code for _, code in ranks])
