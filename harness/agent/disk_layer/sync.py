"""Answer the kernel's requests to sync: at once, after a delay, or with an error.

`fsync`, `fdatasync`, `msync`, and writes with O_SYNC, O_DSYNC or RWF_DSYNC all arrive as FSYNC, after their data. That
includes direct and asynchronous writes, because the layer does not ask for FUSE_ASYNC_DIO.
"""

from __future__ import annotations

import errno
import signal
import threading
import time
from pathlib import Path
from typing import NamedTuple

from .connection import Connection, Request
from .disk import VolatileDisk
from .faults import Faults
from .file import File
from .inodes import Inode, RefusedError
from .node_ids import NodeIds
from .protocol import FSYNC_DATA_ONLY, FSYNC_IN

_KILL_POLL_S = 0.005
_WRITE_BACK_POLL_S = 1.0
_SIGKILL_MASK = 1 << (signal.SIGKILL - 1)


class _Sync(NamedTuple):
    unique: int
    inode: Inode
    data_only: bool
    thread_id: int
    started: float


class SyncHandler:
    """The handler of requests to sync. All methods but `run_timers` need the daemon's lock to be held."""

    def __init__(
        self, disk: VolatileDisk, ids: NodeIds, faults: Faults, connection: Connection, lock: threading.Lock
    ) -> None:
        self._disk = disk
        self._ids = ids
        self._faults = faults
        self._connection = connection
        self._delayed: list[_Sync] = []
        self._has_work = threading.Condition(lock)

    def sync(self, request: Request) -> bytes | None:
        """Handle FSYNC and FSYNCDIR."""
        inode = self._ids.get_inode(request.node_id)
        [flags] = request.unpack(FSYNC_IN)
        sync = _Sync(request.unique, inode, bool(flags & FSYNC_DATA_ONLY), request.pid, time.monotonic())
        if not self._faults.sync_delay_s:
            if error := self._complete(sync):
                raise RefusedError(error)
            return b""
        self._faults.counts.delayed += 1
        self._delayed.append(sync)
        self._has_work.notify()
        return None

    def abandon_delayed(self) -> None:
        """End the delayed syncs without effect, because the power has failed before they were complete."""
        for sync in self._delayed:
            self._connection.reply(sync.unique, error=errno.EIO)
        self._delayed.clear()

    def run_timers(self) -> None:
        """Complete delayed syncs and write back old changes, for ever."""
        next_write_back = 0.0
        with self._has_work:
            while True:
                if time.monotonic() >= next_write_back:
                    self._disk.write_back_expired()
                    next_write_back = time.monotonic() + _WRITE_BACK_POLL_S
                self._delayed = [sync for sync in self._delayed if not self._try_to_end(sync)]
                if self._delayed:
                    self._has_work.wait(min(_KILL_POLL_S, self._compute_remaining_s(self._delayed[0])))
                else:
                    self._has_work.wait(_WRITE_BACK_POLL_S)

    def _compute_remaining_s(self, sync: _Sync) -> float:
        """The present delay counts, so that the end of the fault ends all waits."""
        return sync.started + self._faults.sync_delay_s - time.monotonic()

    def _try_to_end(self, sync: _Sync) -> bool:
        if is_being_killed(sync.thread_id):  # it cannot exit before it has an answer, which it will never see
            self._connection.reply(sync.unique, error=errno.EINTR)
        elif self._compute_remaining_s(sync) <= 0:
            self._connection.reply(sync.unique, error=self._complete(sync))
        else:
            return False
        return True

    def _complete(self, sync: _Sync) -> int:
        """Carry out the sync, and return its error number, or 0."""
        inode = sync.inode
        if self._faults.sync_error:
            # Linux would report the loss to every open description of the file, but only this one learns of it here.
            if isinstance(inode, File) and self._ids.opened[self._ids.compute_id(inode)] <= 1:
                self._disk.drop_dirty_pages(inode)
            self._disk.operations.add_failure("fdatasync" if sync.data_only else "fsync", inode.find_path(), errno.EIO)
            return self._faults.fail()
        self._faults.counts.synced += 1
        self._disk.sync(inode, data_only=sync.data_only)
        return 0


def is_being_killed(thread_id: int) -> bool:
    """Return whether SIGKILL is pending for the thread; False if it cannot be seen from here."""
    try:
        lines = Path(f"/proc/{thread_id}/status").read_bytes().splitlines()
    except OSError:
        return False
    return any(int(line.split()[1], 16) & _SIGKILL_MASK for line in lines if line.startswith((b"SigPnd:", b"ShdPnd:")))
