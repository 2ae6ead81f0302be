"""A regular file with an undo log of the changes that are not durable yet.

The backing store always has the newest content. The log is a list of batches, each of which can restore the content
that the file had when the batch began. Appended bytes cost no memory, because the old size is enough to undo them.

POSIX promises only the content before the first batch. ext4 promises more: some operations force a file's data out
with the next commit of the journal. Those *seal* the batches of writes with their sequence number in the journal. A
change of size is in the journal itself, so it can be durable while the writes before it are not.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator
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
    """What a power failure did to a batch: it restored these pages, and cut the file off at that size."""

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
        self.dropped_pages: set[int] = set()
        """Pages of the last batch that a failed sync has marked as clean."""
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
        """Write the data. `is_mapped`: it is whole pages of a memory mapping, which include unchanged bytes."""
        end = offset + len(data)
        batch = self.batches[-1] if self.batches and self.batches[-1].sealed_by is None else self._begin_batch()
        batch.written_after = sequence
        if end > self.size:
            self.unwritten.add(max(offset - offset % PAGE_SIZE, _round_up(self.size)), _round_up(end))
        if offset < self.size:
            self._note_filled_holes(offset, min(end, self.size))
        if offset < batch.old_size:
            self._save_pages(batch, list_pages(offset, min(end, batch.old_size)))
        if self.dropped_pages:
            self.dropped_pages.difference_update(list_pages(offset, end))
        if (bit := self.flipped_bit) is not None and self.has_flipped_bit(offset, end):
            bit.is_present = is_mapped and self.read(bit.offset, 1)[0] == data[bit.offset - offset]
        self.store.write(self.number, offset, data)
        if end > self.size:
            self.size = end
        self.was_written = True

    def discard(self, change: Discard, sequence: int) -> bool:
        """Make the change. Return whether it can be undone; if not, the caller must make the file durable."""
        self.dropped_pages.clear()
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
                self.dropped_pages.clear()
            elif batch.discard is None:
                break
        self.unwritten.clear()

    def drop_dirty_pages(self) -> None:
        """Do what Linux does when a sync fails: the pages stay in the cache, but no later sync writes them."""
        if not self.batches:
            return
        batch = self.batches[-1]
        if batch.sealed_by is None:
            appended = list_pages(batch.old_size, self.size)
            if len(appended) <= MAX_PAGES_PER_OPERATION:
                self.dropped_pages = {*batch.old_pages, *appended}
                self.unwritten.clear()  # they have their blocks now, so a rename does not write them either

    def sync(self) -> None:
        """Make everything durable except for the dropped pages, which stay in the log."""
        if not self.dropped_pages:
            self.clear_log()
            return
        last = self.batches[-1]
        dropped = self.dropped_pages
        self.clear_log()
        batch = self._begin_batch()
        self.dropped_pages = dropped
        batch.written_after = last.written_after
        for page in dropped:
            old = last.old_pages[page] if page in last.old_pages else self._read_page(page)
            self._remember(batch, page, type(old)(old[: max(0, last.old_size - page * PAGE_SIZE)]))

    def clear_log(self) -> None:
        """Make the newest content the durable one."""
        self.is_new = False
        self.batches.clear()
        self.unwritten.clear()
        self.undo_size = 0
        if self.dropped_pages:
            self.dropped_pages = set()

    def _begin_batch(self, discard: Discard | None = None) -> Batch:
        batch = Batch(self.size, discard)
        self.batches.append(batch)
        self.undo_size += _BATCH_OVERHEAD
        return batch

    def _note_filled_holes(self, start: int, end: int) -> None:
        for page in list_pages(start, end):
            if self.store.is_hole(self.number, page * PAGE_SIZE):
                self.unwritten.add(page * PAGE_SIZE, (page + 1) * PAGE_SIZE)

    def _save_pages(self, batch: Batch, pages: range) -> None:
        for page in pages:
            if page not in batch.old_pages:
                self._remember(batch, page, self._read_page(page))

    def _read_page(self, page: int) -> bytes:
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
