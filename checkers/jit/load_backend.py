"""Load each backend once. Loading numba is slow, and does not count against the time budget."""

import functools
from collections.abc import Iterator
from contextlib import contextmanager

from splitbrain.checkers.budget import pause_clock, resume_clock
from splitbrain.checkers.jit.python_backend import Backend

JIT_MIN_OPERATIONS = 20_000  # from here on, loading numba pays off


@functools.cache
def get_python_backend() -> Backend:
    """Return the backend that interprets kernels, which needs no loading."""
    return Backend()


@functools.cache
def load_numba_backend() -> Backend | None:
    """Return the backend that compiles kernels, or None without numba. Takes about half a second."""
    with clock_paused():
        return _import_numba_backend()


@contextmanager
def clock_paused() -> Iterator[None]:
    """Stop the clock of the current check while compiled code is being loaded."""
    pause_clock()
    try:
        yield
    finally:
        resume_clock()


def _import_numba_backend() -> Backend | None:
    """Return a new numba backend, or None if numba is missing or disabled."""
    try:
        import numba
        import numpy  # noqa: F401
    except ImportError:
        return None
    if getattr(numba.config, "DISABLE_JIT", False):  # as for coverage; pointers have no meaning in plain Python
        return None
    from splitbrain.checkers.jit.numba_backend import NumbaBackend

    return NumbaBackend()
