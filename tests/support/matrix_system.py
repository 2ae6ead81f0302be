"""An adapter without `status` that supports as many faults as possible. `--tuning defect=NAME` breaks the set-up."""

import json
import socket
from pathlib import Path

from splitbrain import Fault, System

VICTIM = "n2"
"""The node that has the defects `crash` and `deaf`."""


class Client:
    def __init__(self, node):
        self.socket = socket.create_connection((node.address, node.port), 0.9)
        self.replies = self.socket.makefile()

    def read(self, *request):
        self.socket.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(self.replies.readline())

    def write(self, key, value):
        self.read(key, value)

    def close(self):
        self.replies.close()
        self.socket.close()


class Elsewhere:
    """Stands for a client whose default endpoint is another, healthy cluster."""

    values = {}  # noqa: RUF012

    def read(self, key):
        return self.values.get(key)

    def write(self, key, value):
        self.values[key] = value


class Maintenance(Fault):
    may_crash = True

    def start(self, node, nodes):
        return node.stop()


class Poison(Fault):
    """Sends the request at which the defect `crash` strikes, so that a scenario decides when. It excuses nothing."""

    def start(self, node, nodes):
        with socket.create_connection((node.address, node.port), 5) as connection:
            connection.sendall(b"poison\n")
        return True


class Matrix(System):
    settings = {"defect": ("none", "bypass", "crash", "deaf")}  # noqa: RUF012
    faults = (Maintenance, Poison)
    tolerated_faults = ("wipe",)
    logs = ("node.log", "registers")  # or the harness reports that power failures miss the registers

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("matrix_server.py").read_text()}

    def command(self, node, nodes):
        defect = self.tuning["defect"] if node.name == VICTIM else "none"
        return [node.python, "server.py", node.name, str(node.port), defect, *(peer.address for peer in nodes)]

    def upgrade_command(self, node, nodes):
        return ["env", "VERSION=2", *self.command(node, nodes)]

    def client(self, node, nodes):
        return Elsewhere() if self.tuning["defect"] == "bypass" else Client(node)

    def add_member(self, node, nodes):
        """The nodes need no list of members, and have no leader."""

    def remove_member(self, node, nodes):
        pass

    def transfer(self, environment, member, timeout_s):
        return True


class Unpromising(Matrix):
    tolerated_faults = ()
