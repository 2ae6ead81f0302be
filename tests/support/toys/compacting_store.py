"""The adapter of `compacting_server`. `--tuning rule=NAME` says when a node refuses a compaction."""

import json
import socket
import time
from pathlib import Path
from typing import ClassVar

from splitbrain import Definite, Fault, NodeStatus, SkipFault, System


class Client:
    def __init__(self, node):
        self._node = node.name
        self._file = socket.create_connection((node.address, node.port), 0.9).makefile("rw")

    def call(self, *request):
        print(json.dumps([self._node, *request]), file=self._file, flush=True)
        reply = json.loads(self._file.readline())
        if "error" in reply:
            raise SkipFault("not now") if reply["error"] == "skip" else Definite(reply["error"])
        return reply["value"]

    def read(self, key):
        return self.call("read", key)

    def write(self, key, value):
        self.call("write", key, value)


class Compact(Fault):
    def start(self, node, nodes):
        client = Client(node)
        client.call("begin")
        time.sleep(0.3)  # in simulated time
        client.call("end")
        return "compacted"


class Bounce(Compact):
    """Leaves its node down until the fault ends."""

    may_crash = True

    def start(self, node, nodes):
        return [super().start(node, nodes), node.stop()]


class Store(System):
    workloads = ("register",)
    settings: ClassVar = {"rule": ("none", "local", "global", "busy", "skip", "leader", "deaf")}
    faults = (Compact, Bounce)
    has_failover = False
    recovery_timeout_s = 5

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("compacting_server.py").read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", node.name, str(node.port), nodes[0].address, self.tuning.get("rule", "none")]

    def client(self, node, nodes):
        return Client(node)

    def status(self, node, nodes):
        Client(node)
        return NodeStatus()


class LedStore(Store):
    has_leader = True

    def status(self, node, nodes):
        leader = Client(node).call("leader")
        return NodeStatus(leads=leader == node.name, leader=leader)
