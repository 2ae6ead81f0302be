"""Without a fault, the mounted layer behaves like a real directory: the same results, and the same errors."""

import os
import shutil
import stat
import tempfile
from mmap import mmap
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule, run_state_machine_as_test

from splitbrain.harness.agent import libc
from support.machines.disk_layer import mount_layer

pytestmark = [pytest.mark.local, pytest.mark.slow]

PATHS = st.sampled_from(["a", "b", "c", "d", "e", "d/a", "d/b", "d/e", "d/e/a", "e/a", "a/a", "x" * 256])
OFFSETS = st.sampled_from([0, 1, 4095, 4096, 5000, 200_000])
SIZES = st.sampled_from([1, 100, 4096, 9000, 140_000])
FLAGS = st.sampled_from([0, os.O_CREAT, os.O_CREAT | os.O_EXCL, os.O_TRUNC, os.O_APPEND, os.O_SYNC, os.O_TMPFILE])
MODES = st.sampled_from([0o600, 0o755, 0o2775, 0o4711])
ATTRIBUTES = st.sampled_from(["user.a", "user.b", "unknown.a"])
HANDLES = st.integers(0, 7)
KEEP_SIZE, PUNCH_HOLE = 0x1, 0x2
NOREPLACE, EXCHANGE = 0x1, 0x2
AT_SYMLINK_FOLLOW = 0x400


def describe(status):
    size = None if stat.S_ISDIR(status.st_mode) else status.st_size
    return status.st_mode, status.st_nlink, status.st_uid, status.st_gid, size


def describe_tree(root):
    """Inode numbers differ, so each path is described by the first path of the same inode."""
    tree, first_paths = {}, {}
    for path in sorted(root.rglob("*")):
        status, name = path.lstat(), str(path.relative_to(root))
        content = os.readlink(path) if path.is_symlink() else path.read_bytes() if path.is_file() else None
        tree[name] = describe(status), content, first_paths.setdefault(status.st_ino, name)
    return tree


class Side:
    def __init__(self, parent):
        self.path = Path(tempfile.mkdtemp(dir=parent))
        (self.path / "d" / "e").mkdir(parents=True)
        (self.path / "d" / "a").write_bytes(b"content")
        self.root = os.open(self.path, os.O_RDONLY)
        self.handles = [os.open(self.path / "a", os.O_RDWR | os.O_CREAT)]

    def get(self, handle):
        return self.handles[handle % len(self.handles)]

    def try_to(self, action):
        try:
            return action(self)
        except OSError as error:
            return os.strerror(error.errno)

    def close(self):
        for descriptor in (self.root, *self.handles):
            os.close(descriptor)
        shutil.rmtree(self.path)


class SideBySide(RuleBasedStateMachine):
    def __init__(self, layer, real):
        super().__init__()
        self.layer, self.sides = layer, (Side(layer.path), Side(real))

    def compare(self, action):
        on_layer, on_disk = (side.try_to(action) for side in self.sides)
        assert on_layer == on_disk

    def teardown(self):
        try:
            self.compare(lambda side: describe_tree(side.path))
            self.layer.call("sync_all")
            self.layer.cut()  # so that the kernel's caches cannot hide a mistake
            self.compare(lambda side: describe_tree(side.path))
        finally:
            for side in self.sides:
                side.close()

    @rule(path=PATHS, flags=FLAGS, mode=MODES)
    def open(self, path, flags, mode):
        self.compare(lambda side: side.handles.append(os.open(side.path / path, os.O_RDWR | flags, mode)))

    @precondition(lambda self: len(self.sides[0].handles) > 1)
    @rule()
    def close(self):
        self.compare(lambda side: os.close(side.handles.pop(0)))

    @rule(handle=HANDLES, offset=OFFSETS, size=SIZES, byte=st.binary(min_size=1, max_size=1))
    def write(self, handle, offset, size, byte):
        self.compare(lambda side: os.pwrite(side.get(handle), byte * size, offset))

    @precondition(lambda self: any(os.fstat(handle).st_size for handle in self.sides[1].handles))
    @rule(offset=OFFSETS)
    def store_into_mapping(self, offset):
        def store(side):
            with mmap(max(side.handles, key=lambda handle: os.fstat(handle).st_size), 0) as mapping:
                mapping[offset % len(mapping)] ^= 0xFF

        self.compare(store)

    @rule(handle=HANDLES, offset=OFFSETS, size=SIZES, is_cached=st.booleans())
    def read(self, handle, offset, size, is_cached):
        if not is_cached:
            self.compare(lambda side: os.fsync(side.get(handle)))
            self.compare(lambda side: os.posix_fadvise(side.get(handle), 0, 0, os.POSIX_FADV_DONTNEED))
        self.compare(lambda side: (os.pread(side.get(handle), size, offset), describe(os.fstat(side.get(handle)))))

    @rule(handle=HANDLES, size=OFFSETS)
    def truncate(self, handle, size):
        self.compare(lambda side: os.ftruncate(side.get(handle), size))

    @rule(handle=HANDLES, mode=st.sampled_from([0, KEEP_SIZE, KEEP_SIZE | PUNCH_HOLE]), offset=OFFSETS, size=SIZES)
    def allocate(self, handle, mode, offset, size):
        self.compare(lambda side: libc.call("fallocate", side.get(handle), mode, offset, size))

    @rule(path=PATHS, action=st.sampled_from([os.mkdir, os.mkfifo, os.chmod]), mode=MODES)
    def create_or_change_mode(self, path, action, mode):
        self.compare(lambda side: action(side.path / path, mode))

    @rule(path=PATHS, action=st.sampled_from([os.unlink, os.rmdir, os.readlink]))
    def remove_or_read_link(self, path, action):
        self.compare(lambda side: action(side.path / path))

    @rule(old=PATHS, new=PATHS, flags=st.sampled_from([0, NOREPLACE, EXCHANGE]))
    def rename(self, old, new, flags):
        self.compare(lambda side: libc.call("renameat2", side.root, old.encode(), side.root, new.encode(), flags))

    @rule(handle=HANDLES, path=PATHS)
    def link(self, handle, path):
        def link(side):
            source = f"/proc/self/fd/{side.get(handle)}".encode()
            libc.call("linkat", side.root, source, side.root, path.encode(), AT_SYMLINK_FOLLOW)

        self.compare(link)

    @rule(destination=PATHS, path=PATHS)
    def link_symbolically(self, destination, path):
        self.compare(lambda side: os.symlink(destination, side.path / path))

    @rule(path=PATHS, time_ns=st.sampled_from([-1_500_000_000, 0, 1_700_000_000_123_456_789]))
    def set_times(self, path, time_ns):
        self.compare(lambda side: os.utime(side.path / path, ns=(time_ns + 1, time_ns)))
        self.compare(lambda side: ((status := os.stat(side.path / path)).st_atime_ns, status.st_mtime_ns))

    @rule(path=PATHS, name=ATTRIBUTES, value=st.none() | st.binary(max_size=3), flags=st.integers(0, 2))
    def change_extended_attribute(self, path, name, value, flags):
        if value is None:
            self.compare(lambda side: os.removexattr(side.path / path, name))
        else:
            self.compare(lambda side: os.setxattr(side.path / path, name, value, flags))
        self.compare(lambda side: os.getxattr(side.path / path, name))
        self.compare(lambda side: sorted(name for name in os.listxattr(side.path / path) if name.startswith("user.")))

    @rule(path=PATHS)
    def inspect(self, path):
        self.compare(lambda side: describe(os.lstat(side.path / path)))
        self.compare(lambda side: sorted((entry.name, entry.is_dir()) for entry in os.scandir(side.path / path)))


def test_the_layer_behaves_like_a_real_directory(tmp_path):
    (tmp_path / "data").mkdir()
    with mount_layer(tmp_path / "data") as layer:
        run_state_machine_as_test(
            lambda: SideBySide(layer, tmp_path),
            settings=settings(derandomize=True, database=None, max_examples=50, stateful_step_count=40),
        )
