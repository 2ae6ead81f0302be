"""Locks with leases. The node n1 keeps them, in a file too, and the other nodes forward to it.

    python server.py NAME PORT PRIMARY LEASE_S HABITS

The `HABITS` are separated by commas. These are correct:

- `tokens`: `acquire` returns a fencing token.
- `blocks`: `acquire` waits a little for a lock that is held.
- `wall-clock`: leases are measured by the wall clock.

These are bugs:

- `grants-all`: `acquire` does not look whether the lock is held.
- `expires-early`: a lease lasts a quarter of its length.
- `never-expires`: a lease lasts until it is released.
- `ignores-renew`: `renew` succeeds, but changes nothing.
- `usurps`: a node that cannot reach n1 hands out locks itself.
"""

import contextlib
import json
import socket
import socketserver
import sys
import threading
import time
from math import inf
from pathlib import Path

BLOCKING_S = 0.3


def call(address, *request, timeout_s):
    with socket.create_connection(address, timeout_s) as link:
        link.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(link.makefile().readline())


class Locks:
    def __init__(self, lease_s, habits):
        self.habits = habits
        self.lease_s = inf if "never-expires" in habits else lease_s / 4 if "expires-early" in habits else lease_s
        self.now = time.time if "wall-clock" in habits else time.monotonic
        self.changed = threading.Condition()
        self.log = Path("data/locks.log").open("a+", buffering=1)  # noqa: SIM115 - it lives as long as the process
        self.log.seek(0)
        records = [json.loads(line) for line in self.log]
        self.token = len(records)
        self.leases = {key: (owner, end) for key, owner, end in records}

    def find_holder(self, key):
        owner, end = self.leases.get(key, (None, 0))
        return owner if self.now() < end else None

    def store(self, key, owner):
        self.leases[key] = owner, self.now() + self.lease_s
        self.log.write(json.dumps([key, *self.leases[key]]) + "\n")
        self.token += 1
        self.changed.notify_all()

    def acquire(self, key, owner):
        if "blocks" in self.habits:
            self.changed.wait_for(lambda: self.find_holder(key) is None, BLOCKING_S)
        if self.find_holder(key) is not None and "grants-all" not in self.habits:
            return False
        self.store(key, owner)
        return self.token if "tokens" in self.habits else True

    def renew(self, key, owner):
        is_holder = self.find_holder(key) == owner
        if is_holder and "ignores-renew" not in self.habits:
            self.store(key, owner)
        return is_holder

    def release(self, key, owner):
        is_holder = self.find_holder(key) == owner
        if is_holder:
            self.store(key, None)
        return is_holder


def serve(name, port, primary, lease_s, habits):
    locks = Locks(float(lease_s), habits.split(","))

    def answer(f, key, owner):
        if name != "n1":
            try:
                return call((primary, int(port)), f, key, owner, timeout_s=0.5)
            except OSError:
                if "usurps" not in locks.habits:
                    raise
        with locks.changed:
            return getattr(locks, f)(key, owner)

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError, ValueError):
                self.wfile.write(json.dumps(answer(*json.loads(self.rfile.readline()))).encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address, daemon_threads, request_queue_size = True, True, 64

    Server(("", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
