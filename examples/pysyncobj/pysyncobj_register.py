"""How splitbrain tests PySyncObj 0.3.17, a Raft library, through the registers of server.py.

The setting `entries` is PySyncObj's `logCompactionMinEntries`: 5000 is its default, and the smaller values make
snapshots frequent. The nodes' Python must have the package `pysyncobj`.
"""

import json
import socket
from contextlib import closing
from pathlib import Path

from splitbrain import NodeStatus, System, Versioned


class PySyncObj(System):
    about = "registers on the Raft library PySyncObj"
    has_leader = True
    followers_may_read = False
    versions = "counted"
    settings = {"entries": ["5000", "10", "3"]}
    stress_settings = {"entries": ["10", "3"]}
    exclude_faults = ["disk"]  # PySyncObj does not sync its snapshots or its term

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("server.py").read_text()}

    def command(self, node, nodes):
        peers = [raft_address(peer) for peer in nodes if peer != node]
        return [node.python, "server.py", str(node.port), node.data, self.tuning["entries"], raft_address(node), *peers]

    def status(self, node, nodes):
        with closing(RegisterClient(node)) as client:
            leader_address, term = client.ask()
        leader = {raft_address(member): member.name for member in nodes}.get(leader_address)
        return NodeStatus(leads=leader == node.name, term=term, leader=leader)

    def client(self, node, nodes):
        return RegisterClient(node)


def raft_address(node):
    return f"{node.address}:{node.peer_port}"


class RegisterClient:
    def __init__(self, node):
        # The connection stays open until its file is closed too.
        with socket.create_connection((node.address, node.port), timeout=0.95) as connection:
            self.stream = connection.makefile("rwb")

    def read(self, key):
        return Versioned(*self.ask(key))

    def write(self, key, value):
        return Versioned(*self.ask(key, value))

    def close(self):
        self.stream.close()

    def ask(self, *request):
        self.stream.write(json.dumps(request).encode() + b"\n")
        self.stream.flush()
        answer = json.loads(self.stream.readline())
        if isinstance(answer, str):
            raise RuntimeError(answer)
        return answer
