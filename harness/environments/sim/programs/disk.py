"""The disk of a simulated host: how long syncs take, its faults, and their evidence.

Programs use real files, on a tmpfs if the machine has one. If a run has disk faults, a `DiskMirror` copies every change
of the data directory to the disk layer's model of a volatile disk, which knows what a power failure may lose. After a
power failure, the directory is replaced with the files that survive in the model.

The mirror hears of each change of a name just before it happens, so the directory differs from the model by at most
one such change. Writes are found by comparing contents, whenever their durability is about to matter.

A simulated power failure must never lose data that a real disk would keep. So if the mirror cannot tell whether a write
was synced, it treats the write as durable.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from splitbrain.harness.agent.disk_layer import power_loss
from splitbrain.harness.agent.disk_layer.backing_store import BackingStore, find_extents
from splitbrain.harness.agent.disk_layer.disk import VolatileDisk
from splitbrain.harness.agent.disk_layer.file import PAGE_SIZE, File
from splitbrain.harness.agent.disk_layer.inodes import Attributes, Directory, Inode
from splitbrain.harness.agent.disk_layer.transfer import export_disk
from splitbrain.harness.agent.measurements import DiskCounts, DiskLayerState
from splitbrain.harness.environments.settings import DiskSetting
from splitbrain.harness.environments.sim.loop import Loop

_SYNC_NS = 200_000
_SYNC_JITTER_NS = 400_000
_WRITE_BACK_PERIOD_NS: Final = 1_000_000_000

FileId = tuple[int, int, int]
"""The device, the inode number and the type of a real file."""

_Entry = tuple[Inode, bytes]
"""A directory of the model, and a name in it."""

_CHUNK_BYTES: Final = 64 * PAGE_SIZE


class _Sync(NamedTuple):
    """A sync in progress, of one file or of all. Faults affect it only if it is on the simulated disk."""

    file_id: FileId | None
    data_only: bool
    is_on_disk: bool
    due_ns: int
    owner: object
    answer: Callable[[int], object]


class HostDisk:
    """The directory `data` of a host. It has a `mirror`, and can fail, only after `begin_tracking`."""

    def __init__(
        self, directory: Path, loop: Loop, random: Random, list_open_flags: Callable[[FileId], list[int]]
    ) -> None:
        self.mirror: DiskMirror | None = None
        self.setting = DiskSetting()
        self._directory = directory
        self._loop = loop
        self._random = random
        self._list_open_flags = list_open_flags
        self._syncs: list[_Sync] = []
        self._counts = DiskCounts()
        self._state = DiskLayerState()
        directory.mkdir()

    def begin_tracking(self) -> None:
        """Treat everything so far as durable, and track the changes from now on."""
        if self.mirror is None:
            self._create_mirror()
            self._state = DiskLayerState(is_installed=True)
            self._loop.after(_WRITE_BACK_PERIOD_NS, self._write_back)

    def _create_mirror(self) -> None:
        storage = self._directory.parents[1] / f"{self._directory.parent.name}.mirror"
        self._directory.mkdir(exist_ok=True)
        self.mirror = DiskMirror(self._directory, storage, lambda: self._loop.now_ns / 1e9, self._list_open_flags)

    def _write_back(self, _: None) -> None:
        if self.mirror is not None:
            self.mirror.write_back_expired()
            self._loop.after(_WRITE_BACK_PERIOD_NS, self._write_back)

    def close(self) -> None:
        if self.mirror is not None:
            self.mirror.close()
            self.mirror = None

    # -- syncs

    def begin_sync(self, path: str | None, data_only: bool, owner: object, answer: Callable[[int], object]) -> None:
        """Sync a file, or all files, and then call `answer` with 0 or an error number."""
        file_id = None if path is None else identify(path)
        is_on_disk = self.mirror is not None and (path is None or self.mirror.knows(file_id))
        due_ns = self._loop.now_ns + _SYNC_NS + int(self._random.random() * _SYNC_JITTER_NS)
        sync = _Sync(file_id, data_only, is_on_disk, due_ns, owner, answer)
        self._syncs.append(sync)
        if is_on_disk and self.setting.sync_delay_ms:
            self._counts = self._counts._replace(delayed=self._counts.delayed + 1)
        self._loop.at(self._compute_end_ns(sync), self._finish_sync, sync)

    def abandon_syncs(self, owner: object) -> None:
        """Drop the syncs of a process that has ended. They have no effect."""
        self._syncs = [sync for sync in self._syncs if sync.owner is not owner]

    def _compute_end_ns(self, sync: _Sync) -> int:
        if sync.is_on_disk:
            return sync.due_ns + int(self.setting.sync_delay_ms * 1e6)
        return sync.due_ns

    def _finish_sync(self, sync: _Sync) -> None:
        if sync not in self._syncs or self._loop.now_ns < self._compute_end_ns(sync):
            return
        self._syncs.remove(sync)
        if self.mirror is None or not sync.is_on_disk:
            sync.answer(0)
        elif self.setting.sync_error and sync.file_id is not None:
            # Linux also marks the pages as clean. Here they stay dirty, since the mirror could not see a program that
            # recovers by writing the same bytes again.
            self._counts = self._counts._replace(failed=self._counts.failed + 1)
            sync.answer(errno.EIO)
        else:
            if sync.file_id is None:
                self.mirror.sync_all()
            else:
                self.mirror.sync(sync.file_id, sync.data_only)
            self._state = self._state._replace(syncs=self._state.syncs + 1)
            sync.answer(0)

    # -- faults

    def set(self, setting: DiskSetting) -> None:
        """Set the active faults. A new delay also applies to the syncs in progress."""
        self.setting = setting
        for sync in self._syncs:
            self._loop.at(self._compute_end_ns(sync), self._finish_sync, sync)

    def lose_power(self, spared: Collection[str]) -> None:
        """Lose what is not durable, except in the `spared` files. The host's processes must have ended."""
        mirror = self.mirror
        self.mirror = None
        assert mirror is not None, "disk faults need `begin_tracking`"
        losses: Mapping[str, object] = mirror.lose_power(
            self.setting.torn, self.setting.posix is True, self._random, spared
        )
        self._counts = self._counts._replace(held=self._counts.held + mirror.change_count)
        self._state = self._state._replace(damage_id=str(self._loop.now_ns), damage=losses)
        self._create_mirror()

    @contextmanager
    def maintenance(self) -> Iterator[None]:
        """Let the harness change the files, durably. The host's processes must have ended."""
        is_tracked = self.mirror is not None
        self.close()
        try:
            yield
        finally:
            if is_tracked:
                self._create_mirror()

    def measure(self) -> tuple[DiskCounts, DiskLayerState]:
        if self.mirror is None:
            return self._counts, self._state
        self.mirror.update()
        return self._counts._replace(held=self._counts.held + self.mirror.change_count), self._state


def identify(path: str | Path) -> FileId | None:
    """Return the identity of the file at a path, or None if there is none."""
    try:
        return _get_id(os.stat(path))
    except OSError:
        return None


def _get_id(status: os.stat_result) -> FileId:
    return status.st_dev, status.st_ino, stat.S_IFMT(status.st_mode)


def _get_attributes(status: os.stat_result) -> Attributes:
    return Attributes(status.st_mode, status.st_uid, status.st_gid)


class DiskMirror:
    """The model of `directory`, whose present content is durable. The model keeps its own copy in `storage`.

    `list_open_flags` returns the flags of each descriptor that the node's processes have for a file.
    """

    def __init__(
        self, directory: Path, storage: Path, clock: Callable[[], float], list_open_flags: Callable[[FileId], list[int]]
    ) -> None:
        self.change_count = 0
        self._directory = directory
        self._storage = storage
        self._list_open_flags = list_open_flags
        storage.mkdir()
        store = BackingStore(os.open(storage, os.O_RDONLY | os.O_DIRECTORY))
        self._disk = VolatileDisk(store, _get_attributes(directory.stat()), clock=clock)
        self._inodes: dict[FileId, Inode] = {}
        self._entries: dict[_Entry, Inode] = {}
        self._paths: dict[Inode, bytes] = {}
        self._synchronous: dict[Inode, None] = {}
        """The files that are open with O_SYNC. All writes to them count as synced, through whichever descriptor."""
        self._names_may_differ = True
        self._is_creating = False
        self._pending_synchronous_path: str | None = None
        self.sync_all()
        self.change_count = 0

    def knows(self, file_id: FileId | None) -> bool:
        self._catch_up()
        return file_id in self._inodes

    # -- what programs are about to do

    def before_open(self, path: str, flags: int) -> None:
        if flags & (os.O_CREAT | os.O_TRUNC | os.O_DSYNC):
            self._catch_up()
            if flags & os.O_TRUNC and not flags & os.O_EXCL:
                self.before_truncation(path, 0)
            self._names_may_differ = self._is_creating = bool(flags & os.O_CREAT) and not os.path.lexists(path)
            if flags & os.O_DSYNC:  # O_SYNC includes this bit
                self.before_synchronous_write(path)

    def before_synchronous_write(self, path: str) -> None:
        if not self._is_creating:
            self._catch_up()
        self._pending_synchronous_path = os.path.realpath(path)

    def before_name_change(self) -> None:
        self._catch_up()
        self._names_may_differ = True

    def before_truncation(self, path: str, size: int) -> None:
        self._catch_up()
        file = self._find(identify(path))
        if isinstance(file, File) and os.access(path, os.W_OK) and size < 1 << 44:
            self._update_content(file)
            if size != file.size or not size:
                self._disk.resize(file, size)
                self.change_count += 1

    # -- durability

    def sync(self, file_id: FileId, data_only: bool = False) -> None:
        self._catch_up()
        if (inode := self._find(file_id)) is not None:
            self._update_content(inode)
            self._disk.touch(inode)  # a write may have repeated the bytes that were there
            self._disk.sync(inode, data_only=data_only)

    def sync_all(self) -> None:
        self.update()
        self._disk.sync_all()

    def update(self) -> None:
        """Bring the whole model up to date."""
        self._catch_up()
        for inode in self._paths:
            self._update_content(inode)

    def write_back_expired(self) -> None:
        self.update()
        self._disk.write_back_expired()

    def lose_power(self, torn: bool, posix: bool, random: Random, spared: Collection[str]) -> power_loss.Losses:
        """Replace the directory by what survives, and return what was lost. The mirror cannot be used afterwards."""
        self.update()
        for path, inode in self._disk.root.walk():
            if isinstance(inode, File) and os.fsdecode(path) in spared:
                self._disk.spare(inode)
        losses = power_loss.lose_power(self._disk, torn=torn, posix=posix, random=random)
        export_disk(self._disk)
        os.close(self._disk.store.covered)
        shutil.rmtree(self._directory, ignore_errors=True)
        self._storage.rename(self._directory)
        return losses

    def close(self) -> None:
        self._disk.store.destroy()
        os.close(self._disk.store.covered)
        self._storage.rmdir()

    # -- finding changes

    def _find(self, file_id: FileId | None) -> Inode | None:
        return None if file_id is None else self._inodes.get(file_id)

    def _catch_up(self) -> None:
        """Apply the last change of a name, and the writes that have become more durable without a sync."""
        if self._names_may_differ:
            self._update_names()
        if (path := self._pending_synchronous_path) and (inode := self._find(identify(path))):
            self._synchronous[inode] = None
        self._names_may_differ = self._is_creating = False
        self._pending_synchronous_path = None
        for file_id, file in self._inodes.items():
            if not isinstance(file, File):
                continue
            if file in self._synchronous:
                self._update_content(file)
                if file.batches:  # even if nothing differs: a write may have repeated the bytes that were there
                    flags = self._list_open_flags(file_id)
                    data_only = bool(flags) and all(opened & os.O_SYNC == os.O_DSYNC for opened in flags)
                    self._disk.sync(file, data_only=data_only)
                if not self._list_open_flags(file_id):
                    del self._synchronous[file]
            if file.emptied_by is not None and not self._list_open_flags(file_id):
                self._update_content(file)
                self._disk.close(file)

    def _update_names(self) -> None:
        known = self._inodes
        old_entries = self._entries
        self._inodes = {}
        self._entries = {}
        self._paths = {}
        if (root_id := identify(self._directory)) is not None:
            self._inodes[root_id] = self._disk.root
            self._scan(self._disk.root, bytes(self._directory), known)
        removed = {entry: inode for entry, inode in old_entries.items() if self._entries.get(entry) is not inode}
        added = {entry: inode for entry, inode in self._entries.items() if old_entries.get(entry) is not inode}
        self.change_count += bool(removed or added)
        while added:
            self._add_entry(next(iter(added)), added, removed)
        for directory, name in reversed(removed):
            self._disk.unlink(_as_directory(directory), name)

    def _scan(self, directory: Inode, path: bytes, known: dict[FileId, Inode]) -> None:
        for name in sorted(os.listdir(path)):
            child = os.path.join(path, name)
            status = os.lstat(child)
            file_id = _get_id(status)
            inode = self._inodes.get(file_id) or known.get(file_id)
            if inode is None:
                target = os.readlink(child) if stat.S_ISLNK(status.st_mode) else b""
                inode = self._disk.create_inode(_get_attributes(status), target=target)
                if not self._is_creating and any(flags & os.O_DSYNC for flags in self._list_open_flags(file_id)):
                    self._synchronous[inode] = None  # it was opened before the mirror began, or elsewhere
            inode.attributes = _get_attributes(status)
            self._inodes[file_id] = self._entries[directory, name] = inode
            self._paths[inode] = child
            if isinstance(inode, Directory):
                self._scan(inode, child, known)

    def _add_entry(self, entry: _Entry, added: dict[_Entry, Inode], removed: dict[_Entry, Inode]) -> None:
        """Apply the rename, link or creation that has added a name, and drop the differences that it explains."""
        inode = added.pop(entry)
        directory = _as_directory(entry[0])
        name = entry[1]
        replaced = removed.pop(entry, None)
        if (source := next((other for other, moved in removed.items() if moved is inode), None)) is not None:
            del removed[source]
            is_exchange = replaced is not None and added.pop(source, None) is replaced
            self._update_content(inode)
            self._disk.rename(_as_directory(source[0]), source[1], directory, name, exchange=is_exchange)
            return
        if replaced is not None:
            self._disk.unlink(directory, name)
        is_moved_in = not inode.name_count and not self._is_creating
        self._disk.link(directory, name, inode)
        if is_moved_in and isinstance(inode, File):  # it may have been synced where it was
            self._update_content(inode)
            self._disk.write_back(inode)

    def _update_content(self, file: Inode) -> None:
        """Write to the model whatever differs in the real file."""
        if not isinstance(file, File):
            return
        with suppress(PermissionError), open(self._paths[file], "rb", buffering=0) as real:
            size = os.fstat(real.fileno()).st_size
            if size < file.size:
                self._disk.resize(file, size)
            for start, end in sorted({*find_extents(real.fileno(), 0, size), *file.list_extents(0, file.size)}):
                for offset in range(start, end, _CHUNK_BYTES):
                    new = os.pread(real.fileno(), min(_CHUNK_BYTES, end - offset), offset)
                    for position, data in _find_differences(file.read(offset, len(new)), new):
                        self._disk.write(file, offset + position, data)
                        self.change_count += 1
            if size > file.size:
                self._disk.resize(file, size)


def _as_directory(inode: Inode) -> Directory:
    assert isinstance(inode, Directory)
    return inode


def _find_differences(old: bytes, new: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the overwritten pages and the appended bytes, with their offsets."""
    if not new.startswith(old):
        for start in range(0, len(old), PAGE_SIZE):
            end = min(start + PAGE_SIZE, len(old))
            if old[start:end] != new[start:end]:
                yield start, new[start:end]
    if len(new) > len(old):
        yield len(old), new[len(old) :]
