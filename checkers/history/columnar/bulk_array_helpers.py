"""Bulk operations on integer columns, using numpy if it is installed and the column is large enough to benefit.

A `formula` is called with either integers or numpy arrays, so it may only use operators that work on both.
"""

import sys
from array import array
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import accumulate, compress, count
from operator import invert
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from splitbrain.checkers.budget import interruptible

if TYPE_CHECKING:
    Integers = array[int]

NUMPY_MIN_SIZE, NUMPY_IMPORT_MIN_SIZE = 100, 200_000  # in elements: if numpy is already imported, and if it is not


def _numpy_for_size(size: int) -> ModuleType | None:
    """Return the numpy module if it is installed and worth using for `size` elements, and None otherwise."""
    if size >= (NUMPY_MIN_SIZE if "numpy" in sys.modules else NUMPY_IMPORT_MIN_SIZE):
        with suppress(ImportError):
            import numpy

            return numpy
    return None


def _from_numpy(values: Any, typecode: str = "q") -> "Integers":  # noqa: ANN401  (an array of numpy)
    """Copy a numpy array into an `array.array` with this typecode."""
    return array(typecode, values.astype(typecode, copy=False).tobytes())


def gather(column: "Integers", indexes: Sequence[int]) -> "Integers":
    """Return the elements of the column at these indexes."""
    if np := _numpy_for_size(len(indexes)):
        return _from_numpy(np.take(np.asarray(column), indexes), column.typecode)
    return array(column.typecode, [column[index] for index in indexes])


def map_columns(formula: Callable[..., int], *columns: "Integers") -> "Integers":
    """Apply `formula` to each row, and return a column of the same type as the first."""
    if np := _numpy_for_size(len(columns[0])):
        return _from_numpy(formula(*map(np.asarray, columns)), columns[0].typecode)
    return array(columns[0].typecode, interruptible(map(formula, *columns)))


def indexes_where(formula: Callable[..., int], *columns: "Integers") -> "Integers":
    """Return the indexes of the rows for which `formula` is true."""
    if np := _numpy_for_size(len(columns[0])):
        return _from_numpy(np.flatnonzero(formula(*map(np.asarray, columns))))
    return array("q", compress(count(), map(formula, *columns)))


def select_indexes(wanted: Sequence[bool], column: "Integers") -> Sequence[int]:
    """Return the indexes of the elements n of the column for which `wanted[n]` is true."""
    if all(wanted):
        return range(len(column))
    return indexes_where(lambda flag: flag, gather(array("b", wanted), column)) if any(wanted) else ()


def first_indexes(column: "Integers") -> list[int]:
    """Return the index of each element's first occurrence, ascending. Elements must be small and non-negative."""
    if np := _numpy_for_size(size := len(column)):
        firsts = np.full(np.max(column) + 1, size)
        np.minimum.at(firsts, column, np.arange(size))
        return sorted(firsts[firsts < size].tolist())
    first = 0
    return [first := column.index(element, first) for element in dict.fromkeys(column)]


def pending_indexes(events: "Integers", operations: int) -> Sequence[int]:
    """Return the indexes of the operations that have a call but no return among `events`."""
    if np := _numpy_for_size(operations):
        codes = np.asarray(events)
        return _from_numpy(np.flatnonzero(np.bincount(np.maximum(codes, ~codes)) == 1))
    return sorted(set(range(operations)).difference(map(invert, interruptible(events))))


class Groups(NamedTuple):
    """A column whose elements are grouped. Group i is `column[bounds[i] : bounds[i + 1]]`."""

    column: "Integers"
    bounds: Sequence[int]

    def between(self, first: int, end: int) -> "Integers":
        """Return the concatenated elements of groups `first` to `end` (exclusive)."""
        return self.column[self.bounds[first] : self.bounds[end]]


def group_by_key(key: "Integers", events: "Integers", keys: int) -> tuple[Groups, Groups]:
    """Group the operation indexes and the events by key. Each key's events are renumbered as for its own `Columns`.

    The key with the fewest operations comes first.
    """
    if np := _numpy_for_size(len(key)):
        rank = np.argsort(np.argsort(np.bincount(key, minlength=keys), kind="stable"))
        owner, codes = rank.astype(np.min_scalar_type(keys))[key], np.asarray(events)  # short integers sort in O(n)
        operation, local_index = np.maximum(codes, ~codes), np.empty(len(key), "q")
        (indexes, index_bounds), (event_order, event_bounds) = (
            (np.argsort(owners, kind="stable"), np.append(0, np.cumsum(np.bincount(owners, minlength=keys))))
            for owners in (owner, owner[operation])
        )
        local_index[indexes] = np.arange(len(key)) - index_bounds[owner[indexes]]
        codes = np.where(codes < 0, ~local_index[operation], local_index[operation])
        return Groups(_from_numpy(indexes), _from_numpy(index_bounds)), Groups(
            _from_numpy(codes[event_order]), _from_numpy(event_bounds)
        )
    groups, local_index = [(array("q"), array("q")) for _ in interruptible(range(keys))], array("q")
    for code in interruptible(events):
        key_indexes, key_events = groups[key[code if code >= 0 else ~code]]
        if code >= 0:
            local_index.append(len(key_indexes))
            key_indexes.append(code)
        key_events.append(local_index[code] if code >= 0 else ~local_index[~code])
    groups.sort(key=lambda group: len(group[0]))
    return _concatenate([key_indexes for key_indexes, _ in groups]), _concatenate(
        [key_events for _, key_events in groups]
    )


def _concatenate(groups: "Sequence[Integers]") -> Groups:
    """Join the arrays into one column in which each is a group."""
    return Groups(array("q", b"".join(groups)), [*accumulate(map(len, groups), initial=0)])
