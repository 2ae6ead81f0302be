"""The pages that a failed sync has dropped stay unwritten until the program writes to them again."""

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.disk_layer.disk import WRITE_BACK_S
from splitbrain.harness.agent.disk_layer.file import PAGE_SIZE, list_pages
from splitbrain.harness.agent.disk_layer.power_loss import evict_dropped_pages
from support.machines.disk_layer import ModelDisk, read_all

OLD = b"o" * PAGE_SIZE
NEW = b"n" * PAGE_SIZE
UNDO_SIZE = 16 * PAGE_SIZE


@pytest.fixture
def disk():
    with ModelDisk(undo_size=UNDO_SIZE) as disk:
        yield disk
        disk.assert_well_formed()


@pytest.fixture
def file(disk):
    """A file whose sync has failed after two pages were overwritten and one was appended."""
    file = disk.add("a", OLD * 2)
    disk.sync_all()
    disk.write(file, 0, NEW * 3)
    disk.drop_dirty_pages(file)
    return file


def let_time_pass(disk, file):
    disk.now += WRITE_BACK_S
    disk.write_back_expired()


def exceed_the_dirty_limit(disk, file):
    other = disk.add("other", b"x" * UNDO_SIZE)
    disk.sync(other)
    disk.write(other, 0, b"y" * UNDO_SIZE)


def append_directly(disk, file):
    disk.write(file, file.size, NEW)
    disk.send_to_drive(file)


def append_and_replace_a_file(disk, file):
    disk.write(file, file.size, NEW)
    disk.add("other")
    disk.move("a", "other")


UNRELATED = {
    "reserve": lambda disk, file: disk.reserve(file, 0, 9 * PAGE_SIZE),
    "grow": lambda disk, file: disk.resize(file, 9 * PAGE_SIZE),
    "shrink": lambda disk, file: disk.resize(file, 2 * PAGE_SIZE),
    "punch": lambda disk, file: disk.punch_hole(file, 2 * PAGE_SIZE, 3 * PAGE_SIZE),
    "sync": lambda disk, file: disk.sync_all(),
    "link": lambda disk, file: disk.link(disk.root, b"other", file),
    "close": ModelDisk.close,
    "failure": ModelDisk.drop_dirty_pages,
    "time": let_time_pass,
    "memory": exceed_the_dirty_limit,
    "direct": append_directly,
    "rename": append_and_replace_a_file,
}


@pytest.mark.parametrize("action", UNRELATED)
def test_nothing_but_a_write_saves_a_dropped_page(disk, file, action):
    UNRELATED[action](disk, file)
    disk.write(file, PAGE_SIZE, b"n")
    disk.sync(file)
    assert file.read(0, 2 * PAGE_SIZE) == NEW * 2
    assert disk.cut(torn=True)["bytes"] >= PAGE_SIZE
    assert file.read(0, 2 * PAGE_SIZE) == OLD + NEW


def test_a_rename_does_not_save_a_dropped_append(disk):
    disk.add("a", OLD)
    disk.sync_all()
    disk.drop_dirty_pages(disk.add("new", NEW))
    disk.move("new", "a")
    disk.sync(disk.root)
    disk.cut()
    assert disk.read_files() == {"a": b""}


@pytest.mark.parametrize("lose", [ModelDisk.cut, evict_dropped_pages])
def test_a_program_that_stops_at_the_error_finds_what_it_last_synced(disk, file, lose):
    lose(disk)
    assert read_all(file) == OLD * 2
    outcomes = [outcome for _, call, _, _, outcome in disk.operations.describe()["operations"] if call == "write"]
    assert outcomes == ["durable", "lost"]


def test_an_eviction_keeps_the_dirty_pages(disk, file):
    disk.write(file, 0, b"n")
    disk.add("other", NEW)
    evict_dropped_pages(disk)
    assert disk.read_files() == {"a": NEW + OLD, "other": NEW}


SECTOR_SIZE = PAGE_SIZE // 2
CAPACITY = 5 * PAGE_SIZE


class CachedFile:
    """The oracle: a whole copy of the cache and of the disk, and a dirty bit for each page."""

    def __init__(self):
        self.size = 0
        self.cache = bytearray(CAPACITY)
        self.disk = bytearray(CAPACITY)
        self.dirty = set()

    def write(self, start, data):
        end = start + len(data)
        self.cache[start:end] = data
        self.dirty.update(list_pages(start, end))
        self.size = max(self.size, end)

    def zero(self, start, end):
        self.cache[start:end] = self.disk[start:end] = bytes(end - start)
        self.dirty.update(list_pages(start, min(end, self.size)))

    def sync(self):
        for page in self.dirty:
            span = slice(page * PAGE_SIZE, (page + 1) * PAGE_SIZE)
            self.disk[span] = self.cache[span]
        self.dirty.clear()


def play(disk, file, steps):
    """Make the calls on the file, and return an oracle that has seen the same. Each write has its own byte."""
    oracle = CachedFile()
    for number, (call, first_sector, sector_count) in enumerate(steps, 1):
        start = first_sector * SECTOR_SIZE
        data = bytes([number]) * sector_count * SECTOR_SIZE
        match call:
            case "write":
                disk.write(file, start, data)
                oracle.write(start, data)
            case "punch":
                disk.punch_hole(file, start, start + len(data))
                oracle.zero(start, start + len(data))
            case "resize":
                disk.resize(file, start)
                oracle.zero(start, CAPACITY)
                oracle.size = start
            case "fail":
                disk.drop_dirty_pages(file)
                oracle.dirty.clear()
            case "sync":
                disk.sync(file)
                oracle.sync()
            case "wait":
                let_time_pass(disk, file)
                oracle.sync()
        assert read_all(file) == oracle.cache[: oracle.size]
    return oracle


CALLS = st.sampled_from(["write", "write", "write", "fail", "fail", "punch", "resize", "sync", "wait"])
STEPS = st.lists(st.tuples(CALLS, st.integers(0, 6), st.integers(1, 4)), min_size=6, max_size=20)


@pytest.mark.slow
@seed(1)
@settings(max_examples=1000, deadline=None)
@given(steps=STEPS, is_repaired=st.booleans(), torn=st.booleans(), posix=st.booleans())
def test_a_sync_saves_exactly_the_dirty_pages(steps, is_repaired, torn, posix):
    with ModelDisk() as disk:
        file = disk.add("a")
        disk.sync_all()
        oracle = play(disk, file, [*steps, ("sync", 0, 0)])
        if is_repaired:
            evict_dropped_pages(disk)
            assert read_all(file) == oracle.disk[: oracle.size]
        disk.cut(torn, posix)
        assert read_all(file) == oracle.disk[: oracle.size]
        disk.assert_well_formed()


@pytest.mark.slow
@seed(1)
@settings(max_examples=1000, deadline=None)
@given(steps=STEPS, torn=st.booleans(), posix=st.booleans(), luck=st.integers(0, 99))
def test_a_power_failure_after_a_failed_sync_keeps_what_was_synced_and_no_later_write(steps, torn, posix, luck):
    last_sync = max((number for number, (call, _, _) in enumerate(steps, 1) if call in ("sync", "wait")), default=0)
    with ModelDisk() as disk:
        file = disk.add("a")
        disk.sync_all()
        oracle = play(disk, file, [*steps, ("fail", 0, 0)])
        disk.cut(torn, posix, luck)
        survivor = read_all(file).ljust(CAPACITY, b"\0")
        for offset in range(0, CAPACITY, SECTOR_SIZE):
            assert survivor[offset] <= last_sync
            if oracle.disk[offset]:  # a zero may come from a discard, which need not survive
                assert survivor[offset] == oracle.disk[offset]
