"""The daemon through a real mount: each way of syncing, the faults, and its start and end."""

import ctypes
import errno
import fcntl
import mmap
import os
import platform
import shutil
import signal
import socket
import struct
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from splitbrain.harness.agent import libc
from splitbrain.harness.agent.disk_layer.backing_store import STORE_NAME
from support.machines.disk_layer import DAEMON, TIMEOUT_S, mount_layer
from support.processes.waiting import eventually

pytestmark = pytest.mark.local

SIZE = mmap.PAGESIZE
OLD, NEW = b"o" * SIZE, b"n" * SIZE
LONG_MS = 600_000


@pytest.fixture(scope="module")
def shared_layer(tmp_path_factory):
    with mount_layer(tmp_path_factory.mktemp("data")) as layer:
        yield layer


@pytest.fixture
def layer(shared_layer):
    """The layer without faults, and with only the durable file `a`."""
    shared_layer.set_faults()
    for path in shared_layer.path.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    (shared_layer.path / "a").write_bytes(OLD)
    shared_layer.call("sync_all")
    return shared_layer


@pytest.fixture
def open_file(layer):
    descriptors = []

    def open_file(flags=0, name="a"):
        descriptors.append(os.open(layer.path / name, os.O_RDWR | flags))
        return descriptors[-1]

    yield open_file
    for descriptor in descriptors:
        ctypes.CDLL(None).close(descriptor)  # after a power failure, it may report the loss of mapped pages


@pytest.fixture
def covered(tmp_path):
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


def allocate_aligned():
    buffer = mmap.mmap(-1, SIZE)
    buffer[:] = NEW
    return buffer


def write(descriptor, flags=0):
    assert os.pwritev(descriptor, [allocate_aligned()], 0, flags) == SIZE


def write_asynchronously(descriptor, flags=0):
    """Use Linux's AIO, for which the C library has no functions."""
    setup, submit, get_events = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[platform.machine()]
    context, buffer, event = ctypes.c_ulong(), allocate_aligned(), ctypes.create_string_buffer(32)
    address, opcode_write = ctypes.addressof(ctypes.c_char.from_buffer(buffer)), 1
    block = ctypes.create_string_buffer(struct.pack("=12xIH2xIQQ24x", flags, opcode_write, descriptor, address, SIZE))
    libc.system_call(setup, 1, ctypes.byref(context))
    libc.system_call(submit, context, 1, ctypes.byref(ctypes.c_void_p(ctypes.addressof(block))))
    libc.system_call(get_events, context, 1, 1, event, struct.pack("=qq", TIMEOUT_S, 0))
    assert struct.unpack("=16xq8x", event) == (SIZE,)


def write_and_then(function):
    return lambda descriptor: (write(descriptor), function(descriptor))


def store(descriptor, is_flushed):
    with mmap.mmap(descriptor, SIZE) as mapping:
        mapping[:] = NEW
        if is_flushed:
            mapping.flush()


WAYS_TO_WRITE = {
    "fsync": (0, write_and_then(os.fsync), NEW),
    "fdatasync": (0, write_and_then(os.fdatasync), NEW),
    "msync": (0, lambda descriptor: store(descriptor, is_flushed=True), NEW),
    "O_SYNC": (os.O_SYNC, write, NEW),
    "O_DSYNC": (os.O_DSYNC, write, NEW),
    "RWF_DSYNC": (0, lambda descriptor: write(descriptor, os.RWF_DSYNC), NEW),
    "O_DIRECT with O_DSYNC": (os.O_DIRECT | os.O_DSYNC, write, NEW),
    "AIO with O_DSYNC": (os.O_DIRECT | os.O_DSYNC, write_asynchronously, NEW),
    "AIO with RWF_DSYNC": (os.O_DIRECT, lambda descriptor: write_asynchronously(descriptor, os.RWF_DSYNC), NEW),
    "write": (0, write, OLD),
    "O_DIRECT": (os.O_DIRECT, write, OLD),
    "AIO": (os.O_DIRECT, write_asynchronously, OLD),
    "mmap": (0, lambda descriptor: store(descriptor, is_flushed=False), OLD),
    "sync_file_range": (0, write_and_then(lambda descriptor: libc.call("sync_file_range", descriptor, 0, 0, 7)), OLD),
}


@pytest.mark.parametrize(("flags", "action", "survivor"), WAYS_TO_WRITE.values(), ids=WAYS_TO_WRITE)
def test_only_synced_writes_survive(layer, open_file, flags, action, survivor):
    action(open_file(flags))
    assert (layer.path / "a").read_bytes() == NEW
    assert layer.cut()["files"] == ({} if survivor is NEW else {"a": SIZE})
    assert (layer.path / "a").read_bytes() == survivor


def test_only_the_sync_of_its_directory_saves_a_name_under_posix(layer):
    (layer.path / "a").rename(layer.path / "b")
    directory = os.open(layer.path, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)
    (layer.path / "b").rename(layer.path / "c")
    assert layer.cut(posix=True)["names"] == ["rename b -> c"]
    assert [name for name in "abc" if (layer.path / name).exists()] == os.listdir(layer.path) == ["b"]


def test_a_rewritten_file_is_flushed_when_it_is_closed(layer, open_file):
    (layer.path / "a").write_bytes(NEW)
    os.fsync(open_file(os.O_CREAT, "other"))
    layer.cut()
    assert (layer.path / "a").read_bytes() == NEW


def test_stores_into_a_mapping_are_counted_and_saved_only_on_request(layer, open_file):
    with mmap.mmap(open_file(), SIZE) as mapping:
        mapping[:1] = b"1"
        layer.call("sync_all")
        writes = layer.count("writes")
        mapping[:1] = b"2"
        assert layer.call("counts", flush=True)["writes"] == writes + 1
        mapping[:1] = b"3"
        layer.cut()
    assert (layer.path / "a").read_bytes()[:2] == b"1o"


@pytest.mark.parametrize("verb", [("sync_all", {}), ("counts", {"flush": True})], ids=lambda verb: verb[0])
def test_a_write_is_not_hidden_by_a_read_while_mapped_pages_are_collected(layer, open_file, covered, verb):
    """The write stops after its first page is in the cache, because the second comes from a layer that is stopped."""
    descriptor = open_file()
    with mount_layer(covered) as other, (other.path / "b").open("w+b") as source, ThreadPoolExecutor() as threads:
        source.truncate(SIZE)
        with mmap.mmap(source.fileno(), SIZE, prot=mmap.PROT_READ) as second_page:
            other.process.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, other.process.pid, os.WSTOPPED)
            try:
                written = threads.submit(os.pwritev, descriptor, [NEW, second_page], 0)
                eventually("the first page is cached", lambda: os.pread(descriptor, SIZE, 0) == NEW, TIMEOUT_S)
                layer.call(verb[0], **verb[1])
                os.pread(descriptor, SIZE, 0)
            finally:
                other.process.send_signal(signal.SIGCONT)
            assert written.result(TIMEOUT_S) == 2 * SIZE
    assert os.pread(descriptor, SIZE, 0) == NEW


def test_mapped_pages_are_collected_from_a_file_without_a_name_and_during_a_slow_sync(layer, open_file):
    with mmap.mmap(open_file(), SIZE) as mapping:
        process = start_slow_sync(layer, open_file)
        mapping[:1] = b"1"
        layer.call("sync_all")
        layer.set_faults()
        assert process.wait(TIMEOUT_S) == 0
        (layer.path / "a").unlink()
        mapping[1:2] = b"2"
        writes = layer.count("writes")
        assert layer.call("counts", flush=True)["writes"] == writes + 1


def test_a_file_that_was_open_before_a_power_failure_cannot_change_the_new_state(layer, open_file):
    descriptor = open_file()
    layer.cut()
    with pytest.raises(OSError, match=os.strerror(errno.ESTALE)):
        write(descriptor)


def test_a_slow_sync_takes_its_time(layer, open_file):
    layer.set_faults(sync_delay_ms=50)
    started = time.monotonic()
    write(open_file(os.O_SYNC))
    assert time.monotonic() - started >= 0.05
    assert layer.cut()["bytes"] == 0


def start_slow_sync(layer, open_file):
    write(open_file())
    delayed = layer.count("delayed")
    layer.set_faults(sync_delay_ms=LONG_MS)
    process = subprocess.Popen(["sync", layer.path / "a"])
    eventually("the sync is delayed", lambda: layer.count("delayed") > delayed, TIMEOUT_S)
    return process


def test_a_slow_sync_blocks_nobody_else_survives_signals_and_ends_with_the_fault(layer, open_file):
    process = start_slow_sync(layer, open_file)
    process.send_signal(signal.SIGSTOP)
    (layer.path / "b").write_bytes(NEW)
    process.send_signal(signal.SIGCONT)
    layer.set_faults()
    assert process.wait(TIMEOUT_S) == 0
    assert layer.cut()["files"] == {"b": SIZE}


def test_a_process_that_is_killed_in_a_slow_sync_exits_without_it(layer, open_file):
    process = start_slow_sync(layer, open_file)
    process.kill()
    assert process.wait(TIMEOUT_S) == -signal.SIGKILL
    assert layer.cut()["files"] == {"a": SIZE}


@pytest.mark.parametrize(
    ("is_repaired", "spared", "visible", "survivor"),
    [(False, [], NEW, OLD), (True, [], OLD, OLD), (True, ["a"], NEW, NEW)],
    ids=["retry", "repair", "spared"],
)
def test_dropped_pages_can_be_read_until_the_disk_is_repaired(layer, open_file, is_repaired, spared, visible, survivor):
    write(descriptor := open_file())
    failed = layer.count("failed")
    layer.set_faults(sync_error=True)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        os.fsync(descriptor)
    layer.set_faults()
    if is_repaired:
        layer.call("evict_dropped_pages", spared=spared)
    assert (layer.path / "a").read_bytes() == visible
    os.fsync(open_file())
    layer.cut()
    assert ((layer.path / "a").read_bytes(), layer.count("failed")) == (survivor, failed + 1)


def test_a_failed_sync_drops_nothing_that_another_descriptor_could_still_sync(layer, open_file):
    write(first := open_file())
    second = open_file()
    layer.set_faults(sync_error=True)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        os.fsync(first)
    layer.set_faults()
    os.fsync(second)
    layer.cut()
    assert (layer.path / "a").read_bytes() == NEW


def test_a_spared_file_is_neither_rolled_back_nor_corrupted(layer, open_file):
    write(open_file())
    assert layer.call("lose_power", spared=["a"])["bytes"] == 0
    assert layer.call("corrupt", spared=["a"]) is None
    assert (layer.path / "a").read_bytes() == NEW


def test_a_full_disk_refuses_only_what_needs_new_space(layer, open_file):
    descriptor, refused = open_file(), layer.count("refused")
    os.posix_fallocate(descriptor, 2 * SIZE, SIZE)
    layer.set_faults(full=True)
    needing_space = [
        lambda: os.pwrite(descriptor, NEW, SIZE),
        lambda: os.pwrite(descriptor, NEW, 3 * SIZE),
        lambda: os.posix_fallocate(descriptor, 0, 4 * SIZE),
        (layer.path / "b").touch,
        (layer.path / "b").mkdir,
    ]
    for action in needing_space:
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            action()
    assert (layer.count("refused"), shutil.disk_usage(layer.path).free) == (refused + len(needing_space), 0)
    for offset in (0, 2 * SIZE):
        os.pwrite(descriptor, NEW, offset)
    expected = NEW + bytes(SIZE) + NEW
    eventually("the refused data has left the cache", lambda: (layer.path / "a").read_bytes() == expected, TIMEOUT_S)


def test_reads_of_a_flipped_bit_are_counted_until_the_repair(layer):
    before, place = layer.call("counts"), layer.call("corrupt", seed=1)
    (layer.path / "b").touch()
    content = (layer.path / place["file"]).read_bytes()
    assert [offset for offset in range(SIZE) if content[offset] != OLD[offset]] == [place["offset"]]
    (layer.path / "c").touch()
    layer.call("repair")
    assert (layer.path / "a").read_bytes() == OLD
    (layer.path / "d").touch()
    assert [layer.count(name) - before[name] for name in ("misread", "writes_after_misread")] == [1, 1]


def test_programs_sockets_and_locks_work(layer, open_file):
    assert subprocess.run([shutil.copy("/bin/sh", layer.path), "-c", "exit 7"], timeout=TIMEOUT_S).returncode == 7
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
        address = f"/proc/self/fd/{(root := os.open(layer.path, os.O_PATH))}/socket"
        server.bind(address)
        server.listen()
        client.connect(address)
        os.close(root)
    first, second, whole_file = open_file(), open_file(), struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0)
    fcntl.flock(first, fcntl.LOCK_EX)
    fcntl.lockf(first, fcntl.LOCK_EX)
    with pytest.raises(BlockingIOError):
        fcntl.flock(second, fcntl.LOCK_EX | fcntl.LOCK_NB)
    with pytest.raises(BlockingIOError):
        fcntl.fcntl(second, fcntl.F_OFD_SETLK, whole_file)


def test_a_large_directory_is_listed_completely(layer):
    names = {f"{number:0200}" for number in range(300)}
    for name in names:
        os.link(layer.path / "a", layer.path / name)
    assert sorted(os.listdir(layer.path)) == sorted({"a", *names})


def test_a_deleted_file_keeps_its_space_only_while_it_is_open(layer):
    store = layer.covered / STORE_NAME
    with (layer.path / "a").open("rb") as file:
        (layer.path / "a").unlink()
        layer.call("sync_all")
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        assert file.read() == OLD
    eventually("the space is released", lambda: not os.listdir(store), TIMEOUT_S)


def test_existing_content_is_durable_and_the_export_leaves_ordinary_files(covered):
    (covered / "d").mkdir()
    (covered / "d" / "kept").write_bytes(OLD)
    (covered / "d" / "kept").chmod(0o400)
    (covered / "removed").hardlink_to(covered / "d" / "kept")
    (covered / "symbolic").symlink_to("d/kept")
    covered.chmod(0o710)
    with mount_layer(covered) as layer:
        layer.cut(posix=True)
        assert (layer.path.stat().st_mode & 0o777, (layer.path / "symbolic").stat().st_nlink) == (0o710, 2)
        (layer.path / "removed").rename(layer.path / "renamed")
        (layer.path / "d" / "new").write_bytes(NEW)
        os.mkfifo(layer.path / "fifo")
        (layer.path / "d").chmod(0o750)
        layer.call("stop", export=True)
        assert layer.process.wait(TIMEOUT_S) == 0
    names = sorted(str(path.relative_to(covered)) for path in covered.rglob("*"))
    assert names == ["d", "d/kept", "d/new", "fifo", "renamed", "symbolic"]
    assert [(covered / name).read_bytes() for name in ("symbolic", "d/new")] == [OLD, NEW]
    assert [(covered / name).stat().st_mode & 0o777 for name in (".", "d", "renamed")] == [0o710, 0o750, 0o400]
    assert (covered / "renamed").samefile(covered / "d" / "kept")


def test_without_export_the_covered_directory_is_left_as_it_was(covered):
    (covered / "a").write_bytes(OLD)
    with mount_layer(covered) as layer, (layer.path / "a").open("wb", buffering=0) as still_open:
        still_open.write(NEW)
        layer.call("stop", export=False)
        assert layer.process.wait(TIMEOUT_S) == 0
        ctypes.CDLL(None).dup2(2, still_open.fileno())  # closing it would fail, now that the daemon is gone
    assert {path.name: path.read_bytes() for path in covered.iterdir()} == {"a": OLD}


def test_a_failure_of_the_backing_store_ends_the_daemon(covered):
    on_small_disk = ("sh", "-c", f'mount -t tmpfs -o size=64k none {covered} && exec "$@"', "sh")
    with mount_layer(covered, on_small_disk) as layer:
        with pytest.raises(OSError, match=r"abort|not connected"):
            (layer.path / "a").write_bytes(bytes(1 << 20))
        assert layer.process.wait(TIMEOUT_S) == 1
        assert os.strerror(errno.ENOSPC) in layer.process.stderr.read()


def test_sigterm_ends_the_daemon(covered):
    with mount_layer(covered) as layer:
        layer.process.terminate()
        assert layer.process.wait(TIMEOUT_S) == 1


def test_sigterm_ends_the_daemon_even_if_it_does_not_interrupt_the_main_thread(covered):
    with mount_layer(covered) as layer:
        layer.call("counts")
        threads = {int(name) for name in os.listdir(f"/proc/{layer.process.pid}/task")} - {layer.process.pid}
        os.kill(min(threads), signal.SIGTERM)  # addressed to the process, but Linux offers it to this thread first
        assert layer.process.wait(TIMEOUT_S) == 1
        assert "SIGTERM" in layer.process.stderr.read()


def test_a_directory_that_cannot_be_covered_is_reported(tmp_path):
    command = [*DAEMON, tmp_path / "missing", tmp_path / "socket"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert (done.returncode, os.listdir(tmp_path)) == (1, [])
    assert done.stderr.startswith(f"the disk layer cannot cover {tmp_path}/missing")
