"""Registers in a log, with a choice of bugs that strike after a restart. The arguments are BUG NAME HOST PORT PEER."""

import json
import os
import resource
import socket
import socketserver
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

LOG = Path("data/log")
LOCK = threading.Lock()


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            with LOCK:
                self.wfile.write(json.dumps(execute(*json.loads(line))).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 99


def execute(f, key=None, *values):
    if f == "hello":
        print(f"fatal: peer {os.getpid()} acknowledged an unknown entry", flush=True)
        os.abort()
    if f == "read":
        return {"value": -1 if bug == "outside" else state.get(key)}
    if bug == "read-only":
        return {"error": "the log is read-only"}
    if f == "cas" and state.get(key) != values[0]:
        return {"value": False}
    with LOG.open("a") as log:
        log.write(json.dumps([key, values[-1]]) + "\n")
    state[key] = values[-1]
    return {"value": True}


def greet(address):
    while True:
        with suppress(OSError), socket.create_connection(address, 1) as peer:
            peer.sendall(b'["hello"]\n')
        time.sleep(0.1)


if __name__ == "__main__":
    bug, name, host, port, first = sys.argv[1:]
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    Path("conf/node.conf").read_text()
    # As in most systems, the data names the cluster's members.
    members = Path("members" if bug == "outside" else "data/members")
    if not members.exists():
        members.write_text(json.dumps([first, int(port)]))
        bug = "none"
    LOG.touch()
    records = [json.loads(line) for line in LOG.read_text().splitlines()]

    if bug == "tail" or (bug == "replica" and name == "n3"):
        records = records[: len(records) // 2]
    if bug == "greeting" and name != "n1":
        threading.Thread(target=greet, args=[tuple(json.loads(members.read_text()))], daemon=True).start()
    if bug == "exit":
        sys.exit(f"a stale lock file in {os.getcwd()}")
    if bug == "line":
        print(f"{time.ctime()} FATAL the checksum is wrong", flush=True)
    if bug == "hang":
        threading.Event().wait()
    state = dict(records)
    Server((host, int(port)), Handler).serve_forever()
