"""State graphs that are kept between checks, so that histories of the same model share them.

A search writes to its graph, so that each thread has graphs of its own. Nothing else is kept between checks.
"""

import threading
from functools import lru_cache

from splitbrain.checkers.history import History
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.search.state_table import StateGraph
from splitbrain.checkers.models import Model

MOST_SHARED = 20_000  # kinds and states above which a graph is not kept


def graph_for(history: History, model: Model, loops: Loops) -> StateGraph:
    """Return the graph for a search of this history, shared with other histories of the model if possible."""
    if model.normalizer is not None or len(history.columns.kinds) > MOST_SHARED:
        return StateGraph(model, loops, history)
    initial = exact_key(model.initial)
    shared = _kept.graph(model, initial, loops)
    if len(shared.kinds) + len(shared.states) > MOST_SHARED:
        forget()
    return _kept.graph(model, initial, loops)


def forget() -> None:
    """Drop all graphs of this thread."""
    _kept.graph.cache_clear()


def _explored(model: Model, initial: object, loops: Loops) -> StateGraph:
    """Return an empty graph. `initial` distinguishes models that are equal but begin with 1 and with 1.0."""
    return StateGraph(model, loops)


class _Kept(threading.local):
    """The graphs of one thread."""

    def __init__(self) -> None:
        self.graph = lru_cache(maxsize=16)(_explored)


_kept = _Kept()
