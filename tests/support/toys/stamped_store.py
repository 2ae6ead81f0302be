"""A store in which the last writer wins, and its adapters.

The node n1 keeps the data in memory, and stamps the writes. A delete is stamped by the node of its client.
The argument `habit` of a node is one of:

- `plain`: the stamp is the wall clock.
- `rising`: the stamps of the writes never go back.
- `anchored`: the stamp is the wall clock at the start, plus the monotonic time since then.
- `deaf`: like `plain`, but n1 ignores all deletes once n2 has been restarted, which is a bug.
"""

import contextlib
import json
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path


def call(address, *request):
    with socket.create_connection(address, 0.9) as link:
        link.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(link.makefile().readline())


def serve(name, port, primary, habit):
    cells, starts, lock = {}, [], threading.Lock()
    anchor = time.time() - time.monotonic()
    highest = 0.0

    def stamp(f):
        nonlocal highest
        now = anchor + time.monotonic() if habit == "anchored" else time.time()
        if habit == "rising" and f == "write":
            now = highest = max(highest, now)
        return now

    def apply(f, key, value, stamped):
        if f == "start":
            starts.append(key)
        is_ignored = habit == "deaf" and f == "erase" and starts.count("n2") > 1
        if f in ("write", "erase") and not is_ignored:
            cells[key] = max(cells.get(key, (0, None)), (stamped, value), key=lambda cell: (cell[0], cell[1] is None))
        return cells.get(key, (0, None))[1]

    def answer(f, key, value=None, stamped=None):
        is_stamped_here = name == "n1" or f == "erase"
        request = f, key, value, stamped or (is_stamped_here and stamp(f))
        if name != "n1":
            return call((primary, int(port)), *request)
        with lock:
            return apply(*request)

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError, ValueError):
                self.wfile.write(json.dumps(answer(*json.loads(self.rfile.readline()))).encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address, daemon_threads, request_queue_size = True, True, 64

    while True:
        with contextlib.suppress(OSError, ValueError):
            answer("start", name)
            break
        time.sleep(0.1)
    Server(("", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])

import splitbrain  # noqa: E402 - a node does not need it


class Client:
    def __init__(self, node):
        self._address = node.address, node.port

    def read(self, key):
        return call(self._address, "read", key)

    def write(self, key, value):
        call(self._address, "write", key, value)

    def erase(self, key):
        call(self._address, "erase", key)


class Plain(splitbrain.System):
    habit = "plain"
    workloads = ("eventual-register",)
    promised_consistency, convergence_s = "eventual", 1
    has_failover, recovery_timeout_s = False, 2

    def files(self, node, nodes):
        return {"server.py": Path(__file__).read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", node.name, str(node.port), nodes[0].address, self.habit]

    def client(self, node, nodes):
        return Client(node)

    def status(self, node, nodes):
        Client(node).read(-1)
        return splitbrain.NodeStatus()


class Rising(Plain):
    habit = "rising"


class Anchored(Plain):
    habit = "anchored"


class BumpVersion(splitbrain.Fault):
    def start(self, node, nodes):
        return "done"


class Ntp(BumpVersion):
    may_skew_clocks = True


class Skew(BumpVersion):
    name = "clock-skew"


class Deaf(Plain):
    habit = "deaf"
    faults = (BumpVersion, Ntp, Skew)
