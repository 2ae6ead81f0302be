"""A flipped bit is durable, and its repair changes nothing else."""

from random import Random

import pytest

from splitbrain.harness.agent.disk_layer.daemon import corrupt, repair
from splitbrain.harness.agent.disk_layer.file import PAGE_SIZE
from support.machines.disk_layer import ModelDisk, read_all

GOOD = b"\0\0x\0"


@pytest.fixture
def disk():
    with ModelDisk() as disk:
        yield disk


@pytest.fixture
def file(disk):
    file = disk.add("a", GOOD)
    disk.sync_all()
    assert corrupt(disk, Random(0)) == (b"a", 2)
    return file


def test_one_bit_stays_flipped_until_the_repair(disk, file):
    disk.cut()
    assert (int.from_bytes(read_all(file)) ^ int.from_bytes(GOOD)).bit_count() == 1
    repair(disk)
    disk.cut()
    assert read_all(file) == GOOD


def test_zeros_are_never_flipped(disk):
    disk.resize(disk.add("a", bytes(3 * PAGE_SIZE)), 1 << 30)
    assert corrupt(disk, Random(0)) is None


def test_written_files_are_preferred(disk):
    disk.add("large", b"x" * 20 * PAGE_SIZE).was_written = False
    disk.add("small", GOOD)
    assert {corrupt(disk, Random(seed)) for seed in range(5)} == {(b"small", 2)}


def test_the_repair_spares_a_byte_that_was_written_again_even_with_the_same_value(disk, file):
    disk.write(file, 0, rewritten := read_all(file))
    repair(disk)
    assert read_all(file) == rewritten


def test_a_mapped_page_does_not_replace_the_bytes_that_it_leaves_unchanged(disk, file):
    disk.write(file, 0, b"n" + read_all(file)[1:], is_mapped=True)
    repair(disk)
    assert read_all(file) == b"n" + GOOD[1:]


def test_the_repair_spares_a_byte_that_was_cut_off(disk, file):
    disk.resize(file, 1)
    disk.resize(file, 4)
    repair(disk)
    assert read_all(file) == bytes(4)


@pytest.mark.parametrize("steps", [(repair, ModelDisk.cut), (ModelDisk.cut, repair)])
@pytest.mark.parametrize("is_truncated", [False, True])
def test_a_power_failure_does_not_bring_the_bit_back_for_good(disk, file, steps, is_truncated):
    if is_truncated:
        disk.resize(file, 0)
    disk.write(file, 0, b"new!")
    for step in steps:
        step(disk)
    assert read_all(file) == GOOD
