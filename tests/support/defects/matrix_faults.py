"""What the matrix shares with its adapter, which only the harness can import: the custom faults, and some names."""

import socket

from splitbrain import Fault

VICTIM = "n2"
"""The node at which scenarios aim."""

SHARED_VARIABLE = "MATRIX_SHARED"
"""The environment variable with the `shared` directory of `matrix_server.Node`."""

MAX_VALUE_BYTES = 5000

SERVER_FILES = ("matrix_server.py", "matrix_store.py", "ailing_server.py")


class Maintenance(Fault):
    may_crash = True

    def start(self, node, nodes):
        return node.stop()


class Poison(Fault):
    """Sends the request after which some defects strike, so that a scenario decides when. It excuses nothing."""

    def start(self, node, nodes):
        with socket.create_connection((node.address, node.port), 5) as connection:
            connection.sendall(b'["poison"]\n')
            return bool(connection.recv(64))
