"""The adapter of `operated_server`, whose bugs need an operator's action under a condition."""

import json
import socket
from pathlib import Path
from typing import ClassVar

from splitbrain import Definite, Fault, NodeStatus, SkipFault, System


def call(node, *request, timeout_s=0.9):
    with (
        socket.create_connection((node.address, node.port), timeout_s) as connection,
        connection.makefile("rw") as file,
    ):
        print(json.dumps(request), file=file, flush=True)
        reply = json.loads(file.readline())
    if reply == "loading":
        raise Definite(reply)
    return reply


class Client:
    def __init__(self, node):
        self._node = node

    def read(self, key):
        return call(self._node, "read", key)

    def write(self, key, value):
        call(self._node, "write", key, value)


class Inspect(Fault):
    def start(self, node, nodes):
        return call(node, "inspect", timeout_s=15)


class Seal(Fault):
    """The first node crashes if two nodes are sealed at once."""

    def start(self, node, nodes):
        call(node, "seal", node.name)
        return "sealed"

    def stop(self, node, nodes):
        call(node, "unseal", node.name)


class Bounce(Fault):
    """Restarts the node, unless some node is not ready. It has no `stop`."""

    def start(self, node, nodes):
        for other in nodes:
            try:
                call(other, "ping")
            except (OSError, Definite):
                return "too early"
        return [node.kill(), node.start()]


class OnlyLast(Fault):
    def start(self, node, nodes):
        if node.name != nodes[-1].name:
            raise SkipFault("not here")
        return "done"


class Broken(Fault):
    def start(self, node, nodes):
        raise ValueError("it never works")


class Operated(System):
    workloads = ("register",)
    settings: ClassVar = {
        "bug": (
            "none",
            "repeated",
            "starting",
            "slow",
            "clock-back",
            "clock-forward",
            "no-failover",
            "stuck",
            "forgets",
            "truncates",
        )
    }
    faults = (Inspect, Seal, Bounce, OnlyLast, Broken)
    exclude_faults = ("seal", "bounce", "only-last", "broken", "shutdown")
    recovery_timeout_s = 8

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("operated_server.py").read_text()}

    def command(self, node, nodes):
        addresses = [other.address for other in nodes]
        return [node.python, "-S", "server.py", str(node.port), self.tuning["bug"], node.address, *addresses]

    def status(self, node, nodes):
        call(node, "ping")
        return NodeStatus()

    def client(self, node, nodes):
        return Client(node)


class Declared(Operated):
    has_failover = True
