"""Show the harness that a slow request progresses, by writing spaces. JSON allows them in front of the reply."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from .processes.procfs import is_thread_working

_PERIOD_S = 1.0


class Heartbeat:
    """A heartbeat that watches the thread that creates it.

    A thread that is blocked, as on a frozen file system, gets no beats. A thread that polls a `Deadline` does get
    beats, so the harness waits for that deadline's more precise error.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._thread_id = threading.get_native_id()
        self._cpu_clock = time.pthread_getcpuclockid(threading.get_ident())
        self._cpu_ns = 0
        self._is_serving = False
        self._lock = threading.Lock()

    def start(self) -> None:
        """Beat in a new thread, for as long as the process lives."""
        threading.Thread(target=self._keep_beating, name="heartbeat", daemon=True).start()

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Allow beats during the block. None comes after it, where it could land inside a string of the reply."""
        self._is_serving = True
        try:
            yield
        finally:
            with self._lock:
                self._is_serving = False

    def beat(self) -> None:
        """Write a space if a request is being served, and has progressed since the last call."""
        with self._lock:
            if self._is_serving and self._has_progressed():
                os.write(self._descriptor, b" ")

    def _has_progressed(self) -> bool:
        previous_ns = self._cpu_ns
        self._cpu_ns = time.clock_gettime_ns(self._cpu_clock)
        return self._cpu_ns > previous_ns or is_thread_working(self._thread_id)

    def _keep_beating(self) -> None:
        with suppress(OSError):  # the harness has gone
            while True:
                time.sleep(_PERIOD_S)
                self.beat()
