"""Whole columns of integers at once: by numpy where that is installed and pays off, and else one by one.

A `formula` gets either integers or arrays of them, so that it may use only operators that work on both.
"""

import sys
from array import array
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import accumulate, compress, count
from operator import invert
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from splitbrain.checkers.budget import paced

if TYPE_CHECKING:
    Integers = array[int]

WORTH_CALLING, WORTH_LOADING = 100, 200_000  # elements


def _numpy(size: int) -> ModuleType | None:
    if size >= (WORTH_CALLING if "numpy" in sys.modules else WORTH_LOADING):
        with suppress(ImportError):
            import numpy

            return numpy
    return None


def _column(values: Any, typecode: str = "q") -> "Integers":  # noqa: ANN401  (an array of numpy)
    return array(typecode, values.astype(typecode, copy=False).tobytes())


def gathered(column: "Integers", places: Sequence[int]) -> "Integers":
    """Return the elements at these places."""
    if np := _numpy(len(places)):
        return _column(np.take(np.asarray(column), places), column.typecode)
    return array(column.typecode, [column[place] for place in places])


def computed(formula: Callable[..., int], *columns: "Integers") -> "Integers":
    """Return the result for each row, in a column of the same type as the first."""
    if np := _numpy(len(columns[0])):
        return _column(formula(*map(np.asarray, columns)), columns[0].typecode)
    return array(columns[0].typecode, paced(map(formula, *columns)))


def where(formula: Callable[..., int], *columns: "Integers") -> "Integers":
    """Return the places of the rows for which it is true."""
    if np := _numpy(len(columns[0])):
        return _column(np.flatnonzero(formula(*map(np.asarray, columns))))
    return array("q", compress(count(), map(formula, *columns)))


def chosen(wanted: Sequence[bool], column: "Integers") -> Sequence[int]:
    """Return the places of the elements n for which `wanted[n]` is true."""
    if all(wanted):
        return range(len(column))
    return where(lambda flag: flag, gathered(array("b", wanted), column)) if any(wanted) else ()


def first_places(column: "Integers") -> list[int]:
    """Return where each element occurs first, in ascending order. Elements are small, and not negative."""
    if np := _numpy(size := len(column)):
        firsts = np.full(np.max(column) + 1, size)
        np.minimum.at(firsts, column, np.arange(size))
        return sorted(firsts[firsts < size].tolist())
    first = 0
    return [first := column.index(element, first) for element in dict.fromkeys(column)]


def unreturned(events: "Integers", operations: int) -> Sequence[int]:
    """Return the places of the operations that have only one of these events."""
    if np := _numpy(operations):
        codes = np.asarray(events)
        return _column(np.flatnonzero(np.bincount(np.maximum(codes, ~codes)) == 1))
    return sorted(set(range(operations)).difference(map(invert, paced(events))))


class Groups(NamedTuple):
    """A column whose elements are grouped, where each group begins, and where the last one ends."""

    column: "Integers"
    bounds: Sequence[int]

    def between(self, first: int, end: int) -> "Integers":
        return self.column[self.bounds[first] : self.bounds[end]]


def grouped(key: "Integers", events: "Integers", keys: int) -> tuple[Groups, Groups]:
    """Return the places of the operations on each key, and their events as `Columns` of only these would have them.

    The key with the fewest operations comes first.
    """
    if np := _numpy(len(key)):
        rank = np.argsort(np.argsort(np.bincount(key, minlength=keys), kind="stable"))
        owner, codes = rank.astype(np.min_scalar_type(keys))[key], np.asarray(events)  # short integers sort in O(n)
        operation, new = np.maximum(codes, ~codes), np.empty(len(key), "q")
        (places, firsts), (moments, begins) = (
            (np.argsort(its, kind="stable"), np.append(0, np.cumsum(np.bincount(its, minlength=keys))))
            for its in (owner, owner[operation])
        )
        new[places] = np.arange(len(key)) - firsts[owner[places]]
        codes = np.where(codes < 0, ~new[operation], new[operation])
        return Groups(_column(places), _column(firsts)), Groups(_column(codes[moments]), _column(begins))
    groups, new = [(array("q"), array("q")) for _ in paced(range(keys))], array("q")
    for code in paced(events):
        mine, theirs = groups[key[code if code >= 0 else ~code]]
        if code >= 0:
            new.append(len(mine))
            mine.append(code)
        theirs.append(new[code] if code >= 0 else ~new[~code])
    groups.sort(key=lambda its: len(its[0]))
    return _joined([mine for mine, _ in groups]), _joined([theirs for _, theirs in groups])


def _joined(groups: "Sequence[Integers]") -> Groups:
    return Groups(array("q", b"".join(groups)), [*accumulate(map(len, groups), initial=0)])
