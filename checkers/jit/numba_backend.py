"""The integer loops compiled by numba, and the numpy arrays that they run on.

Only this module and `checkers.linearizability.search.kernels.flat_memory` import numba, and `checkers.jit.loader` loads
them when that pays off. The functions of the modules below are compiled as they are. numba caches the machine code of
those that Python calls on disk, so that only the first run waits for the compiler.
"""

import os
import sys
from array import array
from collections.abc import Callable, MutableSequence
from functools import cache, cached_property
from itertools import accumulate
from operator import mul
from pathlib import Path
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, cast

import numba
import numpy as np
from numba.core import event

from splitbrain.checkers.budget import paced, pause_clock, resume_clock
from splitbrain.checkers.jit.backend import Functions, Loop, Loops
from splitbrain.checkers.linearizability.register import zones_kernel
from splitbrain.checkers.linearizability.search.kernels import (
    arrays,
    bytecode,
    dominance,
    flat_memory,
    frontier,
    per_key,
    string_trie,
    transitions,
    vector_set,
    witness,
)
from splitbrain.checkers.linearizability.search.kernels.arrays import (
    PLACE,
    REGISTERS,
    ROWS,
    TRIE_WORDS,
    Integers,
    Sizes,
    Trie,
    lengths,
    words,
)
from splitbrain.checkers.linearizability.search.kernels.flat_memory import registers_in
from splitbrain.checkers.linearizability.search.kernels.memory import Memory

if TYPE_CHECKING:
    Words = array[int]

SEARCH = (arrays, vector_set, bytecode, string_trie, transitions, dominance, frontier, witness, per_key, flat_memory)
CALLED = {"fill_in", "run_in", "insert"}  # from Python

Jit = Callable[[Any], Any]


class _CompilerWait(event.Listener):
    """Keeps compilation out of the time budget.

    numba holds its compiler lock to compile and to load cached code, and reports it in the thread that asks for it.
    """

    def on_start(self, event: object) -> None:
        pause_clock()

    def on_end(self, event: object) -> None:
        resume_clock()


event.register("numba:compiler_lock", _CompilerWait())  # type: ignore[no-untyped-call]


@numba.njit(inline="always")
def _unpaced(items: Integers) -> Integers:
    """Stand in for `budget.paced`: a compiled pass is over too soon to need the clock."""
    return items


def _compile(modules: tuple[ModuleType, ...], jit: Callable[[str], Jit]) -> Functions:
    """Return the functions of the modules, compiled to call each other. The modules stay as they are."""
    ours = {module.__name__ for module in modules}
    names = {name: value for module in modules for name, value in vars(module).items()}
    names["paced"] = _unpaced
    # numba recompiles a function when its own file changes, but this one includes functions from all modules
    newest = max((str(module.__file__) for module in modules), key=os.path.getmtime)
    for name, function in list(names.items()):
        if isinstance(function, FunctionType) and function.__module__ in ours:
            copy = FunctionType(function.__code__.replace(co_filename=newest), names, name)
            copy.__module__, copy.__qualname__ = function.__module__, function.__qualname__
            names[name] = jit(name)(copy)
    return names


def _cached(function: Callable[..., Any], /, **options: bool) -> object:
    """Return the compiled function. Its machine code is kept on disk if numba finds a directory that it can write."""
    njit: Callable[..., Jit] = numba.njit
    try:
        return njit(cache=True, **options)(function)
    except RuntimeError:  # installed by root, say, and run by a user without a home
        return njit(**options)(function)


def _jit_search(name: str) -> Jit:
    """Return how to compile a function of the search."""
    njit: Callable[..., Jit] = numba.njit
    return _cached if name in CALLED else njit(forceinline=name != "execute", no_cpython_wrapper=True)


@cache
def _compile_alone(module: str, **options: bool) -> Functions:
    return _compile(_with_callees(sys.modules[module]), lambda _: lambda function: _cached(function, **options))


def _with_callees(module: ModuleType) -> tuple[ModuleType, ...]:
    """Return the modules of loops from which this one imports functions, directly or not, and then itself."""
    names = {one.__module__ for one in vars(module).values() if isinstance(one, FunctionType)} - {module.__name__}
    called = [
        sys.modules[name] for name in sorted(names) if name.startswith("splitbrain.") and name != paced.__module__
    ]
    return (*(one for other in called for one in _with_callees(other)), module)


class Compiled(Loops):
    """The compiled loops, and numpy arrays of machine words for them."""

    compiled = True
    word_bytes = 8
    search = _compile(SEARCH, _jit_search)
    register = _compile((zones_kernel,), lambda _: _cached)

    @property
    def has_search(self) -> bool:
        run: Any = self.search["run_in"]
        return bool(run.signatures) or self._has_search_on_disk

    @cached_property
    def _has_search_on_disk(self) -> bool:
        run: Any = self.search["run_in"]
        if run.stats.cache_path is None:
            return False
        changed = os.path.getmtime(run.py_func.__code__.co_filename)
        return any(code.stat().st_mtime >= changed for code in Path(run.stats.cache_path).glob("*.run_in-*.nbc"))

    def of(self, loop: Loop) -> Loop:
        return cast(Loop, _compile_alone(loop.__module__)[loop.__name__])

    def lean(self, loop: Loop) -> Loop:
        return cast(Loop, _compile_alone(loop.__module__, forceinline=True, _nrt=False)[loop.__name__])

    def shared(self, values: Integers) -> MutableSequence[int]:
        return cast(MutableSequence[int], memoryview(values))

    def memory(self, sizes: Sizes) -> Memory:
        return FlatMemory(sizes)

    def trie_words(self, nodes: int) -> Integers:
        return np.empty(TRIE_WORDS * nodes, dtype=np.int64)

    def trie(self, words: Integers) -> Trie:
        return Trie(*words.reshape(TRIE_WORDS, -1))

    def filled(self, size: int, value: int) -> Integers:
        return np.full(size, value, dtype=np.int64) if value else np.zeros(size, dtype=np.int64)

    def array(self, values: Any) -> Integers:  # noqa: ANN401
        if isinstance(values, range):  # which numpy would read one by one
            return np.arange(values.start, values.stop, values.step, dtype=np.int64)
        return np.array(values, dtype=np.int64)

    def view(self, values: Any) -> Integers:  # noqa: ANN401
        return np.frombuffer(values, dtype=f"i{values.itemsize}")

    def bytes_of(self, blob: bytes | bytearray) -> Integers:
        return np.frombuffer(blob or b"\0", dtype=np.uint8)

    def gather(self, values: Integers, places: Integers) -> Integers:
        return np.asarray(values, dtype=np.int64)[places]

    def listed(self, values: Integers) -> list[int]:
        found: list[int] = values.tolist()
        return found

    def words(self, values: Integers) -> "Words":
        return array("q", np.ascontiguousarray(values, dtype=np.int64).tobytes())

    def numbered(self, *columns: "Words") -> tuple[Integers, int]:
        different, numbers = np.unique(np.concatenate([self.view(one) for one in columns]), return_inverse=True)
        return numbers.reshape(-1), len(different)

    def sorted_places(self, *keys: Integers) -> Integers:
        return np.lexsort(keys[::-1]) if len(keys) > 1 else np.argsort(keys[0], kind="stable")

    def split(self, earliest: Integers, latest: Integers) -> tuple[Integers, Integers]:
        forward = earliest < latest
        forwards, backwards = np.flatnonzero(forward), np.flatnonzero(~forward)
        return forwards[np.argsort(earliest[forwards])], backwards[np.argsort(latest[backwards])]


class FlatMemory(Memory):
    """The registers and arrays of a search in one flat array."""

    def __init__(self, sizes: Sizes) -> None:
        self._make(sizes)
        now = self.now
        now.kinds, now.operations, now.all_events, now.keys, now.most_classes, now.slots, now.capacity = sizes

    def _make(self, sizes: Sizes) -> None:
        """Create the flat array, all zero."""
        self._sizes, self.words = sizes, words(sizes)
        self._flat = np.zeros(self.words, dtype=np.int64)
        self.now = registers_in(self._flat)
        self._located: tuple[tuple[int, ...], tuple[int, ...]] | None = None

    def array(self, name: str) -> Integers:
        begins, long = self._located or self._locate()
        group, row = PLACE[name]
        begin = begins[group] + row * long[group]
        return self._flat[begin : begin + long[group]]

    def _locate(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Return where each group of arrays begins, and how long its arrays are."""
        long = lengths(self._sizes)
        self._located = tuple(accumulate(map(mul, ROWS, long), initial=REGISTERS)), long
        return self._located

    def fill(self, flags: Integers, footprints: Integers, kind: Integers, key: Integers, events: Integers) -> None:
        Compiled.search["fill_in"](self._flat, flags, footprints, kind, key, events)

    def run(self, words: Integers, rows: Integers, flags: Integers, blob: Integers) -> int:
        status: int = Compiled.search["run_in"](self._flat, words, rows, flags, blob)
        return status

    def _allocate(self, sizes: Sizes) -> None:
        registers = self._flat[:REGISTERS]
        self._make(sizes)
        self._flat[:REGISTERS] = registers
        self.now.slots, self.now.capacity = sizes.slots, sizes.capacity
