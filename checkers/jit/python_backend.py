"""The plain Python backend, which runs kernels as they are, on lists. `numba_backend` overrides it.

A kernel is a function that uses only integers, loops and indexing, so that one source can be both interpreted and
compiled. A backend prepares kernels to run, and creates the arrays that they run on.
"""

from array import array
from collections.abc import Callable, MutableSequence
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    Words = array[int]

Integers = Any  # a list of integers, or a numpy array of machine words
Kernel = TypeVar("Kernel", bound=Callable[..., Any])


class Backend:
    """Runs kernels, and creates their arrays."""

    compiled = False
    word_bytes = 36  # a list element and the integer that it refers to

    def compile(self, kernel: Kernel) -> Kernel:
        """Return the kernel in the form in which this backend runs it."""
        return kernel

    def compile_inline(self, kernel: Kernel) -> Kernel:
        """Like `compile`, for a kernel that allocates nothing: its callees are inlined, without reference counts."""
        return kernel

    def filled(self, size: int, value: int) -> Integers:
        """Return an array of that size with every element set to `value`."""
        return [value] * size

    def array(self, values: Any) -> Integers:  # noqa: ANN401  (a list or an array)
        """Return a new array of these integers."""
        return list(values)

    def view(self, values: Any) -> Integers:  # noqa: ANN401  (an array of machine words)
        """Return a read-only view of an `array.array` for kernels."""
        return values

    def view_bytes(self, blob: bytes | bytearray) -> Integers:
        """Return a read-only view of bytes for kernels."""
        return blob

    def writable_view(self, values: Integers) -> MutableSequence[int]:
        """Return a view of a kernel's array through which Python reads and writes single elements quickly."""
        same: list[int] = values
        return same

    def gather(self, values: Integers, indexes: Integers) -> Integers:
        """Return the values at these indexes."""
        return [values[index] for index in indexes]

    def to_list(self, values: Integers) -> list[int]:
        """Return the elements as a list of Python integers."""
        return list(values)

    def to_words(self, values: Integers) -> "Words":
        """Return the elements as an `array.array` of machine words."""
        return array("q", values)

    def renumber(self, *columns: "Words") -> tuple[Integers, int]:
        """Return the concatenated columns with the distinct values numbered from 0, and how many there are."""
        numbers: dict[int, int] = {}
        return [numbers.setdefault(value, len(numbers)) for column in columns for value in column], len(numbers)

    def argsort(self, *keys: Integers) -> Integers:
        """Return the indexes sorted by the first key, then by the next. O(n log n)."""
        rows = list(zip(*keys, strict=True))
        return sorted(range(len(rows)), key=rows.__getitem__)

    def partition_intervals(self, starts: Integers, ends: Integers) -> tuple[Integers, Integers]:
        """Return the indexes where start < end, sorted by start, and all other indexes, sorted by end."""
        indexes = range(len(starts))
        forwards = sorted((index for index in indexes if starts[index] < ends[index]), key=starts.__getitem__)
        backwards = sorted((index for index in indexes if starts[index] >= ends[index]), key=ends.__getitem__)
        return forwards, backwards
