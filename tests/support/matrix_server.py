"""A node of a correct cluster, unless it is given a defect. Usage: matrix_server.py NAME PORT DEFECT ADDRESS...

Every node forwards to the first, which keeps the registers outside `data`, where no fault destroys them. The files in
`data` only give the faults something to act on. The node logs what happens to it, as the ground truth for tests.
"""

import json
import os
import signal
import socket
import socketserver
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

name, port, defect, addresses = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4:]
IDENTITY = name.encode() * 30
lock = threading.Lock()


def log(event):
    os.write(1, f"\ntruth {event} {time.monotonic()}\n".encode())


def append(path, content):
    with open(path, "ab", buffering=0) as file:
        file.write(content)
        os.fsync(file.fileno())


def sync_directory(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def execute(key, *value):
    if name != "n1":
        with socket.create_connection((addresses[0], port), 0.5) as first:
            first.sendall(json.dumps([key, *value]).encode() + b"\n")
            return json.loads(first.makefile().readline())
    with lock:
        if value:
            with open("registers", "a") as file:
                print(json.dumps([key, *value]), file=file)
            registers[key] = value[0]
        return registers.get(key)


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        with suppress(OSError, ValueError):
            for line in self.rfile:
                if line == b"poison\n" and defect == "crash":
                    log("crash")
                    os.kill(os.getpid(), signal.SIGSEGV)
                if line != b"poison\n" and not is_deaf:
                    self.wfile.write(json.dumps(execute(*json.loads(line))).encode() + b"\n")


log("start")
is_deaf = defect == "deaf" and os.path.exists("registers")
Path("registers").touch()
registers = dict(map(json.loads, Path("registers").read_text().splitlines()))
if not os.listdir("data"):
    log("empty")
    append("data/identity", IDENTITY)
    sync_directory("data")
# Damaged data and disk errors end in an uncaught exception, which fails the run unless the fault excuses it.
if Path("data/identity").read_bytes() != IDENTITY:
    raise ValueError("the data is damaged")
if is_deaf:
    log("deaf")

socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
threading.Thread(target=socketserver.ThreadingTCPServer(("", port), Handler).serve_forever, daemon=True).start()


def beat():
    """Runs in a thread of its own, since a node that waits for its disk is not down."""
    peers = socket.socket(type=socket.SOCK_DGRAM)
    while True:
        log("beat")
        for address in addresses:
            with suppress(OSError):
                peers.sendto(b"beat", (address, port + 2))
        time.sleep(0.05)


threading.Thread(target=beat, daemon=True).start()
while True:
    append("data/journal", f"{time.time()}\n".encode())
    time.sleep(0.1)
