"""The adapter of `ruled_server`. A subclass sets `rules`, which are names joined by `+`."""

import json
import socket
from functools import partial
from pathlib import Path

from splitbrain import Definite, System


class Client:
    def __init__(self, node):
        self.node = node
        for f in ("read", "write", "cas", "add", "members", "append", "poll", "transact", "balances", "transfer"):
            setattr(self, f, partial(self.call, f))

    def call(self, f, *args):
        with socket.create_connection((self.node.address, self.node.port), 3) as link:
            link.sendall(json.dumps([self.node.name, f, args]).encode() + b"\n")
            reply = json.loads(link.makefile().readline())
        if "refused" in reply:
            raise Definite(reply["refused"])
        return reply["ok"]


class ErasingClient(Client):
    def erase(self, key):
        self.call("erase", key)


class RuledStore(System):
    rules = "none"
    erases = False
    workloads = ("register", "cas-register", "eventual-register", "set", "log", "rw-register", "bank")
    definite = (ConnectionRefusedError,)
    recovery_timeout_s = startup_timeout_s = 8
    convergence_s = 1

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("ruled_server.py").read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", node.name, nodes[0].address, str(node.port), self.rules]

    def client(self, node, nodes):
        return ErasingClient(node) if self.erases else Client(node)
