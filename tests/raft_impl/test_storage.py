"""Storage under crashes: what was synced survives, interrupted writes are cut off, damage refuses to start."""

import errno
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.raft_impl.node import Node, NodeConfig
from splitbrain.raft_impl.storage.files import DirectoryFiles, count_boot
from splitbrain.raft_impl.storage.marks import DURABLE_EVERY
from splitbrain.raft_impl.storage.memory import PAGE_BYTES, MemoryFiles
from splitbrain.raft_impl.storage.records import CorruptLogError
from splitbrain.raft_impl.storage.wal import Wal
from splitbrain.raft_impl.types import Configuration, Entry, HardState, Snapshot, State
from support.raft.bit_rot import flip_bit

FIRST = "wal-00000000.log"


class Reference:
    """What a log must hold, kept the obvious way."""

    def __init__(self):
        self.hard_state = HardState()
        self.entries = []
        self.history = [(self.hard_state, [])]
        self.durable = 0

    def append(self, hard_state, entries):
        self.hard_state = hard_state or self.hard_state
        if entries:
            self.entries = self.entries[: entries[0].index - 1] + list(entries)
        self.history.append((self.hard_state, list(self.entries)))


def open_wal(files):
    return Wal(files, "n1", segment_bytes=600)


def random_batch(rng, reference):
    """Return a batch as Raft makes them: sometimes a new term, entries that extend the log or replace its end."""
    term = reference.hard_state.term + (rng.random() < 0.3)
    first = rng.randint(max(1, len(reference.entries) - 2), len(reference.entries) + 1)
    count = rng.randint(0, 4)
    entries = [Entry(term, first + number, rng.randbytes(rng.randint(0, 90))) for number in range(count)]
    changed = term != reference.hard_state.term or not entries
    return HardState(term, rng.choice(["n1", "n2", None])) if changed else None, entries


@settings(deadline=None)
@given(seed=st.integers(0, 2**32), steps=st.integers(0, 40), tear=st.booleans())
def test_after_a_power_loss_a_log_holds_everything_synced_and_no_half_batch(seed, steps, tear):
    rng = random.Random(seed)
    files, reference = MemoryFiles(), Reference()
    wal = open_wal(files)
    for _ in range(steps):
        batch = random_batch(rng, reference)
        wal.append(*batch)
        reference.append(*batch)
        if rng.random() < 0.3:
            appended = len(reference.history) - 1
            target = wal.sync_target()
            if rng.random() < 0.5:  # writes that arrive during the sync are not covered by it
                batch = random_batch(rng, reference)
                wal.append(*batch)
                reference.append(*batch)
            target()
            reference.durable = appended
    files.power_loss(rng, tear)
    recovered = open_wal(files).recovered
    held = (recovered.hard_state, recovered.entries)
    assert held in reference.history[reference.durable :]


@settings(deadline=None)
@given(seed=st.integers(0, 2**32))
def test_a_log_survives_many_crashes_in_a_row(seed):
    rng = random.Random(seed)
    files, reference = MemoryFiles(), Reference()
    for _ in range(6):
        wal = open_wal(files)
        assert wal.recovered.entries == reference.entries
        for _ in range(rng.randint(0, 6)):
            batch = random_batch(rng, reference)
            wal.append(*batch)
            reference.append(*batch)
        wal.sync_target()()
        wal.append(HardState(99, None), [])
        if rng.random() < 0.5:
            files.power_loss(rng, tear=True)
        recovered = open_wal(files).recovered
        reference.hard_state = recovered.hard_state


@settings(deadline=None)
@given(seed=st.integers(0, 2**32), position=st.floats(0, 1, exclude_max=True))
def test_a_flipped_bit_is_never_read_as_another_log(seed, position):
    rng = random.Random(seed)
    files, reference = MemoryFiles(), Reference()
    wal = open_wal(files)
    for _ in range(12):
        batch = random_batch(rng, reference)
        wal.append(*batch)
        reference.append(*batch)
        wal.sync_target()()
    name = rng.choice(files.names())
    flip_bit(files, name, int(position * len(files.read(name)) * 8))
    try:
        recovered = open_wal(files).recovered
    except CorruptLogError:
        return
    assert name == "synced", "only a mark can be spared, because there are older ones"
    assert (recovered.hard_state, recovered.entries) == reference.history[-1]


def written(batches=3, segment_bytes=10_000):
    files = MemoryFiles()
    wal = Wal(files, "n1", segment_bytes)
    for index in range(1, batches + 1):
        wal.append(HardState(index, None), [Entry(index, index, b"x" * 20)])
        wal.sync_target()()
    return files


@pytest.mark.parametrize("cut", range(1, 40))
def test_a_write_that_was_torn_at_any_byte_is_cut_off_before_anything_follows_it(cut):
    files = written()
    size = len(files.read(FIRST))
    Wal(files, "n1").append(None, [Entry(3, 4, b"y" * 60)])
    files.truncate(FIRST, size + cut)
    wal = open_wal(files)
    assert [entry.index for entry in wal.recovered.entries] == [1, 2, 3]
    assert wal.recovered.cut_bytes == cut
    wal.append(None, [Entry(7, 4, b"again")])
    assert open_wal(files).recovered.entries[-1] == Entry(7, 4, b"again")


def test_damage_to_synced_records_refuses_to_start():
    files = written()
    flip_bit(files, FIRST, 8 * 60)
    with pytest.raises(CorruptLogError, match=r"wal-00000000.log at byte \d+: a bad record, although .* durable up to"):
        open_wal(files)


@pytest.mark.parametrize("count", [1, 10])
def test_synced_records_that_read_as_zeros_refuse_to_start(count):
    files = written(batches=12)
    data = files.read(FIRST)
    size = len(files.read(FIRST)) - len(written(batches=12 - count).read(FIRST))
    files._contents[FIRST].data[-size:] = bytes(size)
    assert len(files.read(FIRST)) == len(data)
    with pytest.raises(CorruptLogError, match="although the log was durable up to byte"):
        open_wal(files)


def test_synced_records_that_are_missing_refuse_to_start():
    files = written()
    files.truncate(FIRST, len(files.read(FIRST)) - 10)
    with pytest.raises(CorruptLogError, match="although the log was durable up to byte"):
        open_wal(files)


@pytest.mark.parametrize("missing", ["all", "last", "first", "middle", "marks"])
def test_missing_files_refuse_to_start(missing):
    files = written(batches=8, segment_bytes=100)
    segments = [name for name in files.names() if name.startswith("wal")]
    doomed = {"all": segments, "last": segments[-1:], "first": segments[:1], "middle": segments[2:3]}
    for name in doomed.get(missing, ["synced"]):
        files.remove(name)
    with pytest.raises(CorruptLogError, match=r"missing|continues entry"):
        open_wal(files)


def test_a_damaged_segment_before_the_last_refuses_to_start():
    files = written(batches=8, segment_bytes=100)
    files.truncate("wal-00000001.log", 40)
    with pytest.raises(CorruptLogError, match="although a later segment exists"):
        open_wal(files)


def test_unsynced_pages_may_be_written_in_any_order():
    """The third page reached the disk and the first did not: an interrupted write, although whole records follow it."""
    files = written()
    size = len(files.read(FIRST))
    wal = Wal(files, "n1")
    for index in range(4, 8):
        wal.append(None, [Entry(3, index, b"z" * PAGE_BYTES)])
    files._contents[FIRST].data[size : size + PAGE_BYTES] = bytes(PAGE_BYTES)
    assert [entry.index for entry in open_wal(files).recovered.entries] == [1, 2, 3]


def test_a_value_may_contain_the_bytes_of_a_record():
    files = written()
    record = files.read(FIRST)[-40:]
    wal = Wal(files, "n1")
    wal.append(None, [Entry(3, 4, record * 3)])
    files.truncate(FIRST, len(files.read(FIRST)) - 1)
    assert len(open_wal(files).recovered.entries) == 3


def test_the_log_of_another_node_or_cluster_refuses_to_start():
    with pytest.raises(CorruptLogError, match="belongs to node n1, not to n2"):
        Wal(written(), "n2")
    with pytest.raises(CorruptLogError, match="belongs to cluster , not to blue"):
        Wal(written(), "n1", cluster="blue")


def test_what_a_killed_process_wrote_is_made_durable_before_it_counts():
    files = MemoryFiles()
    Wal(files, "n1").append(HardState(3, "n2"), [Entry(3, 1, b"x")])
    Wal(files, "n1")  # the process was killed and started again: the page cache still has the record
    files.power_loss(random.Random(1), tear=False)
    assert Wal(files, "n1").recovered.hard_state == HardState(3, "n2")


def test_the_name_of_a_new_segment_is_made_durable():
    files = MemoryFiles()
    wal = Wal(files, "n1", segment_bytes=50)
    for index in range(1, 6):
        wal.append(None, [Entry(1, index, b"x" * 60)])
        wal.sync_target()()
    files.power_loss(random.Random(1), tear=False)
    assert len(Wal(files, "n1").recovered.entries) == 5


def test_marks_become_durable_now_and_then_and_stay_few():
    files = written(batches=2 * DURABLE_EVERY, segment_bytes=10**6)
    assert len(files.read("synced")) < 30 * DURABLE_EVERY
    files.power_loss(random.Random(1), tear=False)
    flip_bit(files, FIRST, 8 * 60)
    with pytest.raises(CorruptLogError, match="durable up to byte"):
        open_wal(files)


class CrashError(Exception):
    """The process dies here."""


class CrashingFiles:
    """Any files, until the process dies at the given operation that changes something."""

    CHANGES = ("append", "create", "replace", "remove", "truncate", "sync_directory", "sync")

    def __init__(self, files, operations):
        self._files = files
        self.left = operations

    def _count(self):
        self.left -= 1
        if self.left < 0:
            raise CrashError

    def __getattr__(self, name):
        found = getattr(self._files, name)

        def call(*arguments):
            if name in self.CHANGES:
                self._count()
            result = found(*arguments)
            if name in ("create", "open"):
                return CrashingFiles(result, 0).share(self)
            if name == "sync_target":
                return lambda: (self._count(), result())
            return result

        return call

    def share(self, other):
        """Return this file, which counts down together with its directory."""
        self._count = other._count
        return self


def snapshot_at(index, term):
    return Snapshot(index, term, Configuration(("n1",)), State(index))


def compact(wal):
    """Take a snapshot of a log with entries 1 to 8 up to the sixth, and go on."""
    wal.sync_target(snapshot_at(6, 1))()
    wal.trim(6)
    wal.append(None, [Entry(2, 9, b"after")])
    wal.sync_target()()


def install(wal):
    """Install a leader's snapshot that conflicts with the log, and go on."""
    wal.restart_after(20, 5)
    wal.append(HardState(5), [Entry(5, 21, b"after")])
    wal.sync_target(snapshot_at(20, 5))()
    wal.trim(20)


@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize("change", [compact, install])
def test_a_crash_at_any_step_of_a_snapshot_leaves_the_old_state_or_the_new_one(change, power):
    for operations in range(100):
        files = MemoryFiles()
        wal = Wal(files, "n1", segment_bytes=100)
        for index in range(1, 9):
            wal.append(HardState(1) if index == 1 else None, [Entry(1, index, b"x" * 40)])
            wal.sync_target()()
        crashing = CrashingFiles(files, 10**6)
        wal = Wal(crashing, "n1", segment_bytes=100)
        crashing.left = operations
        try:
            change(wal)
            finished = True
        except CrashError:
            finished = False
        if power:
            files.power_loss(random.Random(operations))
        recovered = Wal(files, "n1", segment_bytes=100).recovered
        old = list(range(1, 9))
        held = [entry.index for entry in recovered.entries]
        if recovered.snapshot is None:
            assert held[:8] == old
        elif change is compact:
            assert (recovered.base_index, recovered.base_term, held[:2]) == (6, 1, [7, 8])
        else:
            assert (recovered.base_index, recovered.base_term) == (20, 5)
            assert held in ([], [21])
        if finished:
            assert held[-1] == (9 if change is compact else 21)
            assert recovered.snapshot is not None
            return
    raise AssertionError("the change never finished")


def test_a_snapshot_removes_the_segments_that_it_covers():
    files = written(batches=30, segment_bytes=100)
    before = len(files.names())
    assert before > 10
    wal = Wal(files, "n1", segment_bytes=100)
    wal.sync_target(snapshot_at(28, 28))()
    wal.trim(28)
    assert len([name for name in files.names() if name.startswith("wal")]) <= 2
    assert [entry.index for entry in open_wal(files).recovered.entries] == [29, 30]


@pytest.mark.parametrize("damage", ["flipped", "missing"])
def test_a_damaged_or_missing_snapshot_refuses_to_start(damage):
    files = written(batches=30, segment_bytes=100)
    wal = Wal(files, "n1", segment_bytes=100)
    wal.sync_target(snapshot_at(28, 28))()
    wal.trim(28)
    if damage == "flipped":
        flip_bit(files, "snapshot", 200)
    else:
        files.remove("snapshot")
    with pytest.raises(
        CorruptLogError, match=r"snapshot at byte 0|continues entry \d+, but the snapshot ends at entry 0"
    ):
        open_wal(files)


@pytest.mark.parametrize("fault", ["sync", "full"])
def test_a_failing_disk_stops_the_node_and_promises_nothing(fault):
    files = MemoryFiles()
    node = Node(NodeConfig("n1", ("n1",), election_ticks=3), files, random.Random(1))
    if fault == "sync":
        files.sync_error = OSError(errno.EIO, "input/output error")
    else:
        files.capacity_bytes = 0
    for _ in range(6):
        node.tick()

    def drive():
        while (effects := node.poll()) is not None:
            assert not effects.messages
            if effects.sync:
                node.sync_target()()
                node.synced()

    with pytest.raises(OSError, match=r"error|space"):
        drive()
    assert node.core.role == "candidate", "its own vote never counted"


def test_real_files_recover_and_are_locked(tmp_path):
    files = DirectoryFiles(tmp_path / "data")
    wal = Wal(files, "n1", segment_bytes=200)
    for index in range(1, 20):
        wal.append(HardState(1, "n1") if index == 1 else None, [Entry(1, index, b"x" * 30)])
        wal.sync_target()()
    wal.sync_target(snapshot_at(10, 1))()
    wal.trim(10)
    with pytest.raises(BlockingIOError):
        DirectoryFiles(tmp_path / "data")
    wal.close()
    files.close()
    again = Wal(DirectoryFiles(tmp_path / "data"), "n1", segment_bytes=200)
    assert len(again.recovered.entries) == 9
    assert again.recovered.snapshot == snapshot_at(10, 1)
    assert again.recovered.hard_state == HardState(1, "n1")


def test_boots_are_counted():
    files = MemoryFiles()
    assert [count_boot(files) for _ in range(3)] == [1, 2, 3]
