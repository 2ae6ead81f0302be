"""A store of registers with a log, snapshots and epochs, and its adapter. Each `bug` needs a fault at one point.

    rename    a snapshot gets its final name before its content is synced
    unlink    the log is deleted before the snapshot that replaces it is durable
    twins     the same, but a harmless deletion of the log has the same point
    copies    both copies of a marker are deleted before they are replaced, and the next start needs one
    epoch     the file `epoch` names the new log before that log is written
    recovery  recovery rewrites the file `identity` in place
    identity  the first start creates the file `identity` before it writes it, and no later start accepts an empty one
    unsynced  the first start never syncs that file
    fsync, write, full
              the log ignores a failed sync, a failed write, or a full disk
    retry     the log repeats a failed sync, and trusts the result
    snapshot  a failed write of a snapshot is ignored

With `broken`, the store never starts. With `memory`, it writes no file.
"""

import errno
import json
import os
import socket
import sys
import threading
from contextlib import contextmanager
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import ClassVar

BUGS = (
    "rename",
    "unlink",
    "epoch",
    "recovery",
    "identity",
    "unsynced",
    "fsync",
    "write",
    "full",
    "snapshot",
    "retry",
    "twins",
    "copies",
)


def write_all(file, content):
    while content:
        content = content[file.write(content) :]


class Store:
    def __init__(self, directory, bug, entries):
        self.directory, self.bug, self.entries = Path(directory), bug, entries
        self.lock, self.index, self.registers, self.records = threading.Lock(), 0, {}, []
        if bug == "broken":
            sys.exit("cannot start")
        if bug != "memory":
            self.identify()
            self.recover()
        if bug == "copies":
            self.restore_copies()

    def identify(self):
        path = self.directory / "identity"
        if not path.exists() and self.bug == "unsynced":
            path.write_bytes(b"1")
        elif not path.exists():
            (self.write_synced if self.bug == "identity" else self.replace)(path, b"1")
        elif not path.read_bytes():
            sys.exit("the identity is empty")
        elif self.bug == "recovery":
            self.write_synced(path, b"1")

    def recover(self):
        if snapshots := self.list_snapshots():
            self.index, self.registers = json.loads(snapshots[-1].read_bytes())
        epoch_file = self.directory / "epoch"
        self.epoch = int(epoch_file.read_bytes()) if epoch_file.exists() else 0
        text = self.log_path.read_bytes() if self.log_path.exists() else b""
        for line in text.splitlines(keepends=True):
            if line.endswith(b"\n") and (record := json.loads(line))[0] > self.index:
                self.index, key, self.registers[key] = record
                self.records.append(line)
        self.replace(self.log_path, b"".join(self.records))
        self.sync_directory()
        self.log = self.log_path.open("ab", buffering=0)

    def restore_copies(self):
        if self.index and not any(self.directory.glob("copy.*")):
            sys.exit("no copy is left")
        self.create_copies()

    def create_copies(self):
        for number in (1, 2):
            with (self.directory / f"copy.{number}").open("ab") as file:
                file.write(b"1")

    @property
    def log_path(self):
        return self.directory / f"log.{self.epoch}"

    def list_snapshots(self):
        return sorted(self.directory.glob("snapshot.[0-9]*"))

    def execute(self, key, *new):
        key = str(key)
        with self.lock:
            register = self.registers.get(key, [None, 0])
            if new:
                self.index += 1
                self.registers[key] = register = [new[0], register[1] + 1]
                if self.bug != "memory":
                    self.append_or_exit(key, register)
            return register

    def append_or_exit(self, key, register):
        try:
            self.append(key, register)
        except OSError:
            os._exit(1)

    def append(self, key, register):
        self.records.append(json.dumps([self.index, key, register]).encode() + b"\n")
        with self.ignore("write", errno.EIO), self.ignore("full", errno.ENOSPC):
            write_all(self.log, self.records[-1])
        while True:
            with self.ignore("retry", errno.EIO):
                with self.ignore("fsync", errno.EIO):
                    os.fsync(self.log.fileno())
                break
        if self.index % self.entries == 0:
            self.log.close()
            self.take_snapshot() if self.index % (3 * self.entries) else self.change_epoch()
            self.log = self.log_path.open("ab", buffering=0)
            self.sync_directory()

    @contextmanager
    def ignore(self, bug, code):
        try:
            yield
        except OSError as error:
            if (bug, code) != (self.bug, error.errno):
                raise

    def take_snapshot(self):
        path, content = self.directory / f"snapshot.{self.index:09}", json.dumps([self.index, self.registers]).encode()
        if self.bug == "copies":
            (self.directory / "copy.1").unlink()
            (self.directory / "copy.2").unlink()
            self.create_copies()
        if self.bug in ("unlink", "twins"):
            self.log_path.unlink()
        if self.bug == "rename":
            with path.with_suffix(".tmp").open("wb", buffering=0) as file:
                file.write(content)
                path.with_suffix(".tmp").rename(path)
                self.sync_directory()
                os.fsync(file.fileno())
        else:
            self.replace(path, content)
        self.log_path.unlink(missing_ok=True)
        self.records = []
        for old in self.list_snapshots()[:-1]:
            old.unlink()

    def change_epoch(self):
        old = self.log_path
        self.epoch += 1
        files = [(self.log_path, b"".join(self.records)), (self.directory / "epoch", b"%d" % self.epoch)]
        for path, content in reversed(files) if self.bug == "epoch" else files:
            self.replace(path, content)
        if self.bug == "unlink":  # so that the harmful deletion is the only call at its point
            old = old.rename(self.directory / "retired")
        old.unlink()

    def replace(self, path, content):
        self.write_synced(path.with_suffix(".tmp"), content)
        path.with_suffix(".tmp").replace(path)
        self.sync_directory()

    def write_synced(self, path, content):
        with path.open("wb", buffering=0) as file:
            with self.ignore(path.stem, errno.EIO):
                write_all(file, content)
            os.fsync(file.fileno())

    def sync_directory(self):
        descriptor = os.open(self.directory, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


def serve(port, directory, bug, entries):
    store = Store(directory, bug, int(entries))

    class Handler(StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                self.wfile.write(json.dumps(store.execute(*json.loads(line))).encode() + b"\n")

    ThreadingTCPServer.allow_reuse_address = ThreadingTCPServer.daemon_threads = True
    ThreadingTCPServer(("", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])

from splitbrain import System, Versioned  # noqa: E402 - the nodes do not need it


class CrashingStore(System):
    versions = "counted"
    settings: ClassVar = {"bug": ["none", *BUGS, "broken", "memory"], "entries": ["20", "10", "100000"]}
    stress_settings: ClassVar = {"entries": ["10"]}

    def files(self, node, nodes):
        return {"server.py": Path(__file__).read_text()}

    def setup_commands(self, node, nodes):
        return [["sh", "-c", f"cd {node.data} && echo 1 > setup.tmp && mv setup.tmp setup"]]

    def command(self, node, nodes):
        return [node.python, "-S", "server.py", str(node.port), node.data, self.tuning["bug"], self.tuning["entries"]]

    def client(self, node, nodes):
        return Client(node)


class Client:
    def __init__(self, node):
        with socket.create_connection((node.address, node.port), timeout=5) as connection:
            self.stream = connection.makefile("rwb")

    def read(self, key):
        return self.ask(key)

    def write(self, key, value):
        return self.ask(key, value)

    def close(self):
        self.stream.close()

    def ask(self, *request):
        self.stream.write(json.dumps(request).encode() + b"\n")
        self.stream.flush()
        return Versioned(*json.loads(self.stream.readline()))
