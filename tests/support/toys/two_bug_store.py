"""A store of registers with a frequent bug and a rare one, and its adapter.

The `frequent` bug strikes once after each start, soon: a read returns `garbage`, or the node `aborts`. After an abort,
the next start is spared. The `rare` bug needs three kills: the node then `loses` its data, or `segfaults`.
"""

import json
import os
import signal
import socket
import sys
import threading
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import ClassVar

KILLS = 3
_FAULTY_READ = 8


class Store:
    def __init__(self, directory, frequent, rare):
        self.frequent = frequent
        self.lock = threading.Lock()
        self.reads = 0
        self.marker = Path(directory, "aborted")
        log = Path(directory, "log")
        starts = Path(directory, "starts")
        if self.marker.exists():
            self.marker.unlink()
            self.frequent = "none"
        else:
            with starts.open("a") as file:
                file.write("x")
            if starts.stat().st_size == 1:
                self.frequent = "none" if frequent == "aborts" else frequent  # so that the cluster forms
            if starts.stat().st_size == 1 + KILLS and rare == "segfaults":
                os.kill(os.getpid(), signal.SIGSEGV)
            if starts.stat().st_size == 1 + KILLS and rare == "loses":
                log.unlink()
        self.log = log.open("a", buffering=1)
        self.registers = dict(map(json.loads, log.read_text().splitlines()))

    def execute(self, key, *new):
        with self.lock:
            if new:
                self.log.write(json.dumps([key, *new]) + "\n")
                self.registers[key] = new[0]
                return None
            self.reads += 1
            if self.reads == _FAULTY_READ and self.frequent == "garbage":
                return -1
            if self.reads == _FAULTY_READ and self.frequent == "aborts":
                self.marker.touch()
                os.abort()
            return self.registers.get(key)


def serve(port, *settings):
    store = Store(*settings)

    class Handler(StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                self.wfile.write(json.dumps(store.execute(*json.loads(line))).encode() + b"\n")

    ThreadingTCPServer.allow_reuse_address = ThreadingTCPServer.daemon_threads = True
    ThreadingTCPServer(("", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])

from splitbrain import System  # noqa: E402 - the nodes do not need it


class TwoBugStore(System):
    settings: ClassVar = {"frequent": ["garbage", "aborts"], "rare": ["loses", "segfaults"]}
    recovery_timeout_s = 10

    def files(self, node, nodes):
        return {"server.py": Path(__file__).read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), node.data, self.tuning["frequent"], self.tuning["rare"]]

    def client(self, node, nodes):
        return Client(node)


class Client:
    def __init__(self, node):
        with socket.create_connection((node.address, node.port), timeout=5) as connection:
            self.stream = connection.makefile("rwb")

    def read(self, key):
        return self.ask(key)

    def write(self, key, value):
        self.ask(key, value)

    def close(self):
        self.stream.close()

    def ask(self, *request):
        self.stream.write(json.dumps(request).encode() + b"\n")
        self.stream.flush()
        return json.loads(self.stream.readline())
