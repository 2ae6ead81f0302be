"""Compile the kernels of the frontier search with numba, and run them on one flat array."""

import os
from collections.abc import Callable
from functools import cache
from itertools import accumulate
from operator import mul
from pathlib import Path
from typing import Any

import numba
import numpy as np

from splitbrain.checkers.jit.numba_backend import Jit, compile_modules, jit_with_cache
from splitbrain.checkers.jit.python_backend import Integers
from splitbrain.checkers.linearizability.search.kernels import (
    bytecode,
    compiled_entry_points,
    dominance_and_beam,
    frontier,
    frontier_per_key,
    frontier_state_layout,
    reconstruct_witness,
    string_trie,
    transitions,
    vector_set,
)
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import (
    GROUP_AND_ROW,
    ROWS,
    SCALAR_COUNT,
    TRIE_WORDS,
    Sizes,
    Trie,
    compute_lengths,
    count_words,
)
from splitbrain.checkers.linearizability.search.kernels.python_search_arrays import Memory

MODULES = (
    frontier_state_layout,
    vector_set,
    bytecode,
    string_trie,
    transitions,
    dominance_and_beam,
    frontier,
    reconstruct_witness,
    frontier_per_key,
    compiled_entry_points,
)
ENTRY_POINTS = {"load_flat", "search_flat", "insert_transitions"}  # the functions that Python calls


def _choose_decorator(name: str) -> Jit:
    """Return the numba decorator for a function of the search. All but the bytecode interpreter are inlined."""
    njit: Callable[..., Jit] = numba.njit
    if name in ENTRY_POINTS:
        return jit_with_cache
    return njit(forceinline=name != bytecode.execute_program.__name__, no_cpython_wrapper=True)


KERNELS = compile_modules(MODULES, _choose_decorator)


@cache
def _is_cached_on_disk() -> bool:
    """Return whether numba's cache has machine code for the search that is newer than its source."""
    search: Any = KERNELS["search_flat"]
    if search.stats.cache_path is None:
        return False
    changed = os.path.getmtime(search.py_func.__code__.co_filename)
    return any(code.stat().st_mtime >= changed for code in Path(search.stats.cache_path).glob("*.search_flat-*.nbc"))


class FlatMemory(Memory):
    """The scalars and arrays of a compiled search, in one flat array. `Memory` documents the methods."""

    def __init__(self, sizes: Sizes) -> None:
        self._create_flat_array(sizes)
        s = self.scalars
        s.kinds, s.operations, s.all_events, s.keys, s.max_classes, s.slots, s.capacity = sizes

    @staticmethod
    def is_ready() -> bool:
        """Return whether the search is already compiled, in this process or in numba's cache on disk."""
        search: Any = KERNELS["search_flat"]
        return bool(search.signatures) or _is_cached_on_disk()

    @staticmethod
    def allocate_trie(nodes: int) -> Integers:
        return np.empty(TRIE_WORDS * nodes, dtype=np.int64)

    @staticmethod
    def view_trie(words: Integers) -> Trie:
        return Trie(*words.reshape(TRIE_WORDS, -1))

    @staticmethod
    def insert_transitions(table: Integers, keys: Integers, values: Integers) -> None:
        KERNELS["insert_transitions"](table, keys, values)

    def array(self, name: str) -> Integers:
        offsets, lengths = self._groups or self._locate_groups()
        group, row = GROUP_AND_ROW[name]
        begin = offsets[group] + row * lengths[group]
        return self._flat[begin : begin + lengths[group]]

    def load_history(
        self, flags: Integers, footprints: Integers, kind: Integers, key: Integers, events: Integers
    ) -> None:
        KERNELS["load_flat"](self._flat, flags, footprints, kind, key, events)

    def run(self, words: Integers, rows: Integers, flags: Integers, blob: Integers) -> int:
        status: int = KERNELS["search_flat"](self._flat, words, rows, flags, blob)
        return status

    def _allocate(self, sizes: Sizes) -> None:
        """Replace the flat array by a zeroed one of these sizes, keeping all scalars but `slots` and `capacity`."""
        old_scalars = self._flat[:SCALAR_COUNT]
        self._create_flat_array(sizes)
        self._flat[:SCALAR_COUNT] = old_scalars
        self.scalars.slots, self.scalars.capacity = sizes.slots, sizes.capacity

    def _create_flat_array(self, sizes: Sizes) -> None:
        """Replace the memory by one zeroed array for a search of these sizes, and point `scalars` into it."""
        self._sizes, self.words = sizes, count_words(sizes)
        self._flat = np.zeros(self.words, dtype=np.int64)
        self.scalars = compiled_entry_points.view_scalars(self._flat)
        self._groups: tuple[tuple[int, ...], tuple[int, ...]] | None = None

    def _locate_groups(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Return the offset of each group of arrays, and the length of its arrays."""
        lengths = compute_lengths(self._sizes)
        self._groups = tuple(accumulate(map(mul, ROWS, lengths), initial=SCALAR_COUNT)), lengths
        return self._groups
