"""A regular file with an undo log of the changes that are not durable yet.

The backing store always has the newest content. The log is a list of batches, each of which can restore the content
that the file had when the batch began. Appended bytes cost no memory, because the old size is enough to undo them.

POSIX promises only the content before the first batch. ext4 promises more: some operations force a file's data out
with the next commit of the journal. Such operations *seal* the batches of writes with their sequence number in the
journal. A change of size is in the journal itself, so it can be durable while the writes before it are not.

A failed sync *drops* the dirty pages: Linux marks them as clean, so they can still be read, but nothing writes them.
What the disk has in their place is kept apart from the log. Making the log durable therefore never saves them.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from .backing_store import BackingStore
from .inodes import Attributes, Inode

PAGE_SIZE = 4096
"""The unit in which writes survive or are lost: a block of ext4, whatever the machine's page size is."""
MAX_FILE_SIZE = (1 << 44) - PAGE_SIZE  # as on ext4
MAX_PAGES_PER_OPERATION = 8192
"""An operation that would have to remember more pages than this is not made undoable."""
_ZERO_PAGE = bytes(PAGE_SIZE)
# Generous estimates of what Python needs, in bytes.
_PAGE_OVERHEAD = 128
_BATCH_OVERHEAD = 512


class DamagedPage(bytes):
    """The old content of a page that includes the flipped bit. Restoring it brings the damage back."""


@dataclass(slots=True)
class FlippedBit:
    """A bit that `corruption` has flipped."""

    offset: int
    mask: int
    is_present: bool = True
    """Whether the newest content has it. It may also be in the undo log."""


class Discard(NamedTuple):
    """The removal of the data in a range. If that reaches `MAX_FILE_SIZE`, its start becomes the file's size."""

    start: int
    end: int = MAX_FILE_SIZE


@dataclass(slots=True, eq=False)
class Rollback:
    """What a power failure did to a batch: the pages that it restored, and the size at which it cut the file off."""

    pages: Collection[int] = ()
    size: int = MAX_FILE_SIZE


@dataclass(slots=True)
class Batch:
    """Either consecutive writes, or one `discard`, which is atomic."""

    old_size: int
    discard: Discard | None = None
    old_pages: dict[int, bytes] = field(default_factory=dict)
    """By page index. Missing bytes at the end of a page are zeros."""
    written_after: int = 0
    """The journal's sequence number at the latest write."""
    sealed_by: int | None = None
    """The sequence number whose commit makes this batch durable on ext4."""
    rollback: Rollback = field(default_factory=Rollback)


def list_pages(start: int, end: int) -> range:
    """Return the indexes of the pages that a range of bytes touches."""
    return range(start // PAGE_SIZE, (end + PAGE_SIZE - 1) // PAGE_SIZE) if start < end else range(0)


def _round_up(offset: int) -> int:
    return offset + -offset % PAGE_SIZE


class File(Inode):
    """A regular file. Only `VolatileDisk` and the faults change it, since they account for its memory."""

    def __init__(self, number: int, attributes: Attributes, store: BackingStore) -> None:
        super().__init__(number, attributes)
        store.create(number)
        self.store = store
        self.batches: list[Batch] = []
        self.undo_size = 0
        """The memory that the batches take, in bytes."""
        self.dropped_pages: dict[int, bytes] = {}
        """What the disk has in place of each dropped page. It is not in `undo_size`, since no write-back frees it."""
        self.reserved = ByteRanges()
        """What `fallocate` has promised. It takes no space in the backing store."""
        self.unwritten = ByteRanges()
        """The dirty pages that were holes or only reserved. ext4 changes the file's extents when it writes them."""
        self.emptied_by: int | None = None
        """The sequence number of a truncation to zero, until the file is closed."""
        self.flipped_bit: FlippedBit | None = None
        self.was_written = False
        self.is_new = True
        """Whether none of its content has ever been durable."""

    def read(self, offset: int, size: int) -> bytes:
        """Return the newest content."""
        return self.store.read(self.number, offset, size)

    def list_extents(self, start: int, end: int) -> list[tuple[int, int]]:
        """Return the parts of the range that are not holes."""
        return self.store.list_extents(self.number, start, end)

    def has_flipped_bit(self, start: int, end: int) -> bool:
        """Return whether the newest content of the range includes the flipped bit."""
        bit = self.flipped_bit
        return bit is not None and bit.is_present and start <= bit.offset < end

    def needs_space(self, start: int, end: int) -> bool:
        """Return whether a part of the range is neither written nor reserved."""
        return any(self.list_extents(*gap) != [gap] for gap in self.reserved.find_gaps(start, end))

    def has_delayed_blocks(self) -> bool:
        """Return whether ext4 has yet to allocate a block for some dirty page."""
        return any(
            _round_up(start) + PAGE_SIZE <= end
            for pages in self.unwritten
            for start, end in self.reserved.find_gaps(*pages)
        )

    def write(self, offset: int, data: bytes | memoryview, sequence: int, is_mapped: bool) -> None:
        """Write the data. `is_mapped`: it is whole pages of a memory mapping, which include unchanged bytes.

        Dropped pages in the range must have been passed to `dirty_again`.
        """
        end = offset + len(data)
        batch = self._open_batch(sequence)
        if end > self.size:
            self.unwritten.add(max(offset - offset % PAGE_SIZE, _round_up(self.size)), _round_up(end))
        if offset < self.size:
            self._note_filled_holes(offset, min(end, self.size))
        if offset < batch.old_size:
            self._save_pages(batch, list_pages(offset, min(end, batch.old_size)))
        if (bit := self.flipped_bit) is not None and self.has_flipped_bit(offset, end):
            bit.is_present = is_mapped and self.read(bit.offset, 1)[0] == data[bit.offset - offset]
        self.store.write(self.number, offset, data)
        if end > self.size:
            self.size = end
        self.was_written = True

    def discard(self, change: Discard, sequence: int) -> bool:
        """Make the change. Return whether it can be undone; if not, the caller must make the file durable."""
        batch = self._begin_batch(change)
        batch.sealed_by = sequence
        extents = [list_pages(*extent) for extent in self.list_extents(change.start, min(change.end, self.size))]
        can_undo = sum(map(len, extents)) <= MAX_PAGES_PER_OPERATION
        if can_undo:
            for pages in extents:
                self._save_pages(batch, pages)
        if change.start <= self.size:  # growth keeps what is reserved
            self.reserved.remove(*change)
        self.unwritten.remove(_round_up(change.start), change.end - change.end % PAGE_SIZE)
        self.dropped_pages = self._discard_from(self.dropped_pages, change)
        self.apply(change)
        return can_undo

    def apply(self, change: Discard) -> None:
        """Make the change without logging it."""
        if self.flipped_bit is not None and self.has_flipped_bit(*change):
            self.flipped_bit.is_present = False
        if change.end < MAX_FILE_SIZE:
            self.store.punch_hole(self.number, change.start, change.end)
        else:
            self.store.resize(self.number, change.start)
            self.size = change.start

    def seal(self, sequence: int) -> None:
        """Note that on ext4 the present content is durable once that sequence number is committed."""
        for batch in reversed(self.batches):
            if batch.sealed_by is None:
                batch.sealed_by = sequence
            elif batch.discard is None:
                break
        self.unwritten.clear()

    def list_dirty_batches(self) -> list[Batch]:
        """Return the batches after the last writes that were sent to the disk."""
        first = 0
        for index, batch in enumerate(self.batches):
            if batch.discard is None and batch.sealed_by is not None:
                first = index + 1
        return self.batches[first:]

    def drop_dirty_pages(self) -> None:
        """Do what Linux does when a sync fails: the pages stay in the cache, but no later sync writes them."""
        batches = self.list_dirty_batches()
        on_disk: dict[int, bytes] = {}
        for index, batch in enumerate(batches):
            # Undoing only this batch must not bring back what an earlier one has failed to write.
            for page in batch.old_pages.keys() & on_disk.keys():
                self.undo_size += len(on_disk[page]) - len(batch.old_pages[page])
                batch.old_pages[page] = on_disk[page]
            if batch.discard:
                on_disk = self._discard_from(on_disk, batch.discard)
            else:
                on_disk.update(self._find_replaced_pages(batch, batches[index + 1 :], known=on_disk))
        for page, content in on_disk.items():
            if not self.store.is_hole(self.number, page * PAGE_SIZE):  # a sparse append has skipped it
                self.dropped_pages[page] = content
        self.unwritten.clear()  # they have their blocks now, so a rename does not write them either

    def dirty_again(self, pages: Collection[int], sequence: int) -> None:
        """Turn dropped pages into unsynced writes of all that the cache has in them."""
        batch = self._open_batch(sequence)
        self._save_pages(batch, (page for page in pages if page * PAGE_SIZE < batch.old_size))
        for page in pages:
            del self.dropped_pages[page]

    def clear_log(self) -> None:
        """Make the newest content the durable one, except in the dropped pages."""
        self.is_new = False
        self.batches.clear()
        self.unwritten.clear()
        self.undo_size = 0

    def _find_replaced_pages(self, batch: Batch, later: list[Batch], known: Collection[int]) -> dict[int, bytes]:
        """Return the former content of the pages that a batch has written, apart from the `known` ones."""
        new_size = later[0].old_size if later else self.size
        appended = list_pages(batch.old_size, new_size)
        if len(appended) > MAX_PAGES_PER_OPERATION:
            appended = range(0)
        replaced = {}
        for page in {*batch.old_pages, *appended}.difference(known):
            if page * PAGE_SIZE >= batch.old_size:
                replaced[page] = b""
                continue
            # An append does not save the page in which it begins, but the next change of its old bytes does.
            saved = next((each.old_pages[page] for each in (batch, *later) if page in each.old_pages), None)
            content = self._read_page(page) if saved is None else saved
            replaced[page] = self._zero_out(page, content, Discard(batch.old_size))
        return replaced

    def _discard_from(self, pages: dict[int, bytes], change: Discard) -> dict[int, bytes]:
        """Return what the change leaves of these pages."""
        removed = range(_round_up(change.start) // PAGE_SIZE, change.end // PAGE_SIZE)
        return {page: self._zero_out(page, content, change) for page, content in pages.items() if page not in removed}

    def _zero_out(self, page: int, content: bytes, change: Discard) -> bytes:
        """Return the content of a page with zeros where the change overlaps it."""
        start = max(change.start - page * PAGE_SIZE, 0)
        end = min(change.end - page * PAGE_SIZE, len(content))
        if start >= end:
            return content
        zeroed = content[:start] + bytes(end - start) + content[end:]
        bit = self.flipped_bit
        if isinstance(content, DamagedPage) and bit is not None and not change.start <= bit.offset < change.end:
            return DamagedPage(zeroed)
        return zeroed

    def _open_batch(self, sequence: int) -> Batch:
        """Return the batch that a write at this sequence number belongs to."""
        batch = self.batches[-1] if self.batches and self.batches[-1].sealed_by is None else self._begin_batch()
        batch.written_after = sequence
        return batch

    def _begin_batch(self, discard: Discard | None = None) -> Batch:
        batch = Batch(self.size, discard)
        self.batches.append(batch)
        self.undo_size += _BATCH_OVERHEAD
        return batch

    def _note_filled_holes(self, start: int, end: int) -> None:
        for page in list_pages(start, end):
            if self.store.is_hole(self.number, page * PAGE_SIZE):
                self.unwritten.add(page * PAGE_SIZE, (page + 1) * PAGE_SIZE)

    def _save_pages(self, batch: Batch, pages: Iterable[int]) -> None:
        for page in pages:
            if page not in batch.old_pages:
                self._remember(batch, page, self._read_page(page))

    def _read_page(self, page: int) -> bytes:
        """Return what the disk would have after a sync."""
        if page in self.dropped_pages:
            return self.dropped_pages[page]
        start = page * PAGE_SIZE
        content = self.store.read(self.number, start, PAGE_SIZE)
        if self.flipped_bit is not None and self.has_flipped_bit(start, start + PAGE_SIZE):
            return DamagedPage(content)
        return b"" if content == _ZERO_PAGE else content

    def _remember(self, batch: Batch, page: int, content: bytes) -> None:
        batch.old_pages[page] = content
        self.undo_size += len(content) + _PAGE_OVERHEAD


class ByteRanges:
    """Disjoint ranges that do not touch each other."""

    def __init__(self) -> None:
        self._bounds: list[int] = []
        """Starts at even positions and ends at odd ones, in ascending order."""

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return zip(self._bounds[::2], self._bounds[1::2], strict=True)

    def __bool__(self) -> bool:
        return bool(self._bounds)

    def clear(self) -> None:
        """Exclude everything."""
        self._bounds.clear()

    def add(self, start: int, end: int) -> None:
        """Include the range."""
        self._assign(start, end, is_included=True)

    def remove(self, start: int, end: int) -> None:
        """Exclude the range."""
        self._assign(start, end, is_included=False)

    def find_gaps(self, start: int, end: int) -> list[tuple[int, int]]:
        """Return the parts of the range that are not included."""
        first = bisect_right(self._bounds, start)
        last = bisect_left(self._bounds, end)
        bounds = [start, *self._bounds[first:last], end][first % 2 :]
        return list(zip(bounds[::2], bounds[1::2], strict=False))

    def _assign(self, start: int, end: int, *, is_included: bool) -> None:
        if start >= end:
            return
        first = bisect_left(self._bounds, start)
        last = bisect_right(self._bounds, end)
        self._bounds[first:last] = [bound for bound, at in ((start, first), (end, last)) if at % 2 != is_included]
