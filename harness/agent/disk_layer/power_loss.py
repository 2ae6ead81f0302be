"""Roll a volatile disk back to a state that a power failure could have left, and report what was lost."""

from __future__ import annotations

from collections import Counter
from itertools import dropwhile
from random import Random
from typing import TypedDict

from .disk import VolatileDisk
from .file import MAX_FILE_SIZE, PAGE_SIZE, Batch, DamagedPage, File, list_pages
from .inodes import Inode, format_path

MAX_REPORTED = 20
_SURVIVAL_CHANCE = 0.5
_MAX_HOLES = 16


class Losses(TypedDict):
    """The largest losses of data by path, and the first lost changes of names. The rest are only counted."""

    files: dict[str, int]
    bytes: int
    names: list[str]
    more_files: int
    more_names: int


def lose_power(disk: VolatileDisk, *, torn: bool, posix: bool, random: Random, midway: bool = False) -> Losses:
    """Lose what is not durable: all of it, or if `torn` a random part. What remains is durable, and nothing is held.

    With `posix`, durable is only what POSIX promises. Otherwise it is what ext4 does with its default options.
    With `midway`, a torn append is never kept whole, and lost whole only if it is short.
    """
    journal = disk.journal
    former_paths = _map_paths(disk)
    last_commit = journal.draw_last_commit(random) if torn else journal.committed
    if midway and any(file.is_new and file.size > PAGE_SIZE for file in disk.dirty_since):
        last_commit = journal.sequence  # a torn file would not be seen without its name
    if not posix:
        journal.retire(record for record in journal.records.values() if record.sequence <= last_commit)
    elif torn:
        journal.retire(record for record in journal.records.values() if random.random() < _SURVIVAL_CHANCE)
    undone = journal.undo_all()
    names = [format_path(record.description) for record in undone if record.description]
    _recount_names(disk)
    paths = _map_paths(disk)

    vanished = {file for file in disk.files.values() if file not in paths and (file in former_paths or file.batches)}
    lost_sizes: Counter[str] = Counter()
    for file in list(disk.files.values()):
        if file in paths:
            lost_size = _evict(file)
            lost_size += _roll_back(file, None if posix else last_commit, random if torn else None, midway)
        else:
            lost_size = _measure_data(file, 0)
        if lost_size and (path := former_paths.get(file) or paths.get(file)):
            lost_sizes[format_path(path)] += lost_size
        disk.clear_log(file)
        file.hold_count = 0
        file.emptied_by = None
        disk.delete_if_unused(file)
    disk.operations.note_power_failure({record.sequence for record in undone}, vanished)
    return Losses(
        files=dict(lost_sizes.most_common(MAX_REPORTED)),
        bytes=lost_sizes.total(),
        names=names[:MAX_REPORTED],
        more_files=max(0, len(lost_sizes) - MAX_REPORTED),
        more_names=max(0, len(names) - MAX_REPORTED),
    )


def evict_dropped_pages(disk: VolatileDisk) -> None:
    """Do to each file with dropped pages what mounting the disk again does: lose those, and write the dirty ones."""
    for file in disk.files.values():
        if file.dropped_pages:
            _evict(file)
            disk.write_back(file)
            disk.operations.note_eviction(file)


def _evict(file: File) -> int:
    """Replace the dropped pages by what the disk has, and return how many written bytes that loses."""
    pages = file.dropped_pages
    if not pages:
        return 0
    file.dropped_pages = {}
    size = file.size
    if file.batches and file.batches[-1].sealed_by is None:
        # Programs for ext4 expect a prefix of an unsynced append, so it ends where it would have its first gap.
        batch = file.batches[-1]
        appended = list_pages(batch.old_size, file.size)
        gaps = [page * PAGE_SIZE for page in pages if page in appended]
        size = max(batch.old_size, min(gaps, default=file.size))
        batch.rollback.size = size
    return _put_back(file, pages, size)


def _map_paths(disk: VolatileDisk) -> dict[Inode, bytes]:
    return {inode: path for path, inode in disk.root.walk()}


def _recount_names(disk: VolatileDisk) -> None:
    """Count only the names that can be reached: a lost directory may have had entries that were durable."""
    counts = Counter(inode for _, inode in disk.root.walk())
    for inode in (*counts, *disk.files.values()):
        inode.name_count = counts[inode]


def _roll_back(file: File, last_commit: int | None, random: Random | None, midway: bool) -> int:
    """Undo the batches that do not survive, and return how many written bytes that loses.

    `last_commit` is None under POSIX. With `random`, the oldest of those batches may survive in part.
    """
    if last_commit is not None:
        return _roll_back_to_commit(file, last_commit, random, midway)
    if not file.batches:
        return 0
    first_undone = random.randrange(len(file.batches)) if random else 0
    oldest, *later = file.batches[first_undone:]
    lost_size = sum(_undo(file, batch) for batch in reversed(later))
    return lost_size + (_tear_freely(file, oldest, random) if random else _undo(file, oldest))


def _roll_back_to_commit(file: File, last_commit: int, random: Random | None, midway: bool) -> int:
    """Undo everything from the first batch that is lost, and then repeat the changes of size that are committed."""

    def is_committed(batch: Batch) -> bool:
        return batch.sealed_by is not None and batch.sealed_by <= last_commit

    undone = list(dropwhile(is_committed, file.batches))
    # ext4 journals the allocation of blocks, so new data cannot outlive a change that was made before it.
    tearable = [index for index, batch in enumerate(undone) if not batch.discard and batch.written_after <= last_commit]
    if random and len(tearable) > 1:
        undone = undone[random.choice(tearable) :]
    lost_size = 0
    for batch in reversed(undone):
        is_torn = tearable and batch is undone[0]
        lost_size += _tear_in_order(file, batch, random, midway) if random and is_torn else _undo(file, batch)
    for batch in filter(is_committed, undone):
        if batch.discard:
            file.apply(batch.discard)
            batch.rollback.size = MAX_FILE_SIZE
    return lost_size


def _undo(file: File, batch: Batch) -> int:
    lost_size = _restore(file, batch, batch.old_pages, batch.old_size)
    return 0 if batch.discard else lost_size


def _tear_in_order(file: File, batch: Batch, random: Random, midway: bool) -> int:
    """Keep any of the overwritten pages, and the appended ones up to some point."""
    between = random.randint(batch.old_size, file.size)
    size = random.choice((batch.old_size, max(batch.old_size, between - between % PAGE_SIZE), file.size))
    if midway:
        first = batch.old_size - batch.old_size % PAGE_SIZE + PAGE_SIZE
        size = random.choice(range(first, file.size, PAGE_SIZE) or [min(batch.old_size, file.size)])
    pages = _draw_lost_pages(batch, random)
    if size > batch.old_size:  # the first appended bytes share a page with the last old ones
        pages.pop(batch.old_size // PAGE_SIZE, None)
    return _restore(file, batch, pages, size)


def _tear_freely(file: File, batch: Batch, random: Random) -> int:
    """Keep any of the overwritten pages, and any of the appended ones, under any size."""
    if batch.discard:
        return _undo(file, batch) if random.random() >= _SURVIVAL_CHANCE else 0
    size = random.choice((batch.old_size, random.randint(batch.old_size, file.size), file.size))
    pages = _draw_lost_pages(batch, random)
    appended = list_pages(batch.old_size, size)
    for page in random.sample(appended, random.randint(0, min(len(appended), _MAX_HOLES))):
        if page not in batch.old_pages:
            pages[page] = file.read(page * PAGE_SIZE, max(0, batch.old_size - page * PAGE_SIZE))
    return _restore(file, batch, pages, size)


def _draw_lost_pages(batch: Batch, random: Random) -> dict[int, bytes]:
    return {page: old for page, old in sorted(batch.old_pages.items()) if random.random() >= _SURVIVAL_CHANCE}


def _restore(file: File, batch: Batch, pages: dict[int, bytes], size: int) -> int:
    """Undo that much of a batch, and return how many bytes were changed or cut off."""
    batch.rollback.pages = set(pages)
    batch.rollback.size = size
    return _put_back(file, pages, size)


def _put_back(file: File, pages: dict[int, bytes], size: int) -> int:
    """Put back old pages and a size, and return how many bytes were changed or cut off."""
    lost_size = _measure_data(file, size)
    file.store.resize(file.number, size)
    file.size = size
    for page, old in pages.items():
        start = page * PAGE_SIZE
        newest = file.read(start, PAGE_SIZE)
        restored = old.ljust(PAGE_SIZE, b"\0")[: len(newest)]
        difference = (int.from_bytes(newest) ^ int.from_bytes(restored)).to_bytes(len(newest))
        lost_size += len(difference) - difference.count(0)
        file.store.write(file.number, start, restored)
        if isinstance(old, DamagedPage) and file.flipped_bit is not None:
            file.flipped_bit.is_present = True
    return lost_size


def _measure_data(file: File, start: int) -> int:
    return sum(end - begin for begin, end in file.list_extents(start, file.size))
