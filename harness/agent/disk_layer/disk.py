"""A tree of files that knows which of its changes are durable. It knows nothing of FUSE, and is not thread-safe.

Operations raise `RefusedError` for their caller, and OSError if the backing store fails. They rely on the checks that
the kernel makes before it asks a file system: permissions, the types of inodes, and that no directory moves below
itself.
"""

from __future__ import annotations

import errno
import itertools
import stat
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

from .backing_store import BackingStore
from .file import MAX_FILE_SIZE, PAGE_SIZE, Batch, Discard, File, list_pages
from .inodes import Attributes, Directory, Inode, RefusedError, SymbolicLink
from .journal import Journal, NameChange
from .operations import Operation, OperationLog

MAX_NAME_SIZE = 255
WRITE_BACK_S = 30.0  # vm.dirty_expire_centisecs
COMMIT_INTERVAL_S = 5.0  # ext4's option `commit`


class Limits(NamedTuple):
    """The limits beyond which the oldest changes become durable early, as they do at Linux's dirty limit."""

    undo_size: int = 64 << 20
    record_count: int = 10_000
    deleted_size: int = 256 << 20


class VolatileDisk:
    """The operations of a file system, and the ways in which their effects become durable."""

    def __init__(
        self,
        store: BackingStore,
        root: Attributes,
        limits: Limits = Limits(),  # noqa: B008 - immutable
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.store = store
        self._limits = limits
        self._clock = clock
        self._numbers = itertools.count(1)
        self.root = Directory(next(self._numbers), root)
        self.root.name_count = 1
        self.journal = Journal(clock, self.release)
        self.operations = OperationLog(clock)
        self.files: dict[int, File] = {}
        """All that have content in the store, with or without a name."""
        self.dirty_since: dict[File, float] = {}
        """The files with an undo log, oldest first."""
        self.undo_size = 0
        self._in_drive: list[Batch] = []
        """Direct writes that need no commit, but only a flush of the drive's cache."""

    # -- inodes

    def create_inode(self, attributes: Attributes, *, target: bytes = b"", device: int = 0) -> Inode:
        """Return a new inode without a name, of the type that its mode says."""
        number = next(self._numbers)
        if stat.S_ISREG(attributes.mode):
            self.files[number] = File(number, attributes, self.store)
            self._note_layout_change(self.files[number])
            return self.files[number]
        if stat.S_ISDIR(attributes.mode):
            return Directory(number, attributes)
        if stat.S_ISLNK(attributes.mode):
            return SymbolicLink(number, attributes, target)
        return Inode(number, attributes, device)

    def release(self, inode: Inode) -> None:
        """Give up one of the holds that `hold_count` counts."""
        inode.hold_count -= 1
        if isinstance(inode, File):
            self.delete_if_unused(inode)

    def delete_if_unused(self, file: File) -> None:
        """Release the space of a file that has neither a name nor a hold."""
        if not file.name_count and not file.hold_count:
            self.clear_log(file)
            self.store.delete(self.files.pop(file.number).number)

    def set_attributes(self, inode: Inode, attributes: Attributes) -> None:
        """Change the mode, the owner or the extended attributes."""
        old = inode.attributes
        inode.attributes = attributes
        inode.changed_ns = time.time_ns()
        self.touch(inode)
        if old != attributes:
            self.journal.add_attributes(inode, old)
            self._limit_journal()

    def touch(self, inode: Inode) -> None:
        """Note a change of an inode, if only of its times, that `fsync` has to commit."""
        inode.changed_in = self.journal.open_transaction()

    def _note_layout_change(self, file: File) -> None:
        """Note a change of a file's size or extents, which even `fdatasync` has to commit."""
        file.changed_in = file.layout_changed_in = self.journal.open_transaction()

    # -- names

    def link(self, directory: Directory, name: bytes, inode: Inode) -> None:
        """Give an inode a name that is not in use."""
        verb = b"link " if inode.name_count else b"create "
        self._change_names(verb + directory.build_path(name), NameChange(directory, name, None, inode))

    def unlink(self, directory: Directory, name: bytes) -> None:
        """Remove the name of a file or of an empty directory."""
        inode = _look_up(directory, name)
        _require_empty(inode)
        self._change_names(b"unlink " + directory.build_path(name), NameChange(directory, name, inode, None))

    def rename(self, source: Directory, old: bytes, target: Directory, new: bytes, *, exchange: bool = False) -> None:
        """Move an inode to another name. What had that name is removed, or with `exchange` gets the old one."""
        moved = _look_up(source, old)
        replaced = target.entries.get(new)
        if not exchange:
            _require_empty(replaced)
        returned = replaced if exchange else None
        verb = b"exchange" if exchange else b"rename"
        sequence = self._change_names(
            b"%b %b -> %b" % (verb, source.build_path(old), target.build_path(new)),
            NameChange(source, old, moved, returned),
            NameChange(target, new, replaced, moved),
        )
        if replaced is not None and not exchange and isinstance(moved, File):
            self._allocate_blocks(moved, sequence)  # the data of a replacement is written before its new name

    def _change_names(self, description: bytes, *changes: NameChange) -> int:
        for directory, name, old, new in changes:
            directory.set_entry(name, new)
            if old is not None:
                old.hold_count += 1
            for inode in filter(None, (old, new)):
                inode.changed_ns = directory.changed_ns
                self.touch(inode)
        sequence = self.journal.add_names(description, changes)
        call, _, path = description.partition(b" ")
        self.operations.add(Operation(call.decode(), path, sequence=sequence))
        self._limit_journal()
        return sequence

    # -- content

    def write(self, file: File, offset: int, data: bytes | memoryview, is_mapped: bool = False) -> None:
        """Write into the cache. `is_mapped`: see `File.write`."""
        if offset + len(data) > MAX_FILE_SIZE:
            raise RefusedError(errno.EFBIG)
        if offset + len(data) > file.size:
            self._note_layout_change(file)
        if file.dropped_pages:
            self._dirty_again(file, list_pages(offset, offset + len(data)))
        undo_size = file.undo_size
        file.write(offset, data, self.journal.sequence, is_mapped)
        self._log_change(file, "write-mapped" if is_mapped else "write", span=(offset, offset + len(data)))
        self._note_change(file, undo_size)

    def send_to_drive(self, file: File) -> None:
        """Pass the writes so far to the drive's cache, as O_DIRECT does. On ext4, any later sync flushes that."""
        if file.unwritten:
            self._note_layout_change(file)
        file.seal(self.journal.advance())
        if file.layout_changed_in != self.journal.transaction:
            self._in_drive += file.batches[-1:]

    def resize(self, file: File, size: int) -> None:
        """Cut the file off, or extend it with a hole."""
        if size > MAX_FILE_SIZE:
            raise RefusedError(errno.EFBIG)
        if size != file.size or file.unwritten:
            self._note_layout_change(file)
        self._discard(file, Discard(size))
        if size == 0:
            file.emptied_by = self.journal.sequence

    def punch_hole(self, file: File, start: int, end: int) -> None:
        """Turn the range into zeros, without changing the size."""
        self.touch(file)
        file.reserved.remove(start, end)
        if start < file.size:
            self._note_layout_change(file)
            self._discard(file, Discard(start, min(end, MAX_FILE_SIZE - 1)))

    def reserve(self, file: File, start: int, end: int) -> None:
        """Promise space for the range, without changing the size."""
        self._note_layout_change(file)
        file.reserved.add(start, end)

    def close(self, file: File) -> None:
        """Flush a file that was emptied and written again, as ext4 does when it is closed."""
        if file.emptied_by is not None:
            self._allocate_blocks(file, self.journal.advance())
            self.journal.join(file.emptied_by)
            file.emptied_by = None

    def _allocate_blocks(self, file: File, sequence: int) -> None:
        """Apply ext4's auto_da_alloc, which does nothing for a file whose dirty pages all have their blocks."""
        if file.has_delayed_blocks():
            self._note_layout_change(file)
            file.seal(sequence)

    def _dirty_again(self, file: File, pages: Iterable[int]) -> None:
        """Have those of the pages that were dropped written after all. Nothing else saves a dropped page."""
        dropped = {page for page in pages if page in file.dropped_pages}
        if not dropped:
            return
        undo_size = file.undo_size
        file.dirty_again(dropped, self.journal.sequence)
        self.undo_size += file.undo_size - undo_size
        self.operations.note_rewritten_pages(file, dropped)

    def _discard(self, file: File, change: Discard) -> None:
        # ext4 removes a part of a page by writing zeros into it.
        split_pages = [edge // PAGE_SIZE for edge in change if edge % PAGE_SIZE and edge < file.size]
        self._dirty_again(file, split_pages)
        undo_size = file.undo_size
        can_undo = file.discard(change, self.journal.advance())
        if change.end < MAX_FILE_SIZE:
            self._log_change(file, "punch-hole", f"{change.end - change.start} bytes at {change.start}")
        else:
            self._log_change(file, "resize", f"to {change.start} bytes")
        self._note_change(file, undo_size, can_undo=can_undo)

    def _log_change(self, file: File, call: str, detail: str = "", span: tuple[int, int] | None = None) -> None:
        rollback = file.batches[-1].rollback
        self.operations.add(Operation(call, file.find_path(), detail, file=file, span=span, rollback=rollback))

    def _note_change(self, file: File, former_undo_size: int, *, can_undo: bool = True) -> None:
        file.modified_ns = file.changed_ns = time.time_ns()
        self.touch(file)
        if file not in self.dirty_since:
            self.dirty_since[file] = self._clock()
        self.undo_size += file.undo_size - former_undo_size
        if not can_undo:
            self.write_back(file)
        self._limit_undo_logs()

    # -- durability

    def sync(self, inode: Inode, *, data_only: bool = False) -> None:
        """Do what a successful `fsync` does, or with `data_only` an `fdatasync`.

        For a file, ext4 commits the journal only if that has a change of the file which the call has to save. Unlike
        this model, it commits nothing after an overwrite too soon after the previous one to change the file's time.
        """
        self.operations.add(Operation("fdatasync" if data_only else "fsync", inode.find_path()))
        self._flush_drive()
        is_changed = (inode.layout_changed_in if data_only else inode.changed_in) == self.journal.transaction
        if not isinstance(inode, File) or inode.unwritten or is_changed:
            self.journal.commit()
        if not data_only or not isinstance(inode, File):
            self.journal.sync(inode)
        if isinstance(inode, File) and inode.batches:
            self.clear_log(inode)

    def drop_dirty_pages(self, file: File) -> None:
        """Do what a failed `fsync` does. The pages stay unwritten until the program writes to them again."""
        undo_size = file.undo_size
        file.drop_dirty_pages()
        self.undo_size += file.undo_size - undo_size
        self.operations.note_dropped_pages(file)

    def spare(self, file: File) -> None:
        """Exempt the present content of a file from all losses, even its dropped pages."""
        self._dirty_again(file, file.dropped_pages)
        self.clear_log(file)

    def sync_all(self) -> None:
        """Make everything durable, except for dropped pages."""
        for file in list(self.dirty_since):
            self.clear_log(file)
        self.journal.retire(self.journal.records.values())
        self.journal.commit()

    def write_back(self, file: File) -> None:
        """Make the content of a file durable, except for its dropped pages."""
        self.clear_log(file)
        self.journal.commit()  # on ext4, a new size cannot be durable before an earlier change of a name

    def write_back_expired(self) -> None:
        """Do what the kernel does in the background. Call it about once a second."""
        now = self._clock()
        journal = self.journal
        for file in [file for file, since in self.dirty_since.items() if now - since >= WRITE_BACK_S]:
            self.write_back(file)
        while journal.records and now - journal.get_oldest().time >= WRITE_BACK_S:
            journal.retire([journal.get_oldest()])
        if journal.opened_at is not None and now - journal.opened_at >= COMMIT_INTERVAL_S:
            self._flush_drive()
            journal.commit()

    def _flush_drive(self) -> None:
        while self._in_drive:
            self._in_drive.pop().sealed_by = self.journal.committed

    def clear_log(self, file: File) -> None:
        """Forget how to undo the changes of a file."""
        self.undo_size -= file.undo_size
        file.clear_log()
        self.dirty_since.pop(file, None)

    def _limit_undo_logs(self) -> None:
        while self.undo_size > self._limits.undo_size:
            self.write_back(next(iter(self.dirty_since)))

    def _limit_journal(self) -> None:
        journal = self.journal
        limits = self._limits
        while len(journal.records) > limits.record_count or journal.held_size > limits.deleted_size:
            journal.retire([journal.get_oldest()])
            journal.commit()  # else a truncation and the rewrite that it is joined to could be separated


def _look_up(directory: Directory, name: bytes) -> Inode:
    if name not in directory.entries:
        raise RefusedError(errno.ENOENT)
    return directory.entries[name]


def _require_empty(inode: Inode | None) -> None:
    if isinstance(inode, Directory) and inode.entries:
        raise RefusedError(errno.ENOTEMPTY)
