"""The mounted layer, and the verbs with which the agent controls it.

One lock protects the disk. The main thread answers the agent, and each of `list_loops` has a thread of its own.
"""

from __future__ import annotations

import dataclasses
import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import accumulate
from pathlib import Path
from random import Random

from .. import crash_data, mounts
from . import power_loss
from .connection import Connection
from .disk import VolatileDisk
from .faults import Faults
from .file import PAGE_SIZE, DamagedPage, File, FlippedBit, list_pages
from .handlers import build_handlers
from .inodes import Directory, Inode, format_path
from .labels import Labeller
from .mount import abort_requests, mount
from .node_ids import NodeIds
from .operations import Operation
from .page_cache import PageCache
from .points import CrashPoints
from .sync import SyncHandler
from .transfer import export_disk, list_entries, load_disk

VERBS = (
    *("set_faults", "counts", "sync_all", "lose_power", "evict_dropped_pages", "corrupt", "repair", "stop"),
    *("skip_points", "list_operations", "write_archive", "admit_viewers", "has_outdated_files"),
)
_MS_PER_S = 1000

_BITS_PER_BYTE = 8
_RANDOM_PAGES = 10_000
"""How many pages are drawn in search of one that is not all zeros, before all are read in order."""


class Daemon:
    """The layer's daemon, which covers the directory from its creation on.

    Every exception of a method is a failure of the layer.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._disk = load_disk(path)
        try:
            self._connection = Connection(mount(path))
        except OSError:
            self._disk.store.destroy()
            raise
        self._connection.negotiate()
        self._lock = threading.Lock()
        self._ids = NodeIds(self._disk)
        self._faults = Faults()
        self._syncs = SyncHandler(self._disk, self._ids, self._faults, self._connection, self._lock)
        self._cache = PageCache(path, self._ids, self._connection)
        self.points = CrashPoints(Labeller(self._disk.root, self._ids), self._connection, self._lock)
        self._has_synced_all = False
        self.is_stopped = False

    def list_loops(self) -> list[Callable[[], None]]:
        """Return the functions that must run in the background until `stop`, which makes them fail."""
        connection = self._connection
        cache = self._cache
        handlers = build_handlers(self._disk, self._ids, self._faults, connection, self._syncs, cache)
        serve = partial(connection.serve, cache.intercept(self.points.intercept(handlers)), self._lock)
        return [serve, cache.run_locks, cache.run_evictions, self._syncs.run_timers, self.points.run_timers]

    def prepare_to_crash(self) -> None:
        """Free a thread that waits in the kernel for an answer from this process. It would never let it exit."""
        if self._connection.waiting_threads:
            abort_requests(self._path)

    # -- verbs

    def set_faults(
        self,
        sync_delay_ms: float = 0,
        sync_error: bool = False,
        full: bool = False,
        write_error: bool = False,
        times: int | None = None,
    ) -> None:
        """Replace the active faults. With `times`, only that many calls fail."""
        with self._lock:
            faults = self._faults
            faults.sync_delay_s = sync_delay_ms / _MS_PER_S
            faults.sync_error = sync_error
            faults.is_full = full
            faults.write_error = write_error
            faults.errors_left = times

    def counts(self, flush: bool = False) -> dict[str, int]:
        """Return the `Counts`. With `flush`, they include the stores into shared mappings so far."""
        if flush and not self.points.is_holding:  # a held call may have locked the file
            self._collect_mapped_pages()
        with self._lock:
            return dataclasses.asdict(self._faults.counts)

    def sync_all(self, is_by_node: bool = False) -> None:
        """Sync all files, whatever faults are active. The first call marks the end of the node's setup."""
        self._collect_mapped_pages()
        with self._lock:
            if is_by_node:
                self._disk.operations.add(Operation("sync", b""))
            self._disk.sync_all()
            self._faults.counts.synced += 1
            if not self._has_synced_all:
                self._has_synced_all = True
                for file in self._disk.files.values():
                    file.was_written = False

    def lose_power(
        self, torn: bool = False, posix: bool = False, seed: int = 0, spared: Collection[str] = (), midway: bool = False
    ) -> dict[str, object]:
        """Lose what is not durable, and return the `Losses`. The node must be down.

        The files at the `spared` paths keep their content. `never_synced` names those of the others that lost data, and
        of which nothing had been durable.
        """
        with self._bypass_kernel():
            for file in self._find_files(spared):
                self._disk.spare(file)
            new = {format_path(path) for path, file in self._disk.root.walk() if isinstance(file, File) and file.is_new}
            losses = power_loss.lose_power(self._disk, torn=torn, posix=posix, random=Random(seed), midway=midway)
        never_synced = [path for path in losses["files"] if path in new]
        return {**losses, "never_synced": never_synced} if never_synced else {**losses}

    def evict_dropped_pages(self, spared: Collection[str] = ()) -> None:
        """Lose the pages that failed syncs have dropped, except in the `spared` files. The node must be down.

        If they stayed in the cache, the node's next process could not tell them from durable data. It would append to a
        log that has a gap on the disk, and be blamed after the next power failure.
        """
        with self._lock:
            if not any(file.dropped_pages for file in self._disk.files.values()):
                return
        with self._bypass_kernel():
            for file in self._find_files(spared):
                self._disk.spare(file)
            power_loss.evict_dropped_pages(self._disk)

    def corrupt(self, seed: int = 0, spared: Collection[str] = ()) -> dict[str, object] | None:
        """Flip a bit in a file that is not `spared`, and return where, if there is one. The node must be down."""
        with self._bypass_kernel():
            self._faults.has_misread = False
            place = corrupt(self._disk, Random(seed), self._find_files(spared))
        return None if place is None else {"file": format_path(place[0]), "offset": place[1]}

    def repair(self) -> None:
        """Flip the bit back, unless its byte has been replaced. The node must be down."""
        with self._bypass_kernel():
            self._faults.has_misread = False
            repair(self._disk)

    def skip_points(self, is_skipping: bool) -> None:
        """Neither count, hold nor list operations while the harness changes the files, instead of the node."""
        with self._lock:
            self.points.is_skipping = self._disk.operations.is_paused = is_skipping
            if is_skipping:  # the node is down, so these are a viewer's, and they may be deleted now
                self._ids.outdated |= self._ids.opened

    def admit_viewers(self) -> None:
        """Prepare for other containers, which keep running during faults. Call this before the first fault."""
        with self._lock:
            self._ids.keeps_directories = True
            self.points.has_viewers = True

    def has_outdated_files(self) -> bool:
        """Return whether a process has kept a file open across a fault, and so sees none of its later changes."""
        with self._lock:
            return bool(self._ids.outdated)

    def list_operations(self) -> dict[str, object]:
        """See `OperationLog.describe`."""
        self._collect_mapped_pages()
        with self._lock:
            return self._disk.operations.describe()

    def write_archive(self, target: str) -> str | None:
        """Copy the newest tree to a tar file. Return why that was not possible, which is no failure of the layer."""
        with self._lock:
            try:
                crash_data.write_archive(Path(target), self._path, list_entries(self._disk))
            except OSError as error:
                return str(error)
        return None

    def stop(self, export: bool = False) -> None:
        """Unmount. With `export`, the newest tree replaces what the covered directory held before the mount."""
        if export:
            self._collect_mapped_pages()
        self.is_stopped = True
        mounts.unmount(self._path)
        self._lock.acquire()  # for good: processes that still use the mount must not reach the store
        if export:
            export_disk(self._disk)
        else:
            self._disk.store.destroy()

    def _find_files(self, paths: Collection[str]) -> list[File]:
        entries = self._disk.root.walk() if paths else ()
        return [inode for path, inode in entries if isinstance(inode, File) and os.fsdecode(path) in paths]

    def _collect_mapped_pages(self) -> None:
        """Have the kernel send the dirty pages of shared mappings."""
        with self._lock:
            node_ids = list(self._ids.mappable)
        self._cache.write_back(node_ids)

    @contextmanager
    def _bypass_kernel(self) -> Iterator[None]:
        """Hold the lock for a change that the kernel does not know of, and then invalidate all that it has cached."""
        self._collect_mapped_pages()
        with self._lock:
            directories = self._ids.list_lasting_directories()
            before = _list_names(directories)
            self._syncs.abandon_delayed()
            self._ids.begin_generation()
            yield
            self._ids.forget_lost_directories()
            lasting = set(directories.values())
            after = _list_names(directories)
        for (node_id, name), inode in before.items():
            if inode not in lasting or after.get((node_id, name)) is not inode:
                self._connection.invalidate_name(node_id, name)
        for node_id in directories:
            self._connection.invalidate_attributes(node_id)


def _list_names(directories: Mapping[int, Directory]) -> dict[tuple[int, bytes], Inode]:
    """Return the entries of the directories, by the directory's id and the name."""
    return {
        (node_id, name): inode
        for node_id, directory in directories.items()
        for name, inode in directory.entries.items()
    }


def corrupt(disk: VolatileDisk, random: Random, spared: Collection[File] = ()) -> tuple[bytes, int] | None:
    """Flip a bit durably, and return its path and offset; None if there is no byte other than zero.

    Zeros are spared because logs are mostly preallocated. Files that `was_written` marks are preferred. There is only
    one flipped bit at a time, so an earlier one is repaired first.
    """
    repair(disk)
    power_loss.evict_dropped_pages(disk)  # a bit in one of them would not be on the disk
    paths = {inode: path for path, inode in disk.root.walk() if isinstance(inode, File) and inode not in spared}
    for was_written in (True, False):
        for file, page in _draw_pages([file for file in paths if file.was_written == was_written], random):
            content = file.read(page * PAGE_SIZE, PAGE_SIZE)
            if content.count(0) < len(content):
                offset = page * PAGE_SIZE + random.choice([index for index, byte in enumerate(content) if byte])
                disk.write_back(file)
                file.flipped_bit = FlippedBit(offset, 1 << random.randrange(_BITS_PER_BYTE))
                _flip_in_store(file, file.flipped_bit)
                return paths[file], offset
    return None


def repair(disk: VolatileDisk) -> None:
    """Flip the bit back wherever it still is: in the newest content, and in what a power failure would restore."""
    for file in disk.files.values():
        if (bit := file.flipped_bit) is None:
            continue
        if bit.is_present:
            _flip_in_store(file, bit)
        page, index = divmod(bit.offset, PAGE_SIZE)
        for old_pages in (file.dropped_pages, *(batch.old_pages for batch in file.batches)):
            old = old_pages.get(page)
            if isinstance(old, DamagedPage):
                old_pages[page] = old[:index] + bytes([old[index] ^ bit.mask]) + old[index + 1 :]
        file.flipped_bit = None


def _draw_pages(files: list[File], random: Random) -> Iterator[tuple[File, int]]:
    """Return random pages that are not holes, and then all of them."""
    extents = [(file, list_pages(*extent)) for file in files for extent in file.list_extents(0, file.size)]
    weights = list(accumulate(len(pages) for _, pages in extents))
    for _ in range(min(_RANDOM_PAGES, weights[-1]) if extents else 0):
        [(file, pages)] = random.choices(extents, cum_weights=weights)
        yield file, random.choice(pages)
    for file, pages in extents:
        yield from ((file, page) for page in pages)


def _flip_in_store(file: File, bit: FlippedBit) -> None:
    file.store.write(file.number, bit.offset, bytes([file.read(bit.offset, 1)[0] ^ bit.mask]))
