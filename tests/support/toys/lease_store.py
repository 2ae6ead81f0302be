"""Adapters for `lease_server`. The setting `bug` selects one of its bugs."""

import json
import socket
from pathlib import Path
from typing import ClassVar

from splitbrain import System


class Client:
    def __init__(self, node):
        self._address = node.address, node.port

    def acquire(self, key, owner):
        return self._ask("acquire", key, owner)

    def renew(self, key, owner):
        return self._ask("renew", key, owner)

    def release(self, key, owner):
        return self._ask("release", key, owner)

    def _ask(self, *request):
        with socket.create_connection(self._address, 0.9) as link:
            link.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(link.makefile().readline())


class Leased(System):
    workloads = ("lock",)
    settings: ClassVar = {"bug": ["none", "grants-all", "expires-early", "never-expires", "ignores-renew", "usurps"]}
    definite = (ConnectionRefusedError,)
    has_failover = False
    recovery_timeout_s = 3
    lease_s = 1
    habits = ()

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("lease_server.py").read_text()}

    def command(self, node, nodes):
        habits = ",".join([self.tuning["bug"], *self.habits])
        return [node.python, "server.py", node.name, str(node.port), nodes[0].address, str(self.lease_s or 60), habits]

    def client(self, node, nodes):
        return Client(node)


class Fenced(Leased):
    habits = ("tokens",)


class Undeclared(Fenced):
    lease_s = None


class Blocking(Undeclared):
    habits = ("tokens", "blocks")


class WallClock(Leased):
    habits = ("wall-clock",)
