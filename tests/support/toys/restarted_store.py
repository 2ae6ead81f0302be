"""The adapter of `restarted_server`. Clients replicate by updating every node."""

import json
import socket
from pathlib import Path
from typing import ClassVar

from splitbrain import System

SERVER = Path(__file__).with_name("restarted_server.py").read_text()


class RestartedStore(System):
    workloads = ("register", "eventual-register", "set", "counter", "queue", "log")
    settings: ClassVar = {"bug": ("tail", "replica", "greeting", "exit", "line", "hang", "read-only", "outside")}
    fatal_log_patterns = ("FATAL",)
    operation_timeout_s = 5
    max_value_bytes = 300

    def files(self, node, nodes):
        return {"data/server.py": SERVER}

    def setup_commands(self, node, nodes):
        return ["mkdir conf && echo cache=1 > conf/node.conf"]

    def command(self, node, nodes):
        arguments = [self.tuning["bug"], node.name, node.address, str(node.port), nodes[0].address]
        return [node.python, "-S", "data/server.py", *arguments]

    def client(self, node, nodes):
        return Client(node, nodes)


class Client:
    def __init__(self, node, nodes):
        self.node = node
        self.nodes = nodes

    def read(self, key):
        return call(self.node, "read", key)

    def write(self, key, value):
        for node in self.nodes:
            call(node, "write", key, value)

    def cas(self, key, old, new):
        return call(self.node, "cas", key, old, new)


def call(node, *request):
    with socket.create_connection((node.address, node.port), 4) as connection, connection.makefile("rw") as stream:
        print(json.dumps(request), file=stream, flush=True)
        reply = json.loads(stream.readline())
    if "error" in reply:
        raise OSError(reply["error"])
    return reply["value"]
