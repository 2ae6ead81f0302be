"""A cache that computes each value once: the first thread computes it, and concurrent callers wait for the result."""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from typing import Generic, TypeVar

Value = TypeVar("Value")


class SingleFlightCache(Generic[Value]):
    """A thread-safe cache whose values are kept until `clear` is called."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._futures: dict[Hashable, Future[Value]] = {}

    def get(self, key: Hashable, compute: Callable[[], Value]) -> Value:
        """Return the value for `key`, computing it if necessary.

        If `compute` raises, so do all callers that wait for it, and the whole cache is cleared.
        """
        with self._lock:
            existing = self._futures.get(key)
            future = existing or self._futures.setdefault(key, Future())
        if existing is None:
            try:
                future.set_result(compute())
            except BaseException as error:  # noqa: BLE001 - raised below, for all who wait
                future.set_exception(error)
                self.clear()
        return future.result()

    def clear(self) -> None:
        """Discard all cached values."""
        with self._lock:
            self._futures = {}
