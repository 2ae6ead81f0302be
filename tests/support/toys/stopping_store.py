"""A register with a helper, whose node prints a fatal line on SIGTERM. `TOY_BUG` names a file that asks for one bug."""

import json
import os
import signal
import socket
from pathlib import Path

from splitbrain import Check, Helper, System

SERVER = """
import json, os, signal, socketserver, sys, threading
state, lock, bug = {}, threading.Lock(), sys.argv[2]

def give_up(*_):
    print("FATAL: terminated", flush=True)
    os._exit(1)

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            key, *value = json.loads(line)
            with lock:
                if value:
                    state[key] = value[0]
                reply = state.get(key)
                if not value and len(state) > 1 and os.path.exists(bug):
                    if open(bug).read() == "answer":
                        reply = 987654321
                    elif open(bug).read() == "secret":
                        reply = open("kv.conf").read().split()[-1]
                    else:
                        print("FATAL: a checksum is wrong", flush=True)
                    os.remove(bug)
            self.wfile.write(json.dumps(reply).encode() + b"\\n")

signal.signal(signal.SIGTERM, give_up)
socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer.request_queue_size = 128
socketserver.ThreadingTCPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""

Path(os.environ["TOY_BUG"]).with_name("imported").touch()


class Client:
    def __init__(self, node):
        self.address = node.address, node.port

    def call(self, *request):
        with socket.create_connection(self.address, 0.9) as server:
            server.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(server.makefile().readline())

    def read(self, key):
        return self.call(key)

    def write(self, key, value):
        self.call(key, value)

    def close(self):
        """Stop the run between its checks and its results."""
        if Path("checked").exists():
            Path("checked").unlink()
            os.kill(os.getpid(), signal.SIGTERM)


class Broken(Check):
    def check(self, history, logs, nodes):
        Path("checked").touch()
        return "the copies differ"


class StoppingStore(System):
    workloads = ("register",)
    fatal_log_patterns = ("FATAL",)
    node_exit_is_failure = True
    checks = (Broken,) if os.environ.get("TOY_CHECKED") else ()
    helpers = {"s3": Helper(["python3", "-m", "http.server", "9000"], port=9000)}  # noqa: RUF012

    def files(self, node, nodes):
        settings = Path("settings.conf")
        return {"server.py": SERVER, "kv.conf": settings.read_text() if settings.exists() else ""}

    def command(self, node, nodes):
        return [node.python, "-S", "server.py", str(node.port), os.environ["TOY_BUG"]]

    def client(self, node, nodes):
        return Client(node)
