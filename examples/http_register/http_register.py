"""How splitbrain tests the registers of server.py; docs/systems.md explains it."""

import json
from pathlib import Path
from urllib.request import Request, urlopen

from splitbrain import System


class HttpRegister(System):
    about = "registers over HTTP with a primary and replicas"
    settings = {"reads": ["local", "primary"]}
    exclude_faults = ["kill"]  # the registers are only in memory

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("server.py").read_text()}

    def command(self, node, nodes):
        replicas = [f"{peer.address}:{peer.port}" for peer in nodes[1:]] if node == nodes[0] else []
        return [node.python, "server.py", str(node.port), *replicas]

    def client(self, node, nodes):
        primary, own = (f"http://{peer.address}:{peer.port}" for peer in (nodes[0], node))
        return HttpClient(primary, own if self.tuning["reads"] == "local" else primary)


class HttpClient:
    def __init__(self, primary, reads_from):
        self.primary, self.reads_from = primary, reads_from

    def read(self, key):
        with urlopen(f"{self.reads_from}/{key}", timeout=1) as answer:
            return json.load(answer)

    def write(self, key, value):
        request = Request(f"{self.primary}/{key}", json.dumps(value).encode(), method="PUT")
        urlopen(request, timeout=1).close()
