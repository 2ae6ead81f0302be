"""The runs of a store, for many readers at once.

The store is never written: its catalogue is copied to a temporary directory, and kept up to date there.
"""

from __future__ import annotations

import sqlite3
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from types import TracebackType
from typing import NamedTuple

from splitbrain.harness.catalogue import index as catalogue
from splitbrain.harness.catalogue.index import CampaignCounts, Catalogue, Filter
from splitbrain.harness.catalogue.row import Row
from splitbrain.harness.errors import UsageError
from splitbrain.harness.report.web.single_flight import Shared

_FRESH_S = 1.0
_PATIENCE_S = 0.1
_FIRST_PATIENCE_S = 2.0
"""How long a request waits until new runs have been read, and how long the first one does. Later ones see the rest."""


class Found(NamedTuple):
    """Some of the matching runs, and how many there are by verdict. `reading`: there may be more."""

    rows: Sequence[Row]
    counts: dict[str, int]
    reading: bool


class Index:
    """The catalogue of a store. Any thread may ask; it is a context manager, which deletes the copy."""

    def __init__(self, store: Path, say: Callable[[str], None]) -> None:
        self.store = store.resolve()
        self._say = say
        self._home = TemporaryDirectory(prefix="splitbrain-serve-", ignore_cleanup_errors=True)
        self._file = Path(self._home.name) / catalogue.FILE
        self._lock = threading.Lock()
        self._refreshed = 0.0
        self._idle = threading.Event()
        self._idle.set()
        self._found: Shared[Found] = Shared()
        self._campaigns: Shared[list[CampaignCounts]] = Shared()
        try:
            catalogue.copy(store, self._file)
        except (sqlite3.DatabaseError, UsageError) as error:
            say(f"{error}: reading the runs instead")
            self._file.unlink(missing_ok=True)

    def __enter__(self) -> Index:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._home.cleanup()

    def find(self, wanted: Filter, limit: int, skip: int) -> Found:
        """Return the runs from `skip` on, the newest first."""
        reading = not self._refresh()

        def ask() -> Found:
            with closing(self.open()) as known:
                return Found(known.rows(wanted, limit, skip), known.counts(wanted), reading)

        return ask() if reading else self._found.get((wanted, limit, skip), ask)

    def campaigns(self) -> list[CampaignCounts]:
        """Return all campaigns, the newest first."""
        reading = not self._refresh()

        def ask() -> list[CampaignCounts]:
            with closing(self.open()) as known:
                return known.campaigns()

        return ask() if reading else self._campaigns.get(None, ask)

    def open(self) -> Catalogue:
        """Return a connection for this thread, which the caller closes."""
        return Catalogue(self.store, self._say, self._file)

    def _refresh(self) -> bool:
        """Look for new runs unless that was just done. Return whether it is complete; it goes on in any case."""
        with self._lock:
            if self._idle.is_set() and time.monotonic() - self._refreshed > _FRESH_S:
                self._idle.clear()
                threading.Thread(target=self._read, daemon=True).start()
        return self._idle.wait(_PATIENCE_S if self._refreshed else _FIRST_PATIENCE_S)

    def _read(self) -> None:
        try:
            with closing(self.open()) as known:
                known.refresh()
        except (sqlite3.DatabaseError, OSError) as error:
            self._say(f"{self.store}: {error}")
        finally:
            self._found.forget()
            self._campaigns.forget()
            self._refreshed = time.monotonic()
            self._idle.set()
