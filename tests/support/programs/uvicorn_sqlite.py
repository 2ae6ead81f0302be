"""An adapter for uvicorn_sqlite_server.py, on a single node.

`--nemesis disk:lose` must lose writes with `synchronous=off`, and must not with `extra`. With `full`, SQLite does not
sync the directory after it has deleted its journal, so the last write is lost if a power failure undoes the deletion.
"""

import json
from http.client import HTTPConnection
from pathlib import Path

from splitbrain import System


class UvicornSqlite(System):
    about = "registers in SQLite behind uvicorn, on a single node"
    settings = {"synchronous": ["full", "off", "extra"]}  # noqa: RUF012 - a ClassVar in the base class

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("uvicorn_sqlite_server.py").read_text()}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), f"{node.data}/db", self.tuning["synchronous"]]

    def client(self, node, nodes):
        return HttpClient(node)


class HttpClient:
    def __init__(self, node):
        self.connection = HTTPConnection(node.address, node.port, timeout=0.9)

    def read(self, key):
        return self.ask("GET", key)

    def write(self, key, value):
        self.ask("PUT", key, json.dumps(value))

    def close(self):
        self.connection.close()

    def ask(self, method, key, body=None):
        self.connection.request(method, f"/{key}", body)
        return json.load(self.connection.getresponse())
