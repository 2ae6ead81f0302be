"""A store of registers with a `known` bug and a `new` bug, and its adapter.

n1 has a synced log, and the other nodes forward to it. Both bugs begin once n2 has been restarted.
"""

import json
import os
import sys
import threading
import time
from collections import Counter
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import ClassVar

from ailing_server import Connection, RefusedError, encode

KNOWN_BUGS = [
    "none",
    "n2-read-only",
    "n2-refuses-write",
    "n2-deaf",
    "n2-stays-down",
    "garbage-read",
    "unreadable-key",
]
NEW_BUGS = [
    "none",
    "loses-one-key",  # in the middle of the old keys
    "loses-at-restart",  # the oldest key, once n1 has been restarted
    "old-keys-read-only",
    "ignores-old-deletes",
    "n3-refuses-erase",
]


class Store:
    def __init__(self, directory, known, new):
        self._bugs = {known, new}
        self._lock = threading.Lock()
        self._registers = {}
        self._starts = Counter()
        self._old_keys = []
        self._has_read_garbage = False
        path = Path(directory, "log")
        self._log = path.open("a", buffering=1)
        for line in path.read_text().splitlines():
            self._apply(*json.loads(line))

    def call(self, via, f, key, *value):
        with self._lock:
            has_bugs = f != "start" and self._starts["n2"] > 1
            if has_bugs and self._refuses(via, f, key):
                raise RefusedError("unavailable")
            if f == "read":
                return self._read_wrongly(key) if has_bugs else self._registers.get(key)
            if not (f == "erase" and "ignores-old-deletes" in self._bugs and key in self._old_keys):
                print(json.dumps([f, key, *value]), file=self._log)
                os.fsync(self._log.fileno())
                self._apply(f, key, *value)
            return self._starts[via] if f == "start" else None

    def _apply(self, f, key, value=None):
        if f == "start":
            self._starts[key] += 1
            if (key, self._starts[key]) == ("n2", 2):
                self._old_keys = sorted(self._registers)
            if (key, self._starts[key]) == ("n1", 2) and "loses-at-restart" in self._bugs and self._old_keys:
                self._registers.pop(self._old_keys[0], None)
        elif f == "write":
            self._registers[key] = value
        else:
            self._registers.pop(key, None)

    def _refuses(self, via, f, key):
        refusals = {
            "n2-read-only": via == "n2" and f != "read",
            "n2-refuses-write": via == "n2" and f == "write",
            "n2-deaf": via == "n2",
            "unreadable-key": f == "read" and key in self._old_keys[-1:],
            "old-keys-read-only": f != "read" and key in self._old_keys,
            "n3-refuses-erase": via == "n3" and f == "erase",
        }
        return any(refusals.get(bug) for bug in self._bugs)

    def _read_wrongly(self, key):
        if "garbage-read" in self._bugs and not self._has_read_garbage:
            self._has_read_garbage = True
            return -1
        is_lost = "loses-one-key" in self._bugs and key == self._old_keys[len(self._old_keys) // 2]
        return None if is_lost else self._registers.get(key)


def serve(name, primary, port, directory, known, new):
    store = Store(directory, known, new) if name == "n1" else None

    def connect():
        return nullcontext(store) if store else closing(Connection(primary, int(port)))

    class Handler(StreamRequestHandler):
        def handle(self):
            with suppress(OSError), connect() as link:
                for line in self.rfile:
                    try:
                        reply = {"result": link.call(*json.loads(line))}
                    except RefusedError as error:
                        reply = {"error": str(error)}
                    self.wfile.write(encode(reply))

    starts = None
    while starts is None:
        with suppress(OSError), connect() as link:
            starts = link.call(name, "start", name)
        time.sleep(0.05)
    if (name, known) == ("n2", "n2-stays-down") and starts > 1:
        sys.exit(3)
    ThreadingTCPServer.allow_reuse_address = ThreadingTCPServer.daemon_threads = True
    ThreadingTCPServer.request_queue_size = 64
    ThreadingTCPServer(("", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])

from splitbrain import System  # noqa: E402 - the nodes do not need it


class KnownBugStore(System):
    settings: ClassVar = {"known": KNOWN_BUGS, "new": NEW_BUGS}
    definite = (RefusedError,)
    recovery_timeout_s = 2

    def files(self, node, nodes):
        return {name: Path(__file__).with_name(name).read_text() for name in ("known_bug_store.py", "ailing_server.py")}

    def command(self, node, nodes):
        bugs = self.tuning["known"], self.tuning["new"]
        return [node.python, "known_bug_store.py", node.name, nodes[0].address, str(node.port), node.data, *bugs]

    def client(self, node, nodes):
        return Client(node)


class Client(Connection):
    def __init__(self, node):
        super().__init__(node.address, node.port)
        self._name = node.name

    def read(self, key):
        return self.call(self._name, "read", key)

    def write(self, key, value):
        self.call(self._name, "write", key, value)

    def erase(self, key):
        self.call(self._name, "erase", key)
