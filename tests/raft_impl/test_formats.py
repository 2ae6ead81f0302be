"""Data that other versions wrote: of format 1 it is migrated and never lost, and a newer one is named."""

import random
import re
from contextlib import suppress

import msgspec
import pytest

from splitbrain.raft_impl.__main__ import main
from splitbrain.raft_impl.storage.files import DirectoryFiles
from splitbrain.raft_impl.storage.format_1 import OldHeader
from splitbrain.raft_impl.storage.memory import MemoryFiles
from splitbrain.raft_impl.storage.records import Batch, CorruptLogError, OtherFormatError, SavedSnapshot, encode_record
from splitbrain.raft_impl.storage.wal import Wal
from splitbrain.raft_impl.types import Configuration, Entry, HardState, Snapshot, State

FIRST = "wal-00000000.log"
ENTRIES = [Entry(1 + index // 5, index, b"x" * index) for index in range(1, 13)]


def old_segments() -> list[bytes]:
    """Return a log of format 1 in three segments. The second begins with entries that replace the end of the first."""
    lost = Entry(1, 5, b"never committed")
    batches = [
        [(HardState(1, "n1"), ENTRIES[:2]), (None, [*ENTRIES[2:4], lost])],
        [(HardState(2, None), ENTRIES[4:6]), (None, ENTRIES[6:9])],
        [(HardState(3, "n2"), ENTRIES[9:])],
    ]
    states = [HardState(), HardState(1, "n1"), HardState(2, None)]
    return [
        encode_record(OldHeader(1, "n1", number, states[number]))
        + b"".join(encode_record(Batch(state, tuple(entries))) for state, entries in segment)
        for number, segment in enumerate(batches)
    ]


def old_files(segments: list[bytes] | None = None) -> MemoryFiles:
    files = MemoryFiles()
    for number, content in enumerate(old_segments() if segments is None else segments):
        files.replace(f"wal-{number:08d}.log", content)
    return files


def open_wal(files, node="n1"):
    return Wal(files, node, cluster="n1,n2,n3")


def assert_whole(recovered) -> None:
    assert (recovered.hard_state, recovered.entries) == (HardState(3, "n2"), ENTRIES)


def test_a_log_of_format_1_is_opened_continued_and_opened_again():
    files = old_files()
    wal = open_wal(files)
    assert_whole(wal.recovered)
    wal.append(None, [Entry(3, 13, b"new")])
    wal.sync_target()()
    files.power_loss(random.Random(1), tear=False)
    assert [entry.index for entry in open_wal(files).recovered.entries] == list(range(1, 14))


class CrashError(Exception):
    """The node is killed, or its machine loses power."""


class CrashingFiles(MemoryFiles):
    """Fails at the `left`-th change, before it is made."""

    left = 10**9

    def _count(self):
        self.left -= 1
        if self.left < 0:
            raise CrashError

    def replace(self, name, data):
        self._count()
        super().replace(name, data)

    def remove(self, name):
        self._count()
        super().remove(name)

    def create(self, name):
        self._count()
        return super().create(name)

    def sync_directory(self):
        self._count()
        super().sync_directory()


@pytest.mark.parametrize("power", [True, False])
@pytest.mark.parametrize("torn", [b"", b"half a head"], ids=["", "torn"])
def test_a_crash_at_any_step_of_the_migration_loses_nothing(power, torn):
    steps = 0
    while True:
        files = CrashingFiles()
        for number, content in enumerate([*old_segments(), *([torn] if torn else [])]):
            files.replace(f"wal-{number:08d}.log", content)
        files.left = steps
        try:
            open_wal(files)
        except CrashError:
            steps += 1
        else:
            break
        files.left = 2  # and crash again a little later
        with suppress(CrashError):
            open_wal(files)
        files.left = 10**9
        if power:
            files.power_loss(random.Random(steps), tear=True)
        assert_whole(open_wal(files).recovered)
    assert steps >= 5


@pytest.mark.parametrize("cut", range(0, 60, 7))
def test_an_interrupted_write_at_the_end_is_cut_off(cut):
    *whole, last = old_segments()
    recovered = open_wal(old_files([*whole, last[: len(last) - 1 - cut]])).recovered
    assert (recovered.hard_state, recovered.entries) == (HardState(2, None), ENTRIES[:9])


@pytest.mark.parametrize("content", [b"", b"half a head", bytes(100)])
def test_a_node_that_was_killed_as_it_began_its_log_begins_anew(content):
    assert open_wal(old_files([content])).recovered.entries == []


def test_damage_is_refused_and_nothing_is_changed():
    first, second, third = old_segments()
    damaged = {
        "wal-00000001.log at byte 0: a bad record, although a later segment exists": [first, b"?" + second[1:], third],
        "wal-00000002.log at byte 0: a bad record, although a whole record follows": [first, second, b"?" + third[1:]],
    }
    for words, segments in damaged.items():
        files = old_files(segments)
        with pytest.raises(CorruptLogError, match=words):
            open_wal(files)
        assert [files.read(name) for name in files.names()] == segments
    files = old_files()
    files.remove("wal-00000001.log")
    with pytest.raises(CorruptLogError, match="missing"):
        open_wal(files)
    with pytest.raises(CorruptLogError, match="belongs to node n1, not to n2"):
        open_wal(old_files(), node="n2")


class FutureHeader(msgspec.Struct, array_like=True, tag=1):
    format: int
    anything: dict


def test_a_newer_log_is_called_that_and_not_damaged(tmp_path, capsys):
    files = DirectoryFiles(tmp_path)
    files.replace(FIRST, encode_record(FutureHeader(3, {"new": True})))
    files.close()
    assert main(["--id", "n1", "--listen", "127.0.0.1:0", "--data", str(tmp_path)]) == 1
    said = capsys.readouterr().err
    assert "written by a newer version of splitbrain: wal-00000000.log has format 3" in said
    assert "damaged" not in said


def test_the_format_of_a_snapshot_is_compared():
    files = MemoryFiles()
    snapshot = Snapshot(2, 1, Configuration(("n1",)), State())
    files.replace("snapshot", encode_record(SavedSnapshot(3, snapshot)))
    with pytest.raises(OtherFormatError, match=re.escape("snapshot has format 3")):
        open_wal(files)
