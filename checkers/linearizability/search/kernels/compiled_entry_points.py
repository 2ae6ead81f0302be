"""The entry points of the compiled search, which keeps its scalars and all its arrays in one flat array.

Compiled code pays for unpacking every array that Python passes to it. One array is cheap, and computing the addresses
of its parts is free.
"""

import ctypes
from collections import namedtuple
from collections.abc import Callable
from typing import Any

import numpy as np
from numba import types
from numba.extending import intrinsic as numba_intrinsic

from splitbrain.checkers.jit.python_backend import Integers
from splitbrain.checkers.linearizability.search.kernels.frontier_per_key import load_history, search_keys
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import (
    CELL_WORDS,
    ROWS,
    SCALAR_COUNT,
    SCALAR_NAMES,
    SEARCH_NAMES,
    TRIE_WORDS,
    Scalars,
    Sizes,
    Trie,
    compute_lengths,
)

Numba = Any  # numba's types, and the code that it generates
intrinsic: Callable[..., Numba] = numba_intrinsic


class WordScalars(ctypes.Structure):
    """The scalars, as they are laid out in the first words of the array."""

    _fields_ = [(name, ctypes.c_int64) for name in SCALAR_NAMES]


RECORD = np.dtype(WordScalars)
_named_tuple: Callable[..., Any] = namedtuple
Arrays = _named_tuple("Arrays", SEARCH_NAMES)


def view_scalars(memory: Integers) -> Scalars:
    """Return a readable and writable view of the scalars in a flat array."""
    view: Any = WordScalars.from_buffer(memory)
    scalars: Scalars = view
    return scalars


def load_flat(
    memory: Integers, flags: Integers, footprints: Integers, kind: Integers, key: Integers, events: Integers
) -> None:
    """Call `frontier_per_key.load_history` on the search in the flat array."""
    scalars, unused = memory[:SCALAR_COUNT].view(RECORD)[0], element_address(memory, 0)
    sizes = Sizes(
        scalars.kinds,
        scalars.operations,
        scalars.all_events,
        scalars.keys,
        scalars.max_classes,
        scalars.slots,
        scalars.capacity,
    )
    arrays = Arrays(
        scalars,
        unused,
        Trie(unused, unused, unused, unused),
        unused,
        unused,
        unused,
        *array_addresses(memory, compute_lengths(sizes)),
    )
    load_history(arrays, flags, footprints, kind, key, events)


def search_flat(memory: Integers, words: Integers, rows: Integers, flags: Integers, blob: Integers) -> int:
    """Call `frontier_per_key.search_keys` on the flat array's search. `words` is the transition table or the trie."""
    scalars, nodes = memory[:SCALAR_COUNT].view(RECORD)[0], len(words) // TRIE_WORDS
    scalars.table_cells, scalars.trie_capacity = len(words) // CELL_WORDS, nodes
    trie = Trie(
        element_address(words, 0),
        element_address(words, nodes),
        element_address(words, 2 * nodes),
        element_address(words, 3 * nodes),
    )
    sizes = Sizes(
        scalars.kinds,
        scalars.operations,
        scalars.all_events,
        scalars.keys,
        scalars.max_classes,
        scalars.slots,
        scalars.capacity,
    )
    model_arrays = (
        element_address(words, 0),
        trie,
        element_address(rows, 0),
        element_address(flags, 0),
        element_address(blob, 0),
    )
    return search_keys(Arrays(scalars, *model_arrays, *array_addresses(memory, compute_lengths(sizes))))


@intrinsic
def element_address(_: Numba, array: Numba, begin: Numba) -> Numba:
    """Return the address of `array[begin]`, which kernels can index like a list."""

    def generate(context: Numba, builder: Numba, signature: Numba, values: Numba) -> Numba:
        return builder.gep(context.make_array(array)(context, builder, values[0]).data, [values[1]])

    return types.CPointer(array.dtype)(array, types.intp), generate  # type: ignore[no-untyped-call]


@intrinsic
def array_addresses(_: Numba, memory: Numba, lengths: Numba) -> Numba:
    """Return the addresses of the arrays of a search in flat memory, given the length of each group."""
    address = types.CPointer(memory.dtype)  # type: ignore[no-untyped-call]
    result_type = types.UniTuple(address, sum(ROWS))  # type: ignore[no-untyped-call]

    def generate(context: Numba, builder: Numba, signature: Numba, values: Numba) -> Numba:
        data = context.make_array(memory)(context, builder, values[0]).data
        begin, addresses = context.get_constant(types.intp, SCALAR_COUNT), []
        for group, rows in enumerate(ROWS):
            length = builder.extract_value(values[1], group)
            for _ in range(rows):
                addresses.append(builder.gep(data, [begin]))
                begin = builder.add(begin, length)
        return context.make_tuple(builder, result_type, addresses)

    return result_type(memory, lengths), generate
