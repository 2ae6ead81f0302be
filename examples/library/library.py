"""The base class of adapters that test a Python library. Each node runs `server.py` around a module that uses it."""

import json
import os
import socket
from pathlib import Path

from splitbrain import Definite, System

HERE = Path(__file__).parent


class Library(System):
    """A subclass names its `module`, and lists the service that holds the state in `helpers`.

    The module finds each helper in a variable such as `DB_ADDRESS`, and each setting in one such as `RETRIES`.
    `LIBRARY_PYTHON` names an interpreter that has the library, if the node's own interpreter lacks it.
    """

    module = ""
    workloads = ["set"]
    exclude_faults = ["disk"]  # the nodes keep no data on their disks
    operation_timeout_s = 10  # a retry must end within its operation

    def files(self, node, nodes):
        return {name: (HERE / name).read_text() for name in ("server.py", f"{self.module}.py")}

    def command(self, node, nodes):
        return [os.environ.get("LIBRARY_PYTHON", node.python), "server.py", self.module, str(node.port)]

    def variables(self, node, nodes):
        addresses = {f"{name.upper()}_ADDRESS": f"{each.address}:{each.port}" for name, each in node.helpers.items()}
        settings = {name.upper(): str(value) for name, value in self.tuning.items()}
        return {"NODE": node.name, "HOME": node.directory, **addresses, **settings}

    def client(self, node, nodes):
        return Client(node)


class Client:
    """The calls of the workload `set`. For another workload, add its methods here and in the module."""

    def __init__(self, node):
        self.connection = socket.create_connection((node.address, node.port), timeout=30)
        self.replies = self.connection.makefile()

    def add(self, key, element):
        self.call("add", key, element)

    def members(self, key):
        return self.call("members", key)

    def call(self, *request):
        self.connection.sendall(json.dumps(request).encode() + b"\n")
        status, value = json.loads(self.replies.readline())
        if status != "ok":
            raise (Definite if status == "fail" else RuntimeError)(value)
        return value

    def close(self):
        self.replies.close()
        self.connection.close()
