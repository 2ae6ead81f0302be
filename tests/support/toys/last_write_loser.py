"""A server that forgets its last acknowledged write at every restart. Without retired keys, most runs miss that."""

import json
import socket

from splitbrain import System

SERVER = """
import json, os, socket, sys
path = os.path.join(sys.argv[2], "log")
records = open(path).readlines()[:-1] if os.path.exists(path) else []  # the defect
state = dict(map(json.loads, records))
log = open(path, "w")
print("".join(records), end="", file=log, flush=True)
listener = socket.create_server(("", int(sys.argv[1])))
while True:
    connection, _ = listener.accept()
    with connection:
        if line := connection.makefile().readline():
            key, *value = json.loads(line)
            if value:
                state[key] = value[0]
                print(json.dumps([key, value[0]]), file=log, flush=True)
            connection.sendall(json.dumps(state.get(key)).encode() + b"\\n")
"""


class Client:
    def __init__(self, node):
        self._address = (node.address, node.port)

    def read(self, key):
        return self._ask(key)

    def write(self, key, value):
        self._ask(key, value)

    def _ask(self, *request):
        with socket.create_connection(self._address, 0.9) as connection, connection.makefile() as replies:
            connection.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(replies.readline())


class Forgetful(System):
    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), node.data]

    def client(self, node, nodes):
        return Client(node)
