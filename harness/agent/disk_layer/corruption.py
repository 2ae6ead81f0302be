"""Flip one bit on a volatile disk, and flip it back."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import accumulate
from random import Random

from .volatile_disk import VolatileDisk
from .volatile_file import PAGE_SIZE, DamagedPage, File, FlippedBit, list_pages

_BITS_PER_BYTE = 8
_RANDOM_PAGES = 10_000
"""How many pages are drawn in search of one that is not all zeros, before all are read in order."""


def corrupt(disk: VolatileDisk, random: Random, spared: Collection[File] = ()) -> tuple[bytes, int] | None:
    """Flip a bit durably, and return its path and offset; None if there is no byte other than zero.

    Zeros are spared because logs are mostly preallocated. Files that `was_written` marks are preferred. There is only
    one flipped bit at a time, so an earlier one is repaired first.
    """
    repair(disk)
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
        for batch in file.batches:
            if isinstance(old := batch.old_pages.get(page), DamagedPage):
                batch.old_pages[page] = old[:index] + bytes([old[index] ^ bit.mask]) + old[index + 1 :]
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
