"""Registers on n1, to which the other nodes relay requests. They can be removed, and may then misbehave."""

import json
import socket
import sys
import time
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import ClassVar

PORT = 7000
WRITABLE_S = {"always": range(1000), "late": range(14, 1000), "early": range(3)}
"""When a node accepts writes, in seconds since its start."""


def call(address, *request):
    with socket.create_connection((address, PORT), timeout=0.9) as connection, connection.makefile("rwb") as stream:
        stream.write(json.dumps(request).encode() + b"\n")
        stream.flush()
        return json.loads(stream.readline())


def serve(primary, removed, writes):
    values, began, is_removed = {}, time.monotonic(), False

    class Handler(StreamRequestHandler):
        def handle(self):
            nonlocal is_removed
            if not (line := self.rfile.readline()):
                return
            name, key, *new = request = json.loads(line)
            is_removed |= name == "remove"
            if is_removed and name != "remove" and (removed == "refuse" or new):
                return
            if new and int(time.monotonic() - began) not in WRITABLE_S[writes]:
                return
            if not is_removed:
                values[key] = call(primary, *request) if primary else new[0] if new else values.get(key)
            self.wfile.write(json.dumps(values.get(key)).encode() + b"\n")

    ThreadingTCPServer.allow_reuse_address = ThreadingTCPServer.daemon_threads = True
    ThreadingTCPServer(("", PORT), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])

from splitbrain import System  # noqa: E402 - the nodes do not need it


class RelayStore(System):
    port = PORT
    settings: ClassVar = {"removed": ["refuse", "read-cache"], "writes": ["always", "late", "early"]}
    recovery_timeout_s = 20

    def files(self, node, nodes):
        return {"server.py": Path(__file__).read_text().partition("\nfrom splitbrain")[0]}

    def command(self, node, nodes):
        primary = "" if node.name == "n1" else nodes[0].address
        return [node.python, "server.py", primary, self.tuning["removed"], self.tuning["writes"]]

    def client(self, node, nodes):
        return Client(node.address)

    def add_member(self, node, nodes):
        pass

    def remove_member(self, node, nodes):
        call(node.address, "remove", None)


class Client:
    def __init__(self, address):
        self.address = address

    def read(self, key):
        return call(self.address, "read", key)

    def write(self, key, value):
        call(self.address, "write", key, value)
