"""Locks with leases over HTTP. A lock is free once its owner has released it, or its lease has run out.

    python server.py PORT wall|monotonic

`POST /k` with the name of an owner acquires the lock k, and `DELETE /k` releases it. A refusal is `false`.

An owner may outlive its lease without noticing, so each lease comes with a fencing token: a resource that has seen a
token rejects all smaller ones. The token is the time at which the lease ends. That needs no disk, since a later lease
has a greater token even after a restart of the server. But it needs a clock that never goes back, and the wall clock
goes back whenever it is corrected. The monotonic clock does not, until the machine reboots.
"""

import json
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

LEASE_US = 2_000_000
CLOCKS = {"wall": time.time_ns, "monotonic": time.monotonic_ns}


class Locks:
    def __init__(self, clock_ns):
        self.clock_ns = clock_ns
        self.leases = {}

    def acquire(self, lock, owner):
        """Return the fencing token of a new lease, or False if the lock is held."""
        if self.holder(lock) is not None:
            return False
        end_us = self.now_us() + LEASE_US
        self.leases[lock] = owner, end_us
        return end_us

    def release(self, lock, owner):
        """Free the lock if this owner holds it, and return whether it did."""
        if self.holder(lock) != owner:
            return False
        del self.leases[lock]
        return True

    def holder(self, lock):
        owner, end_us = self.leases.get(lock, (None, 0))
        return owner if self.now_us() < end_us else None

    def now_us(self):
        return self.clock_ns() // 1000


def serve(port, locks):
    """Serve the locks, one request at a time, until the process is killed."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.answer(locks.acquire)

        def do_DELETE(self):
            self.answer(locks.release)

        def answer(self, operation):
            owner = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            body = json.dumps(operation(self.path, owner)).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    HTTPServer(("", port), Handler).serve_forever()


if __name__ == "__main__":
    serve(int(sys.argv[1]), Locks(CLOCKS[sys.argv[2]]))
