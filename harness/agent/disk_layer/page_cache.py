"""Write back and evict the pages that the kernel has cached, while the node uses them.

`write` copies its data into the cache and unlocks the pages before it sends WRITE. If such a page is evicted in
between, a reader fills it with the old data again, and that stays. So pages are evicted only while the kernel holds
the file's lock, which excludes writes, and are written back without being evicted.

FUSE has no notification for either. The daemon therefore opens the file through its own mount, in a hidden directory
whose names are node ids. Its real name could be gone or changing, or be in a directory that a delayed sync has locked.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue

from .. import libc
from ..deadline import scale_to_load
from . import protocol
from .backing_store import STORE_NAME
from .connection import Connection, Handler, Request
from .node_ids import HIDDEN_DIRECTORY, NodeIds
from .protocol import Opcode

# The file handles of `handlers` are lower than these two.
_WRITE_BACK_HANDLE = 2
_LOCK_HANDLE = 3
_WRITE_AND_WAIT = 0x7  # all flags of sync_file_range
_RELEASE_TIMEOUT_S = 10.0


class PageCache:
    """The kernel's cache of the layer's files. `run_locks` and `run_evictions` each need a thread."""

    def __init__(self, path: Path, ids: NodeIds, connection: Connection) -> None:
        self._path = path
        self._ids = ids
        self._connection = connection
        self._directory: int | None = None
        self._handles: dict[int, int] = {}
        """For each thread of the daemon that opens files."""
        self._released = threading.Semaphore(0)
        self._invalid: set[int] = set()
        self._to_lock: SimpleQueue[int] = SimpleQueue()
        self._locked: SimpleQueue[tuple[int, int]] = SimpleQueue()

    def write_back(self, node_ids: Iterable[int]) -> None:
        """Return once the dirty pages of these files have arrived. Do not hold the lock.

        `fsync` would wait for a delayed sync of the same file, and `syncfs` would not wait for the pages.
        """
        self._open_directory()  # the first call comes before any fault, so nothing delays this
        self._handles[threading.get_native_id()] = _WRITE_BACK_HANDLE
        for node_id in node_ids:
            is_used = self._use_file(node_id, lambda file: libc.call("sync_file_range", file, 0, 0, _WRITE_AND_WAIT))
            # Older kernels wait only until the pages are queued. But RELEASE is queued behind them.
            if is_used and not self._released.acquire(timeout=scale_to_load(_RELEASE_TIMEOUT_S)):
                raise TimeoutError("the kernel did not write back its pages")

    def evict_soon(self, node_id: int) -> None:
        """Empty the cache of a file in the background. A handler cannot wait for that, since its request has locks."""
        if node_id not in self._invalid:
            self._invalid.add(node_id)
            self._to_lock.put(node_id)

    def run_locks(self) -> None:
        """Sync each file that is to be evicted, for ever. The kernel holds its lock until FSYNC is answered."""
        self._handles[threading.get_native_id()] = _LOCK_HANDLE
        while True:
            node_id = self._to_lock.get()
            self._invalid.remove(node_id)
            self._use_file(node_id, os.fsync)

    def run_evictions(self) -> None:
        """Evict the pages of each file that `run_locks` has locked, for ever."""
        while True:
            unique, node_id = self._locked.get()
            self._connection.evict_pages(node_id)
            self._connection.reply(unique)

    def _open_directory(self) -> int:
        if self._directory is None:
            with self._connection.wait_for_daemon():
                self._directory = os.open(self._path / STORE_NAME, os.O_PATH)
        return self._directory

    def _use_file(self, node_id: int, action: Callable[[int], object]) -> bool:
        """Call the function with a descriptor of the file. Return False if its id is stale, or it cannot be opened."""
        directory = self._open_directory()
        name = b"%d" % node_id
        with self._connection.wait_for_daemon():
            try:
                file = os.open(name, os.O_RDONLY, dir_fd=directory)
            except (FileNotFoundError, PermissionError):
                return False
            with suppress(OSError):  # an earlier failure to write back, which the node learns of by itself
                action(file)
            with suppress(OSError):
                os.close(file)
        self._connection.invalidate_name(HIDDEN_DIRECTORY.number, name)  # or the kernel would never forget the file
        return True

    # -- the daemon's own requests

    def intercept(self, handlers: Mapping[int, Handler]) -> dict[int, Handler]:
        """Return handlers that answer the daemon's own requests, and pass on those of the node."""
        own = {
            Opcode.LOOKUP: self._look_up,
            Opcode.OPEN: self._open,
            Opcode.FSYNC: self._sync,
            Opcode.RELEASE: self._release,
        }
        return {**handlers, **{opcode: partial(handler, handlers[opcode]) for opcode, handler in own.items()}}

    def _look_up(self, pass_on: Handler, request: Request) -> bytes | None:
        [name] = request.read_names()
        if request.node_id == protocol.ROOT_ID and name == STORE_NAME.encode():
            return protocol.pack_entry(HIDDEN_DIRECTORY.number, HIDDEN_DIRECTORY)
        if request.node_id == HIDDEN_DIRECTORY.number and request.pid in self._handles and int(name) in self._ids:
            return self._ids.introduce(self._ids.get_file(int(name)))
        return pass_on(request)

    def _open(self, pass_on: Handler, request: Request) -> bytes | None:
        if request.pid not in self._handles:
            return pass_on(request)
        return protocol.OPEN_OUT.pack(self._handles[request.pid], protocol.OPEN_KEEP_CACHE | protocol.OPEN_NO_FLUSH)

    def _sync(self, pass_on: Handler, request: Request) -> bytes | None:
        if request.pid not in self._handles:
            return pass_on(request)
        self._locked.put((request.unique, request.node_id))
        return None

    def _release(self, pass_on: Handler, request: Request) -> bytes | None:
        [handle] = request.unpack(protocol.RELEASE_IN)
        if handle == _WRITE_BACK_HANDLE:
            self._released.release()
        return b"" if handle in (_WRITE_BACK_HANDLE, _LOCK_HANDLE) else pass_on(request)
