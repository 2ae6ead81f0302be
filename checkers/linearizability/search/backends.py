"""Choose between the interpreted and the compiled search, without importing numba unless it pays off."""

import sys
from functools import cache
from typing import TYPE_CHECKING

from splitbrain.checkers.jit.load_backend import (
    JIT_MIN_OPERATIONS,
    clock_paused,
    get_python_backend,
    load_numba_backend,
)
from splitbrain.checkers.jit.python_backend import Backend

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.kernels.python_search_arrays import Memory


def select_backend(operation_count: int, load: bool = False) -> Backend:
    """Return the numba backend if the history is long, if `load`, or if it can start at once; else the Python one.

    That numba is imported is not enough: a short history would have to wait for the search to be compiled.
    """
    if load or operation_count >= JIT_MIN_OPERATIONS:
        return load_numba_backend() or get_python_backend()
    backend = load_numba_backend() if "numba" in sys.modules else None
    return backend if backend is not None and is_search_ready(backend) else get_python_backend()


def is_search_ready(backend: Backend) -> bool:
    """Return whether a search on this backend can start without waiting for the compiler."""
    return memory_class(backend).is_ready()


@cache
def memory_class(backend: Backend) -> type["Memory"]:
    """Return the class that holds the arrays of a search, and runs its kernels, on this backend."""
    if not backend.compiled:
        from splitbrain.checkers.linearizability.search.kernels.python_search_arrays import Memory

        return Memory
    with clock_paused():
        from splitbrain.checkers.linearizability.search.kernels.numba_flat_memory import FlatMemory

    return FlatMemory
