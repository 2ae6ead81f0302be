"""Bulk operations on columns of integers."""

from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate, compress, count
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar import kernels
from splitbrain.checkers.kernels.c_types import Words, make_array

if TYPE_CHECKING:
    Integers = array[int]

Value = TypeVar("Value")

MIN_KERNEL_SIZE = 64  # for fewer elements, calling a kernel takes longer than the loop


def as_words(integers: Iterable[int]) -> Words:
    """Return the integers as an array of words, which kernels take. If they already are one, it is not copied."""
    if isinstance(integers, array) and integers.typecode == "q":
        return integers
    if isinstance(integers, array) and integers.typecode == "i":
        words = make_array(len(integers))
        kernels.widen(integers, words)
        return words
    return array("q", integers)


def gather(column: Sequence[int], indexes: Sequence[int]) -> "Integers":
    """Return the elements of the column at these indexes, in an array of the same type or else of words."""
    typecode = column.typecode if isinstance(column, array) else "q"
    if len(indexes) < MIN_KERNEL_SIZE or typecode not in "qi" or not isinstance(column, array):
        return array(typecode, [column[index] for index in indexes])
    output = array(typecode, [0]) * len(indexes)
    kernel = kernels.gather_words if typecode == "q" else kernels.gather_half_words
    kernel(column, as_words(indexes), output)
    return output


def map_columns(formula: Callable[..., int], *columns: "Integers") -> "Integers":
    """Apply `formula` to each row, and return a column of the same type as the first."""
    return array(columns[0].typecode, interruptible(map(formula, *columns)))


def indexes_where(formula: Callable[..., int], *columns: "Integers") -> Words:
    """Return the indexes of the rows for which `formula` is true."""
    return array("q", compress(count(), map(formula, *columns)))


def select_indexes(wanted: Sequence[bool], column: "Integers") -> Sequence[int]:
    """Return the indexes of the elements n of the column for which `wanted[n]` is true."""
    if all(wanted):
        return range(len(column))
    if not any(wanted):
        return ()
    indexes = make_array(len(column))
    return indexes[: kernels.find_wanted(as_words(wanted), as_words(column), indexes)]


def first_indexes(numbers: Words, distinct: int) -> Words:
    """Return the index of the first occurrence of each number in a column from `renumber`."""
    indexes = make_array(distinct)
    kernels.find_first_indexes(numbers, indexes)
    return indexes


def renumber(values: Iterable[Value]) -> tuple[Words, list[Value]]:
    """Return the values numbered from 0 in order of appearance, and the value of each number."""
    numbers: defaultdict[Value, int] = defaultdict(count().__next__)
    return array("q", map(numbers.__getitem__, values)), [*numbers]


def sort_indexes(indexes: Iterable[int], keys: Words) -> Words:
    """Return the indexes sorted by their keys. The sort is stable."""
    return array("q", sorted(indexes, key=keys.__getitem__))


class Groups(NamedTuple):
    """A column whose elements are grouped. Group i is `column[bounds[i] : bounds[i + 1]]`."""

    column: Words
    bounds: Sequence[int]

    def between(self, first: int, end: int) -> Words:
        """Return the concatenated elements of groups `first` to `end` (exclusive)."""
        return self.column[self.bounds[first] : self.bounds[end]]


def group_by_key(key: Words, events: Words, keys: int) -> tuple[Groups, Groups]:
    """Group the operation indexes and the events by key. Each key's events are renumbered as for its own `Columns`.

    The key with the fewest operations comes first.
    """
    operation_counts = make_array(keys)
    event_counts = make_array(keys)
    kernels.count_by_key(key, events, operation_counts, event_counts)
    by_size = sort_indexes(range(keys), operation_counts)
    rank = sort_indexes(range(keys), by_size)
    indexes = Groups(make_array(len(key)), as_words(accumulate(gather(operation_counts, by_size), initial=0)))
    key_events = Groups(make_array(len(events)), as_words(accumulate(gather(event_counts, by_size), initial=0)))
    kernels.distribute_by_key(
        key, events, gather(indexes.bounds, rank), gather(key_events.bounds, rank), indexes.column, key_events.column
    )
    return indexes, key_events
