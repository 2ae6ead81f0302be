"""Cache state tables between checks, so that histories of the same model share them.

A search writes to its table, so each thread has a separate cache. Nothing else is kept between checks.
"""

import threading
from functools import lru_cache

from splitbrain.checkers.history import History
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.linearizability.search.table import StateTable
from splitbrain.checkers.models import Model

MAX_CACHED_SIZE = 20_000  # kinds plus states


def get_state_table(history: History, model: Model) -> StateTable:
    """Return the state table for a search of this history, shared with other histories of the model if possible.

    If the shared table has outgrown MAX_CACHED_SIZE, the whole cache is cleared first.
    """
    if model.normalizer is not None or len(history.columns.kinds) > MAX_CACHED_SIZE:
        return StateTable(model, history)
    initial = exact_key(model.initial)
    shared = _cache.table(model, initial)
    if len(shared.kinds) + len(shared.states) > MAX_CACHED_SIZE:
        clear_cache()
    return _cache.table(model, initial)


def clear_cache() -> None:
    """Drop all cached tables of this thread."""
    _cache.table.cache_clear()


def _create_table(model: Model, initial: object) -> StateTable:
    """Return an empty table. `initial` is part of the cache key: it tells a model that starts at 1 from one at 1.0."""
    return StateTable(model)


class _ThreadCache(threading.local):
    """The cached tables of one thread."""

    def __init__(self) -> None:
        self.table = lru_cache(maxsize=16)(_create_table)


_cache = _ThreadCache()
