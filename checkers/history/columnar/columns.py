"""Operations as columns of integers, the form in which engines read a history.

A *kind* is an equivalence class of operations that no model can distinguish. Each kind is stored once, and referred to
by number.
"""

from abc import abstractmethod
from array import array
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.arrays import as_words, gather, renumber
from splitbrain.checkers.history.columnar.kernels import find_pending, select_events
from splitbrain.checkers.history.operation import NEVER, Key, Operation, kind_key
from splitbrain.checkers.kernels.c_types import make_array

MAX_CACHED_OPERATIONS: Final = 50_000  # longer histories build an Operation on each access


class LazyOperations(Sequence[Operation]):
    """A sequence that builds each operation on access, for long histories. See `columnar.operations`."""

    @abstractmethod
    def at(self, indexes: Sequence[int]) -> "LazyOperations":
        """Return the operations at these indexes."""

    @abstractmethod
    def until(self, count: int, rank: int) -> "LazyOperations":
        """Return the first `count` operations as of `rank`: those that returned later are indeterminate."""

    @property
    @abstractmethod
    def examples(self) -> Sequence[Operation]:
        """One representative of each group of operations that differ only in values, process, key and time."""

    @abstractmethod
    def group_identical(self) -> "tuple[LazyOperations, array[int]]":
        """Return the first of each group of operations that were recorded alike, and the group of each operation.

        The operations of a group are of one kind. Several groups may be of the same kind.
        """


def materialize_if_short(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Turn a short lazy sequence into a list, so that each operation is built only once."""
    return (
        list(operations)
        if isinstance(operations, LazyOperations) and len(operations) <= MAX_CACHED_OPERATIONS
        else operations
    )


class Columns:
    """The columns of a history. Operations are numbered in call order.

    `kinds` holds one operation of each kind, and `names` the `kind_key` of each. For operation n, `kind[n]` is an index
    into `kinds`, and `key[n]` an index into `keys`. `events` lists the calls and returns in order: n for the call of
    operation n, ~n for its return.

    In a long history every operation may be of a different kind, so kinds are computed on first use. `has_kinds` says
    whether that has happened.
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
        self.keys = keys
        self.key = key
        self.events = events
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
    def has_kinds(self) -> bool:
        """Whether the operations have already been grouped into kinds (see `kind_key`)."""
        return "kinds" in self.__dict__

    @property
    def examples(self) -> Sequence[Operation]:
        """Enough operations to show which fields occur: one of each kind, if kinds have been computed."""
        if self.has_kinds:
            return self.kinds
        return self._operations.examples if isinstance(self._operations, LazyOperations) else self._operations

    @classmethod
    def of(cls, operations: Sequence[Operation], events: "array[int]") -> "Columns":
        """Return the columns of operations in order of their calls, given their events. O(n)."""
        keys: dict[Key, int] = {}
        key = array("q", [keys.setdefault(operation.key, len(keys)) for operation in operations])
        return cls(operations, list(keys), key, events)

    def part(self, operations: Sequence[Operation], indexes: Sequence[int]) -> "Columns":
        """Return the columns of a subset of the operations, given with their indexes. O(n)."""
        events = make_array(2 * len(indexes))
        events = events[: select_events(self.events, as_words(indexes), len(self.key), events)]
        return self.at(operations, indexes, events)

    def at(self, operations: Sequence[Operation], indexes: Sequence[int], events: "array[int]") -> "Columns":
        """Like `part`, but with the subset's events already computed. Unused kinds and keys are dropped."""
        key, keys = _renumber(self.key, indexes)
        kinds = self._select_kinds(indexes) if self.has_kinds else None
        return Columns(operations, [self.keys[number] for number in keys], key, events, kinds)

    def _select_kinds(self, indexes: Sequence[int]) -> "Kinds":
        """Return the kinds of only the operations at these indexes, renumbered from 0."""
        kind, kinds = _renumber(self.kind, indexes)
        return Kinds(
            names=[self.names[number] for number in kinds],
            kinds=[self.kinds[number] for number in kinds],
            kind=kind,
        )

    def prefix(self, operations: Sequence[Operation], last: int) -> "Columns":
        """Return the columns of a prefix, given its operations and the code of its `last` event."""
        events = self.events[: self.events.index(last) + 1]
        key = self.key[: len(operations)]
        kinds = self._compute_kinds_of_prefix(operations, events) if self.has_kinds else None
        keys = self.keys[: max(key, default=-1) + 1]  # they are numbered in order of their first calls
        return Columns(operations, keys, key, events, kinds)

    def _compute_kinds_of_prefix(self, operations: Sequence[Operation], events: "array[int]") -> "Kinds":
        """Return the kinds of a prefix's operations. Those pending at its end count as indeterminate."""
        numbers = {name: number for number, name in enumerate(interruptible(self.names))}
        kinds = [*self.kinds]
        kind = self.kind[: len(operations)]
        for index in interruptible(find_pending(events, len(operations))):
            operation = operations[index]
            kind[index] = numbers.setdefault(kind_key(operation), len(kinds))
            if kind[index] == len(kinds):
                kinds.append(operation)
        return Kinds([*numbers], kinds, kind)


class Kinds(NamedTuple):
    """The kinds of operations; see `Columns`."""

    names: list[object]
    kinds: list[Operation]
    kind: "array[int]"

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> "Kinds":
        """Group the operations into kinds, within which no model can tell them apart. O(n)."""
        if not isinstance(operations, LazyOperations):
            return cls._compare_all(operations)
        firsts, group = operations.group_identical()  # far quicker than building every operation
        kinds = cls._compare_all(firsts)
        return kinds._replace(kind=gather(kinds.kind, group))

    @classmethod
    def _compare_all(cls, operations: Iterable[Operation]) -> "Kinds":
        """Group the operations by `kind_key`."""
        numbers: dict[object, int] = {}
        kinds: list[Operation] = []
        kind = array("q")
        for operation in interruptible(operations):
            number = numbers.setdefault(kind_key(operation), len(kinds))
            if number == len(kinds):
                kinds.append(operation)
            kind.append(number)
        return cls(list(numbers), kinds, kind)


def _renumber(column: "array[int]", indexes: Sequence[int]) -> "tuple[array[int], list[int]]":
    """Renumber the column's values at these indexes from 0. Return the new column, and the value of each number."""
    values = gather(column, indexes)
    if values and values == values[:1] * len(values):
        return make_array(len(values)), [values[0]]
    return renumber(values)


def select_operations(operations: Sequence[Operation], indexes: Sequence[int]) -> Sequence[Operation]:
    """Return the operations at these indexes, lazily if `operations` is lazy."""
    if isinstance(operations, LazyOperations):
        return operations.at(indexes)
    return [operations[index] for index in indexes]


def events_by_rank(operations: Sequence[Operation]) -> "array[int]":
    """Return the calls and returns of ranked operations in order. O(n log n)."""
    ranks = [(operation.call_rank, index) for index, operation in enumerate(interruptible(operations))]
    ranks += [(op.return_rank, ~index) for index, op in enumerate(interruptible(operations)) if op.return_rank != NEVER]
    ranks.sort()
    return array("q", [code for _, code in ranks])
