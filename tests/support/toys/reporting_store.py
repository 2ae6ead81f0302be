"""The adapter of `reporting_server`. Its setup command and a command of `form` print their variables too."""

import json
import os
import socket
import sys
from pathlib import Path

from splitbrain import System

SERVER = Path(__file__).with_name("reporting_server.py").read_text()


class Client:
    def __init__(self, node):
        self._address = node.address, node.port

    def _call(self, *request):
        with socket.create_connection(self._address, 5) as server:
            server.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(server.makefile().readline())

    def read(self, key):
        return self._call(key)

    def write(self, key, value):
        self._call(key, value)


class ReportingStore(System):
    workloads = ("register",)
    port = 7000
    image = os.environ.get("REPORTING_IMAGE")

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def variables(self, node, nodes):
        return {"ftp_proxy": os.environ["CHOSEN_PROXY"]}

    def setup_commands(self, node, nodes):
        return [[node.python, "server.py", "setup"]]

    def command(self, node, nodes):
        return [node.python, "server.py", "node", str(node.port)]

    def form(self, nodes):
        if "REPORTING_RUNS_COMMAND" in os.environ:
            print(nodes[0].run([nodes[0].python, "-c", SERVER, "command"]).stdout, file=sys.stderr)

    def client(self, node, nodes):
        if "REPORTING_IS_FORMED" in os.environ:  # then the harness does not call `form`
            self.form(nodes)
        return Client(node)
