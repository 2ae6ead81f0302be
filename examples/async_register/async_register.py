"""How splitbrain tests the registers of server.py, whose bug shows in a partition:

splitbrain run --system examples/async_register/async_register.py --env local --nodes 3 --nemesis partition --rate 30
"""

import json
import socket
from pathlib import Path

from splitbrain import System


class AsyncRegister(System):
    about = "registers on asyncio, replicated to a majority"
    definite = (ConnectionRefusedError,)  # a client connects before it sends anything

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("server.py").read_text()}

    def command(self, node, nodes):
        peers = [peer for peer in nodes if peer != node]
        members = [f"{member.address}:{member.peer_port}" for member in (node, *peers)]
        return [node.python, "server.py", node.name, str(node.port), node.data, *members]

    def client(self, node, nodes):
        return RegisterClient((node.address, node.port))


class RegisterClient:
    def __init__(self, address):
        self.address = address

    def read(self, key):
        return self.ask(key)

    def write(self, key, value):
        self.ask(key, value)

    def ask(self, *request):
        with socket.create_connection(self.address, timeout=1) as connection, connection.makefile() as answers:
            connection.sendall(json.dumps(request).encode() + b"\n")
            if not (answer := answers.readline()):
                raise ConnectionError("the node closed the connection without an answer")
            return json.loads(answer)
