"""Systems with roles and with two versions. Their nodes run a small HTTP server that keeps registers in files."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from urllib.request import Request, urlopen

from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.base import System

_SERVER = """
import http.server, os, pathlib, signal, sys
port, version = int(sys.argv[1]), sys.argv[2]

def log(text):  # not with print, which raises if a signal handler calls it while it is running
    os.write(1, f"\\n{version} {text}\\n".encode())  # the signal may also interrupt a line of a traceback

signal.signal(signal.SIGTERM, lambda *_: log("shuts down") or sys.exit())
if version == "broken":
    sys.exit("unknown data format")

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        file = pathlib.Path("data", self.path[1:])
        self.reply(file.read_bytes() if file.exists() else b"null")

    def do_PUT(self):
        pathlib.Path("data/new").write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        pathlib.Path("data/new").replace(pathlib.Path("data", self.path[1:]))
        self.reply(b"null")

    def reply(self, body):
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\nContent-Length: %d\\r\\n\\r\\n%s" % (len(body), body))
        log("served")

http.server.HTTPServer(("", port), Handler).serve_forever()
"""


class Sharded(System):
    """Each key is stored on one node, so every history is linearizable."""

    settings = {"new": ["v2", "broken"]}  # noqa: RUF012
    definite = (ConnectionRefusedError,)

    def files(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, str]:
        return {"server.py": _SERVER}

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        return [node.python, "server.py", str(node.port), "v1"]

    def upgrade_command(self, node: NodeLocation, nodes: Sequence[NodeLocation]):
        return [node.python, "server.py", str(node.port), str(self.tuning["new"])]

    def client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Client:
        return Client(nodes)


class WithRoles(Sharded):
    """Every node has the role `storage`, which owns its port. All but the first also have the role `helper`."""

    def role_commands(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Mapping[str, Sequence[str]]:
        helper = ["sh", "-c", "echo helper started; until rm crash 2>/dev/null; do sleep 0.1; done; exit 3"]
        return {"storage": self.command(node, nodes), **({} if node == nodes[0] else {"helper": helper})}

    def upgrade_command(self, node: NodeLocation, nodes: Sequence[NodeLocation]):
        return {"storage": super().upgrade_command(node, nodes)}


class Client:
    def __init__(self, nodes: Sequence[NodeLocation]) -> None:
        self._nodes = nodes

    def _request(self, key: int, method: str, body: bytes | None = None) -> object:
        node = self._nodes[key % len(self._nodes)]
        with urlopen(Request(f"http://{node.address}:{node.port}/{key}", body, method=method), timeout=1) as reply:
            return json.load(reply)

    def read(self, key: int) -> object:
        return self._request(key, "GET")

    def write(self, key: int, value: object) -> None:
        self._request(key, "PUT", json.dumps(value).encode())
