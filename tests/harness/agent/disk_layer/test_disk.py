"""Failed syncs, the write-back in the background, and the bounds on the model's resources."""

import os

from splitbrain.harness.agent.disk_layer.backing_store import MAX_DESCRIPTORS
from splitbrain.harness.agent.disk_layer.disk import COMMIT_INTERVAL_S, WRITE_BACK_S
from splitbrain.harness.agent.disk_layer.file import MAX_PAGES_PER_OPERATION, PAGE_SIZE
from support.machines.disk_layer import FILE, ModelDisk

OLD, NEW = b"o" * PAGE_SIZE, b"n" * PAGE_SIZE


def test_old_changes_become_durable_without_a_sync():
    with ModelDisk() as disk:
        disk.add("old", b"x")
        young = disk.add("young")
        disk.now = 1.0
        disk.write(young, 0, b"x")
        disk.add("youngest")
        disk.now = WRITE_BACK_S
        disk.write_back_expired()
        disk.cut(posix=True)
        assert disk.read_files() == {"old": b"x", "young": b""}


def test_ext4_commits_names_long_before_it_writes_data():
    with ModelDisk() as disk:
        disk.add("committed", b"x")
        disk.now = COMMIT_INTERVAL_S
        disk.write_back_expired()
        disk.add("uncommitted")
        disk.now += COMMIT_INTERVAL_S - 1
        disk.write_back_expired()
        disk.cut()
        assert disk.read_files() == {"committed": b""}


def test_at_the_memory_limit_the_oldest_file_is_written_back():
    with ModelDisk(undo_size=6 * PAGE_SIZE) as disk:
        files = [disk.add(name, OLD * 2) for name in "abc"]
        disk.sync_all()
        for file in files:
            disk.write(file, 0, NEW * 2)
            assert disk.undo_size <= 6 * PAGE_SIZE
        disk.cut()
        assert disk.read_files() == {"a": NEW * 2, "b": OLD * 2, "c": OLD * 2}


def test_appends_take_no_memory_and_a_huge_truncation_is_durable_at_once():
    with ModelDisk() as disk:
        file = disk.add("a", OLD * (MAX_PAGES_PER_OPERATION + 2))
        disk.write(file, 1 << 40, NEW)
        disk.drop_dirty_pages(file)
        assert disk.undo_size < PAGE_SIZE
        assert not file.dropped_pages
        disk.sync_all()
        disk.resize(file, PAGE_SIZE)
        assert disk.undo_size == 0
        disk.cut(posix=True)
        assert disk.read_files() == {"a": OLD}


def test_the_journal_and_the_descriptors_are_bounded():
    count, before = MAX_DESCRIPTORS + 50, len(os.listdir("/proc/self/fd"))
    with ModelDisk(record_count=10) as disk:
        for number in range(count):
            disk.link(disk.root, b"%d" % number, file := disk.create_inode(FILE))
            disk.write(file, 0, b"%d" % number)
            disk.sync(file)
        assert len(os.listdir("/proc/self/fd")) <= before + MAX_DESCRIPTORS + 2
        disk.cut(posix=True)
        assert disk.read_files() == {str(number): b"%d" % number for number in range(count - 10)}


def test_a_deleted_file_is_released_once_that_is_durable_and_nobody_holds_it():
    with ModelDisk() as disk:
        held, _ = disk.add("held", OLD), disk.add("other", OLD)
        held.hold_count += 1
        disk.unlink(disk.root, b"held")
        disk.unlink(disk.root, b"other")
        assert len(disk.list_stored()) == 2
        disk.sync(disk.root)
        assert disk.list_stored() == {held.number}
        disk.release(held)
        assert (disk.list_stored(), disk.undo_size) == (set(), 0)


def test_the_space_of_deleted_files_is_bounded():
    with ModelDisk(deleted_size=2 * PAGE_SIZE) as disk:
        for _ in range(5):
            disk.add("a", OLD)
            disk.unlink(disk.root, b"a")
        assert len(disk.list_stored()) == 2
