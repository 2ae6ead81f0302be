"""Adapters of `deleting_server`. As a program, this file is a client process for it."""

import json
import os
import socket
import sys
import time
from pathlib import Path

from splitbrain import Definite, System, Versioned


class OldClient:
    def __init__(self, address, port):
        self.connection = socket.create_connection((address, port), 2)
        self.file = self.connection.makefile("rw")

    def ask(self, *request):
        print(json.dumps(request), file=self.file, flush=True)
        return json.loads(self.file.readline())

    def __getattr__(self, name):
        return lambda *arguments: self.ask(name, *arguments)

    def close(self):
        self.file.close()
        self.connection.close()


class Client(OldClient):
    def erase(self, key):
        self.ask("erase", key)

    def remove(self, key, element):
        self.ask("remove", key, element)


class CarelessClient(Client):
    def write(self, key, value):
        self.ask("write", key, value[:4999])

    def erase(self, key):
        self.ask("read", key)

    def remove(self, key, element):
        self.ask("read", key)


class UnluckyClient(Client):
    """For three seconds, deletes only what it has written and read with its last two requests, as a probe does."""

    requests = ()
    began_s = None

    def ask(self, *request):
        name, key = request[:2]
        is_probe = self.requests[-2:] == (("write", key), ("read", key))
        self.requests += ((name, key),)
        UnluckyClient.began_s = UnluckyClient.began_s or time.monotonic()
        if name == "erase" and not is_probe and time.monotonic() < UnluckyClient.began_s + 3:
            raise Definite("bad luck")
        return super().ask(*request)


class HalfBlindClient(Client):
    """Cannot read the oldest key after a second."""

    began_s = None

    def read(self, key):
        HalfBlindClient.began_s = HalfBlindClient.began_s or time.monotonic()
        if key == 0 and time.monotonic() > HalfBlindClient.began_s + 1:
            raise Definite("bad block")
        return self.ask("read", key)


class ModestClient(Client):
    """Refuses large values. It also wraps the outcome of a cas, even False, in `Versioned`."""

    def ask(self, *request):
        if len(str(request[-1])) > 50:
            raise Definite("too large")
        return super().ask(*request)

    def cas(self, key, old, new):
        return Versioned(self.ask("cas", key, old, new), None)


class Store(System):
    workloads = ("register", "cas-register", "set", "set-full")
    settings = {"bug": ("none", "revives", "cuts", "forgets", "keeps-own")}  # noqa: RUF012
    max_value_bytes = 5000
    operation_timeout_s = 3
    recovery_timeout_s = 5
    client_class = Client

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("deleting_server.py").read_text()}

    def command(self, node, nodes):
        peers = [peer.address for peer in nodes if peer != node]
        return [node.python, "server.py", str(node.port), node.data, self.tuning["bug"], *peers]

    def client(self, node, nodes):
        return self.client_class(node.address, node.port)


class Eventual(Store):
    version = "1.2.3"
    promised_consistency = "eventual"
    convergence_s = 1


class Old(Store):
    max_value_bytes = None
    client_class = OldClient


class Small(Store):
    max_value_bytes = None


class OptedOut(Store):
    can_delete = False


class Careless(Store):
    client_class = CarelessClient


class Unlucky(Store):
    client_class = UnluckyClient


class HalfBlind(Eventual):
    def client(self, node, nodes):
        return (HalfBlindClient if node == nodes[-1] else Client)(node.address, node.port)


class Modest(Store):
    client_class = ModestClient


def serve_requests():
    print(json.dumps({"type": "ready", "operations": ["read", "write", "cas", "erase"]}), flush=True)
    for request in map(json.loads, sys.stdin):
        try:
            client = Client(os.environ["SPLITBRAIN_ADDRESS"], int(os.environ["SPLITBRAIN_PORT"]))
            reply = {"type": "ok", "value": client.ask(request["f"], *request["args"])}
            client.close()
        except (OSError, ValueError) as error:
            reply = {"type": "info", "error": str(error)}
        print(json.dumps({"id": request["id"], **reply}), flush=True)


if __name__ == "__main__":
    serve_requests()
