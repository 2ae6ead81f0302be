"""The types of kernels. `scripts/compile_kernels.py` gives each the C type that its comment names."""

from array import array
from typing import TYPE_CHECKING, Any

Word = int  # long long
Bool = bool  # int
Object = Any  # any Python object
Bytes = bytes | bytearray  # a view of unsigned char
WritableBytes = bytearray
if TYPE_CHECKING:
    Words = array[int]  # a view of long long: an array("q")
    HalfWords = array[int]  # a view of int: an array("i")
else:
    Words = HalfWords = array

WORD_BYTES = 8
_ZERO = array("q", [0])
ONE = 1
"""Shift this instead of a literal 1, which has only 32 bits in C."""


def make_array(size: int, value: int = 0) -> Words:
    """Return an array of that size with every element set to `value`."""
    return (array("q", [value]) if value else _ZERO) * size
