"""Adapters whose nodes keep their state in a helper; see `gateway_programs.py`."""

import json
import socket
from pathlib import Path

from splitbrain import Definite, Helper, System

FILES = {"programs.py": Path(__file__).with_name("gateway_programs.py").read_text()}


def describe_store(*options, **fields):
    return Helper(lambda store: [store.python, "programs.py", "store", "8000", *options], 8000, files=FILES, **fields)


class Gateway(System):
    workloads = ["set"]
    settings = {"on-error": ["report", "retry", "retry-once", "look", "deny", "exit"]}
    helpers = {"store": describe_store()}
    operation_timeout_s = 3

    def files(self, node, nodes):
        return FILES

    def command(self, node, nodes):
        store = node.helpers["store"]
        arguments = [str(node.port), f"{store.address}:{store.port}", self.tuning["on-error"]]
        return [node.python, "programs.py", "gateway", *arguments]

    def client(self, node, nodes):
        return Client(node)


class Volatile(Gateway):
    helpers = {"store": describe_store("volatile")}


class Client:
    def __init__(self, node):
        self.connection = socket.create_connection((node.address, node.port), timeout=10)
        self.replies = self.connection.makefile()

    def add(self, key, element):
        self.ask(key, element)

    def members(self, key):
        return self.ask(key)

    def ask(self, *request):
        self.connection.sendall(json.dumps(request).encode() + b"\n")
        status, value = json.loads(self.replies.readline())
        if status != "ok":
            raise (Definite if status == "fail" else RuntimeError)(value)
        return value

    def close(self):
        self.replies.close()
        self.connection.close()
