"""The choice between interpreted and compiled loops. Each is loaded once."""

import functools
import sys

from splitbrain.checkers.budget import pause_clock, resume_clock
from splitbrain.checkers.jit.backend import Loops

LONG = 20_000  # operations, from which on loading the compiled loops pays off


@functools.cache
def interpreted() -> Loops:
    """Return the interpreted loops, which need no loading."""
    return Loops()


@functools.cache
def compiled() -> Loops | None:
    """Return the compiled loops, or None without numba. Takes half a second to load, and several seconds once."""
    pause_clock()
    try:
        return _load()
    finally:
        resume_clock()


def _load() -> Loops | None:
    try:
        import numba
        import numpy  # noqa: F401
    except ImportError:
        return None
    if getattr(numba.config, "DISABLE_JIT", False):  # as for coverage; pointers have no meaning in plain Python
        return None
    from splitbrain.checkers.jit.numba_backend import Compiled

    return Compiled()


def loops_for(operations: int, load: bool = False) -> Loops:
    """Return the compiled loops if they are worth it for so many operations, or if `load`, or if they are ready.

    That numba is imported does not make them ready: a short history would wait for the search to be compiled.
    """
    if load or operations >= LONG:
        return compiled() or interpreted()
    loops = compiled() if "numba" in sys.modules else None
    return loops if loops is not None and loops.has_search else interpreted()
