"""The outcome of each listed operation agrees with what a power failure has really left on the disk."""

import os
from random import Random

import pytest

from splitbrain.harness.agent.disk_layer import power_loss
from splitbrain.harness.agent.disk_layer.backing_store import BackingStore
from splitbrain.harness.agent.disk_layer.disk import VolatileDisk
from splitbrain.harness.agent.disk_layer.file import PAGE_SIZE
from splitbrain.harness.agent.disk_layer.operations import MAX_OPERATIONS
from support.machines.disk_layer import DIRECTORY, FILE


@pytest.fixture
def disk(tmp_path):
    descriptor = os.open(tmp_path, os.O_RDONLY)
    yield (disk := VolatileDisk(BackingStore(descriptor), DIRECTORY))
    disk.store.destroy()
    os.close(descriptor)


def create(disk, name):
    disk.link(disk.root, name, file := disk.create_inode(FILE))
    return file


def lose_power(disk, seed=0, torn=False, posix=False):
    power_loss.lose_power(disk, torn=torn, posix=posix, random=Random(seed))
    return [(call, path, outcome) for _, call, path, _, outcome in disk.operations.describe()["operations"]]


@pytest.mark.integration
@pytest.mark.parametrize("posix", [False, True])
def test_a_write_is_durable_lost_or_torn_as_its_bytes_are(disk, posix):
    seen = set()
    for seed in range(150):
        random, file = Random(seed), create(disk, b"%d" % seed)
        disk.resize(file, random.choice((0, 8 * PAGE_SIZE)))
        disk.sync_all()
        writes, offset = [], 0
        for value in range(1, 9):
            writes.append((offset, data := bytes([value]) * random.randint(1, 2 * PAGE_SIZE)))
            disk.write(file, offset, data)
            offset += len(data)
            if (chance := random.random()) < 0.1:
                disk.drop_dirty_pages(file)
            elif chance < 0.3:
                disk.sync(file)
        outcomes = [outcome for call, _, outcome in lose_power(disk, seed, seed % 4 > 0, posix) if call == "write"]
        kept = [file.read(offset, len(data)).count(data[0]) / len(data) for offset, data in writes]
        assert outcomes[-8:] == [{0: "lost", 1: "durable"}.get(share, "torn") for share in kept], seed
        seen.update(outcomes)
    assert seen == {"durable", "lost", "torn"}


def test_a_synced_write_stays_durable_when_its_overwrite_is_lost(disk):
    disk.write(file := create(disk, b"a"), 0, b"old")
    disk.sync(file)
    disk.write(file, 0, b"new")
    disk.resize(file, 1)
    disk.rename(disk.root, b"a", disk.root, b"b")
    assert lose_power(disk) == [
        *(("create", "a", "durable"), ("write", "a", "durable"), ("fsync", "a", "durable")),
        *(("write", "a", "lost"), ("resize", "a", "lost"), ("rename", "a -> b", "lost")),
    ]


def test_a_synced_write_is_lost_with_the_name_of_its_file(disk):
    disk.write(file := create(disk, b"a"), 0, b"x")
    disk.sync(file)
    assert [outcome for *_, outcome in lose_power(disk, posix=True)] == ["lost", "lost", "durable"]


def test_only_the_last_operations_are_kept_and_the_others_counted(disk):
    file = create(disk, b"a")
    for offset in range(MAX_OPERATIONS + 4):
        disk.write(file, offset, b"x")
    listing = disk.operations.describe()
    assert (len(listing["operations"]), listing["earlier_operations"]) == (MAX_OPERATIONS, 5)
