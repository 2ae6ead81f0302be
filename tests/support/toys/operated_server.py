"""Registers in a synced log on the first node, to which the other nodes relay.

The arguments are the port, the bug, and the addresses of the node and then of all nodes. Most bugs crash a node that is
inspected under some condition. A restarted node refuses all requests for `LOADING_S`.
"""

import json
import os
import socket
import sys
import threading
import time
from contextlib import suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer

PORT, BUG, OWN, *ADDRESSES = sys.argv[1:]
PEERS = [address for address in ADDRESSES if address != OWN]
LOADING_S = 1.5
MANY_KEYS = 50

lock = threading.Lock()
values = {}
sealed = set()
inspections_s = []
is_restart = os.path.exists("data/log")
began_s = time.monotonic()
clock_offset_s = time.time() - began_s


def ask(address, *request, timeout_s=0.9):
    with socket.create_connection((address, int(PORT)), timeout_s) as connection, connection.makefile("rw") as stream:
        print(json.dumps(request), file=stream, flush=True)
        return json.loads(stream.readline())


def measure_link_s():
    """Return how long it takes to connect to a peer and to get its answer, which is two round trips."""
    start_s = time.monotonic()
    ask(PEERS[0], "ping", timeout_s=10)
    return time.monotonic() - start_s


def meets_bug():
    inspections_s.append(time.monotonic())
    if BUG == "repeated":
        return len(values) >= MANY_KEYS and sum(time.monotonic() - each < 1 for each in inspections_s) >= 5
    if BUG == "slow":
        return 0.8 < measure_link_s() < 2
    if BUG == "clock-back":
        return time.time() - time.monotonic() < clock_offset_s - 5
    return BUG == "clock-forward" and time.time() - time.monotonic() > clock_offset_s + 5


def update(key, value):
    if BUG == "no-failover":
        for peer in PEERS:
            ask(peer, "ping", timeout_s=0.1)
    with lock:
        try:
            os.write(log, json.dumps([key, value]).encode() + b"\n")
            os.fsync(log)
        except OSError:
            os._exit(1)
        values[key] = value


def serve(method, key=None, value=None):
    time.time()  # a wrong clock counts only if the program reads it
    is_loading = is_restart and time.monotonic() - began_s < LOADING_S
    if method == "inspect" and (BUG == "starting" if is_loading else meets_bug()):
        os.abort()
    if method == "inspect" and is_loading and BUG == "forgets":
        values.clear()
    if method == "inspect" and is_loading and BUG == "truncates":  # only the next restart shows it
        os.ftruncate(log, 0)
    if is_loading:
        return "loading"
    if method == "inspect" and is_restart and BUG == "stuck":
        return "loading"
    if method in ("ping", "inspect"):
        return "done"
    if ADDRESSES[0] != OWN:
        return ask(ADDRESSES[0], method, key, value)
    if method == "seal":
        sealed.add(key)
        if len(sealed) > 1:  # the operator's error
            os.abort()
    elif method == "unseal":
        sealed.discard(key)
    elif method == "write":
        update(key, value)
    with lock:
        return values.get(key)


class Handler(StreamRequestHandler):
    def handle(self):
        with suppress(OSError, ValueError):
            for line in self.rfile:
                self.wfile.write(json.dumps(serve(*json.loads(line))).encode() + b"\n")


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 64


log = os.open("data/log", os.O_CREAT | os.O_RDWR | os.O_APPEND)
os.fsync(os.open("data", os.O_RDONLY))
with open("data/log") as file:
    lines = [line for line in file if line.endswith("\n") and "\0" not in line]
os.ftruncate(log, sum(map(len, lines)))
os.fsync(log)
values.update(map(json.loads, lines))
Server(("", int(PORT)), Handler).serve_forever()
