"""The disk layer for tests: its model alone, and its daemon mounted in a namespace of its own."""

from __future__ import annotations

import os
import stat
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from splitbrain.harness.agent import layer_rpc
from splitbrain.harness.agent.disk_layer.backing_store import STORE_NAME, BackingStore
from splitbrain.harness.agent.disk_layer.disk import Limits, VolatileDisk
from splitbrain.harness.agent.disk_layer.file import File
from splitbrain.harness.agent.disk_layer.inodes import Attributes, Directory
from splitbrain.harness.agent.disk_layer.mount import find_obstacle
from splitbrain.harness.agent.disk_layer.power_loss import lose_power
from support.processes.waiting import eventually

FILE, DIRECTORY = Attributes(stat.S_IFREG | 0o644, 0, 0), Attributes(stat.S_IFDIR | 0o755, 0, 0)
DAEMON = (sys.executable, "-P", "-m", "splitbrain.harness.agent.disk_layer")
TIMEOUT_S = 30


class ModelDisk(VolatileDisk):
    """A disk with a clock that the test sets, and operations by path."""

    def __init__(self, **limits):
        self.now = 0.0
        self._directory = tempfile.TemporaryDirectory()
        store = BackingStore(os.open(self._directory.name, os.O_RDONLY))
        super().__init__(store, DIRECTORY, Limits(**limits), lambda: self.now)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.store.destroy()
        os.close(self.store.covered)
        self._directory.cleanup()

    def find(self, path):
        return dict(self.root.walk())[path.encode()] if path else self.root

    def locate(self, path):
        parent, _, name = path.rpartition("/")
        return self.find(parent), name.encode()

    def add(self, path, data=b"", attributes=FILE):
        inode = self.create_inode(attributes)
        self.link(*self.locate(path), inode)
        if data:
            self.write(inode, 0, data)
        return inode

    def move(self, old, new):
        self.rename(*self.locate(old), *self.locate(new))

    def cut(self, torn=False, posix=False, seed=0):
        return lose_power(self, torn=torn, posix=posix, random=Random(seed))

    def read_files(self):
        return {path.decode(): read_all(inode) for path, inode in self.root.walk() if isinstance(inode, File)}

    def list_stored(self):
        return {int(name) for name in os.listdir(Path(self._directory.name, STORE_NAME))}

    def assert_well_formed(self):
        names, directories = Counter(), [self.root]
        for directory in directories:
            children = [inode for inode in directory.entries.values() if isinstance(inode, Directory)]
            assert directory.count_links() == 2 + len(children)
            for child in children:
                assert child not in directories
                assert child.parent is directory
                assert directory.entries[child.name] is child
                directories.append(child)
            names.update(directory.entries.values())
        assert {inode: inode.name_count for inode in names} == names
        assert self.list_stored() == set(self.files) >= {inode.number for inode in names if isinstance(inode, File)}
        assert self.undo_size == sum(file.undo_size for file in self.files.values())


def read_all(file):
    content = file.read(0, file.size + 1)
    assert len(content) == file.size
    return content


class MountedLayer:
    """A running daemon. `path` leads into its mount namespace, and `covered` is the directory underneath."""

    def __init__(self, process, covered, socket):
        self.process, self.covered, self.socket = process, covered, socket
        self.path = Path(f"/proc/{process.pid}/root{covered}")

    def call(self, verb, **arguments):
        return layer_rpc.call(self.socket, verb, **arguments)

    def set_faults(self, sync_delay_ms=0, sync_error=False, full=False):
        self.call("set_faults", sync_delay_ms=sync_delay_ms, sync_error=sync_error, full=full)

    def cut(self, torn=False, posix=False, seed=0):
        return self.call("lose_power", torn=torn, posix=posix, seed=seed)

    def count(self, name):
        return self.call("counts")[name]


@contextmanager
def mount_layer(covered, wrapper=()):
    """Cover the directory. The mount ends with the daemon, so no test can leave it behind."""
    if (obstacle := find_obstacle()) is not None:
        pytest.skip(obstacle)
    socket = covered.with_suffix(".socket")
    command = ["unshare", "--mount", *wrapper, *DAEMON, covered, socket]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            eventually("the layer is mounted", socket.exists, TIMEOUT_S, process)
            yield MountedLayer(process, covered, socket)
        finally:
            process.kill()
            print(process.stderr.read())
