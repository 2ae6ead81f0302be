"""The choice between interpreted and compiled loops. Each is loaded once."""

import functools
import sys

from splitbrain.checkers.loops import Loops

LONG = 20_000  # operations, from which on loading the compiled loops pays off


@functools.cache
def interpreted() -> Loops:
    """Return the interpreted loops, which need no loading."""
    return Loops()


@functools.cache
def compiled() -> Loops | None:
    """Return the compiled loops, or None without numba. Takes half a second to load, and several seconds once."""
    try:
        import numba
        import numpy  # noqa: F401
    except ImportError:
        return None
    if getattr(numba.config, "DISABLE_JIT", False):  # as for coverage; pointers have no meaning in plain Python
        return None
    from splitbrain.checkers.loops.machine_code import Compiled

    return Compiled()


def loops_for(operations: int, load: bool = False) -> Loops:
    """Return the compiled loops if they are loaded already, or worth it for so many operations, or if `load`."""
    if load or operations >= LONG or "numba" in sys.modules:
        return compiled() or interpreted()
    return interpreted()
