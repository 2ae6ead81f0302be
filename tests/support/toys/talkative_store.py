"""An adapter with a secret in every place that can have one. Its server and its own code tell them all."""

import json
import os
import socket
from pathlib import Path

import splitbrain

CLIENT_PASSWORD = "Zq7-source-7391"


class Client:
    def __init__(self, node):
        self.address = node.address, node.port

    def call(self, *request):
        with socket.create_connection(self.address, 0.9) as server:
            server.sendall(json.dumps(request).encode() + b"\n")
            reply = json.loads(server.makefile().readline())
        if "error" in reply:
            raise RuntimeError(f"{reply['error']} and {CLIENT_PASSWORD}")
        return reply["value"]

    def read(self, key):
        return self.call(key)

    def write(self, key, value):
        self.call(key, value)


class Complaint(splitbrain.Check):
    def check(self, history, logs, nodes):
        return [splitbrain.Failure(f"cannot log in with {os.environ['DB_PASSWORD']}", logs["n1"])]


class Talkative(splitbrain.System):
    workloads = ("register",)
    recovery_timeout_s = 2
    has_clients = False
    checks = (Complaint,)
    settings = {"bug": ["crash", "answer", "adapter"], "token": ["none", os.environ.get("SETTING", "")]}  # noqa: RUF012

    def variables(self, node, nodes):
        return {"API_KEY": "Zq7&variable/" + "7391", "ADDRESS": node.address}

    def files(self, node, nodes):
        server = Path(__file__).with_name("talkative_server.py").read_text()
        return {"server.py": server, "kv.conf": Path(__file__).with_name("kv.conf").read_text()}

    def command(self, node, nodes):
        secret = "".join(["Zq7+argument=", "7391"])
        if self.tuning["bug"] == "adapter" and self.has_clients:
            raise ValueError(f"no command with {secret}")
        return [node.python, "server.py", str(node.port), node.data, self.tuning["bug"], "--password", secret]

    def client(self, node, nodes):
        self.has_clients = True
        return Client(node)
