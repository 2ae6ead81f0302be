"""How splitbrain tests the objects of server.py, with each of its workloads."""

import json
import socket
from pathlib import Path

from splitbrain import System


class Objects(System):
    about = "sets, queues, counters, locks, logs and a bank in one process"
    workloads = ["register", "set", "set-full", "queue", "total-queue", "counter", "unique-ids", "lock", "bank", "log"]
    settings = {"bugs": ["no", "yes"]}
    exclude_faults = ["kill"]  # the objects are only in memory

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("server.py").read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), *(["buggy"] if self.tuning["bugs"] == "yes" else [])]

    def client(self, node, nodes):
        return ObjectClient(nodes[0])


class ObjectClient:
    """Has every method that the server has."""

    def __init__(self, node):
        self.socket = socket.create_connection((node.address, node.port), timeout=2)
        self.lines = self.socket.makefile("rw")

    def __getattr__(self, operation):
        def call(*arguments):
            self.lines.write(json.dumps([operation, *arguments]) + "\n")
            self.lines.flush()
            return json.loads(self.lines.readline())

        return call

    def close(self):
        self.socket.close()
