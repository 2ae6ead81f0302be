"""Registers and sets, and with the argument `client` their client. The node without PRIMARY keeps a log in DATA.

SYNC=no loses writes in a power failure. With CACHE, a node that cannot reach PRIMARY answers by itself. With FORMED,
a node serves nobody until that file exists.
"""

import json
import os
import socket
import socketserver
import sys
import threading
from pathlib import Path

get, lock, state = os.environ.get, threading.Lock(), {}


def ask(address, request):
    with socket.create_connection(address, 0.4 if get("CACHE") else 0.8) as server:
        server.settimeout(0.8)  # a cache must not take a slow answer for a partition
        server.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(server.makefile().readline())


def run_client():
    print(json.dumps({"type": "ready", "operations": ["read", "write", "add", "members"]}), flush=True)
    for request in map(json.loads, sys.stdin):
        try:
            value = ask((get("SPLITBRAIN_ADDRESS"), get("SPLITBRAIN_PORT")), [request["f"], *request["args"]])
            reply = {"type": "ok", "value": value if len(request["args"]) == 1 else None}
        except (OSError, ValueError) as error:
            reply = {"type": "info", "error": str(error)}
        print(json.dumps({"id": request["id"], **reply}), flush=True)


def apply(f, key, value):
    state[key] = value if f == "write" else [*state.get(key, ()), value]


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        if (line := self.rfile.readline()) and Path(get("FORMED", "/")).exists():
            self.wfile.write(json.dumps(self.answer(*json.loads(line))).encode() + b"\n")

    def answer(self, f, key, *value):
        if get("PRIMARY"):
            try:
                state[key] = ask(get("PRIMARY").split(":"), [f, key, *value])
            except (OSError, ValueError):
                if not get("CACHE"):
                    raise
            return state.get(key)
        with lock:
            if value:
                print(json.dumps([f, key, *value]), file=log, flush=True)
                if get("SYNC") != "no":
                    os.fsync(log.fileno())
                apply(f, key, *value)
            return state.get(key, [] if f == "members" else None)


class Server(socketserver.ThreadingTCPServer):
    request_queue_size = 1024  # or a busy machine drops connections, which looks like a partition
    allow_reuse_address = daemon_threads = True

    def handle_error(self, *_):
        pass


if sys.argv[1:] == ["client"]:
    run_client()
else:
    data = Path(get("DATA", "/tmp/data").format(host=socket.gethostname()))
    data.mkdir(parents=True, exist_ok=True)
    log = (data / "log").open("a")
    for directory in (data, data.parent):
        os.fsync(os.open(directory, os.O_RDONLY))
    for line in (data / "log").open():
        if line.endswith("]\n"):
            apply(*json.loads(line))
    Server((get("BIND", ""), int(get("PORT", "7000"))), Handler).serve_forever()
