"""A thread-safe index of a store's runs for the web server.

The store is never written to: its catalogue is copied to a temporary directory and kept up to date there.
"""

from __future__ import annotations

import sqlite3
import threading
import time
from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import Future
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from types import TracebackType
from typing import Generic, NamedTuple, TypeVar

from splitbrain.harness.errors import UsageError
from splitbrain.harness.stored_runs import catalogue as catalogue
from splitbrain.harness.stored_runs.catalogue import CampaignCounts, Catalogue, Filter
from splitbrain.harness.stored_runs.row import Row

_REFRESH_INTERVAL_S = 1.0
_REFRESH_WAIT_S = 0.1
_FIRST_REFRESH_WAIT_S = 2.0
"""How long a request waits for a refresh, and how long it waits for the first. After that it gets partial results."""

Value = TypeVar("Value")


class QueryResult(NamedTuple):
    """A page of matching runs, and the counts of all matches by verdict. If `is_refreshing`, more may follow."""

    rows: Sequence[Row]
    counts: dict[str, int]
    is_refreshing: bool


class StoreIndex:
    """A private copy of a store's catalogue. Thread-safe. Leaving the context manager deletes the copy."""

    def __init__(self, store: Path, say: Callable[[str], None]) -> None:
        """Copy the store's catalogue. If that fails, this is reported, and the index is built from the runs."""
        self.store = store.resolve()
        self._notify = say
        self._directory = TemporaryDirectory(prefix="splitbrain-serve-", ignore_cleanup_errors=True)
        self._file = Path(self._directory.name) / catalogue.FILE
        self._lock = threading.Lock()
        self._refreshed_at = 0.0
        self._idle = threading.Event()
        self._idle.set()
        self._run_queries: SingleFlightCache[QueryResult] = SingleFlightCache()
        self._campaign_queries: SingleFlightCache[list[CampaignCounts]] = SingleFlightCache()
        try:
            catalogue.copy_catalogue(store, self._file)
        except (sqlite3.DatabaseError, UsageError) as error:
            say(f"{error}: reading the runs instead")
            self._file.unlink(missing_ok=True)

    def __enter__(self) -> StoreIndex:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._directory.cleanup()

    def find(self, row_filter: Filter, limit: int, skip: int) -> QueryResult:
        """Return up to `limit` runs from `skip` on, the newest first. Starts a refresh if one is due."""
        is_refreshing = not self._refresh()

        def run_query() -> QueryResult:
            with closing(self.open()) as connection:
                return QueryResult(
                    connection.rows(row_filter, limit, skip), connection.counts(row_filter), is_refreshing
                )

        return run_query() if is_refreshing else self._run_queries.get((row_filter, limit, skip), run_query)

    def campaigns(self) -> list[CampaignCounts]:
        """Return all campaigns, the newest first. Starts a refresh if one is due, and may miss some meanwhile."""
        is_refreshing = not self._refresh()

        def run_query() -> list[CampaignCounts]:
            with closing(self.open()) as connection:
                return connection.campaigns()

        return run_query() if is_refreshing else self._campaign_queries.get(None, run_query)

    def open(self) -> Catalogue:
        """Return a connection for this thread, which the caller closes."""
        return Catalogue(self.store, self._notify, self._file)

    def _refresh(self) -> bool:
        """Start a background refresh unless one is running or recent. Wait briefly, and return whether it finished."""
        with self._lock:
            if self._idle.is_set() and time.monotonic() - self._refreshed_at > _REFRESH_INTERVAL_S:
                self._idle.clear()
                threading.Thread(target=self._refresh_in_background, daemon=True).start()
        return self._idle.wait(_REFRESH_WAIT_S if self._refreshed_at else _FIRST_REFRESH_WAIT_S)

    def _refresh_in_background(self) -> None:
        """Refresh the catalogue and clear the query caches. Database and file errors are reported, not raised."""
        try:
            with closing(self.open()) as connection:
                connection.refresh()
        except (sqlite3.DatabaseError, OSError) as error:
            self._notify(f"{self.store}: {error}")
        finally:
            self._run_queries.clear()
            self._campaign_queries.clear()
            self._refreshed_at = time.monotonic()
            self._idle.set()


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
