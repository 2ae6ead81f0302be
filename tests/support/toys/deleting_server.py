"""Registers and sets with tombstones, in which the last writer wins. A single node is linearizable.

Usage: server.py PORT DATA BUG [PEER...]
"""

import json
import os
import socket
import socketserver
import sys
import threading
import time
from contextlib import suppress

BUGS = {
    "none": "the store is correct",
    "revives": "a restart skips the tombstones",
    "cuts": "a restart keeps 255 bytes of each value",
    "forgets": "a restart loses the first entry that has no tombstone",
    "keeps-own": "a node refuses other nodes' values for a key that it has",
}
PULL_INTERVAL_S = 0.2


def ask(address, port, *request):
    with socket.create_connection((address, port), 2) as connection, connection.makefile("rw") as file:
        print(json.dumps(request), file=file, flush=True)
        return json.loads(file.readline())


class Store:
    """An entry is [key, element or None, timestamp, value or None]."""

    def __init__(self, directory, bug):
        self.bug = bug
        self.lock = threading.Lock()
        self.entries = []
        self.cells = {}
        self.log = open(os.path.join(directory, "log"), "a+", buffering=1)  # noqa: SIM115
        self.log.seek(0)
        for key, element, timestamp, value in map(json.loads, self.log):
            if not (bug == "revives" and value is None):
                self.apply([key, element, timestamp, value[:255] if bug == "cuts" and value else value])
        if bug == "forgets":
            self.cells.pop(next((cell for cell, (_, value) in self.cells.items() if value), None), None)

    def apply(self, entry):
        key, element, timestamp, value = entry
        is_newer = timestamp > self.cells.get((key, element), [[0]])[0]
        if is_newer:
            self.cells[key, element] = timestamp, value
            self.entries.append(entry)
        return is_newer

    def save(self, entry):
        if self.apply(entry):
            print(json.dumps(entry), file=self.log)

    def execute(self, name, key, *values):
        if name == "pull":
            return self.entries[key:]
        if name == "members":
            return [element for (own, element), (_, value) in self.cells.items() if own == key and value]
        current = self.cells.get((key, None), (0, None))[1]
        if name == "read":
            return current
        if name == "cas" and current != values[0]:
            return False
        element = values[0] if name in ("add", "remove") else None
        value = None if name in ("erase", "remove") else name == "add" or values[-1]
        self.save([key, element, [time.time_ns(), len(self.entries), repr(value)[:12]], value])
        return True

    def pull(self, peer, port):
        offset = 0
        while True:
            time.sleep(PULL_INTERVAL_S)
            with suppress(OSError, ValueError):
                for entry in ask(peer, port, "pull", offset):
                    offset += 1
                    with self.lock:
                        if not (self.bug == "keeps-own" and entry[3] and tuple(entry[:2]) in self.cells):
                            self.save(entry)


def main():
    port, directory, bug, *peers = sys.argv[1:]
    store = Store(directory, bug)

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                with store.lock:
                    reply = json.dumps(store.execute(*json.loads(line)))
                self.wfile.write(reply.encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True
        request_queue_size = 64

    for peer in peers:
        threading.Thread(target=store.pull, args=(peer, int(port)), daemon=True).start()
    Server(("", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main()
