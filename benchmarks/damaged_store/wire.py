"""The store's protocol: one JSON object on a line, with at most one request in flight on a connection."""

from __future__ import annotations

import json
from socket import socket
from typing import Any

Message = dict[str, Any]


def send(connection: socket, message: Message) -> None:
    connection.sendall(json.dumps(message).encode() + b"\n")


def receive(connection: socket) -> Message:
    """Return the next message. Raises `ConnectionError` if the peer has gone."""
    line = b""
    while not line.endswith(b"\n"):
        chunk = connection.recv(65536)
        if not chunk:
            raise ConnectionError("the connection was closed")
        line += chunk
    message: Message = json.loads(line)
    return message
