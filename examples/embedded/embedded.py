"""An embedded storage engine behind a small server, so that its crashes and its I/O errors can be tested.

    splitbrain campaign --system examples/embedded/embedded.py --env local --nodes 1 --nemesis explore --seeds 1..7

`--tuning engine=turso` needs the Python package pyturso, and `engine=kuzu` the package kuzu.
"""

import json
import socket
from pathlib import Path

from splitbrain import System, Versioned


class Embedded(System):
    about = "registers on an embedded storage engine"
    versions = "counted"
    operation_timeout_s = 2
    recovery_timeout_s = 15
    settings = {"engine": ["sqlite", "turso", "kuzu"], "checkpoints": ["default", "frequent"]}
    stress_settings = {"checkpoints": ["frequent"]}

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("server.py").read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), node.data, self.tuning["engine"], self.tuning["checkpoints"]]

    def client(self, node, nodes):
        return Client(node, 0.9 * self.operation_timeout_s)


class Client:
    def __init__(self, node, timeout_s):
        with socket.create_connection((node.address, node.port), timeout_s) as connection:
            self.stream = connection.makefile("rwb")

    def read(self, key):
        return self.ask(key)

    def write(self, key, value):
        return self.ask(key, value)

    def ask(self, *request):
        self.stream.write(json.dumps(request).encode() + b"\n")
        self.stream.flush()
        return Versioned(*json.loads(self.stream.readline()))

    def close(self):
        self.stream.close()
