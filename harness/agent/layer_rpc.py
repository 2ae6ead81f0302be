"""Requests to the daemon of a fault layer: one line of JSON in each direction, over a Unix socket."""

from __future__ import annotations

import json
import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from .deadline import Deadline, read_load, wait_for_data, watch_process

_TIMEOUT_S = 10.0
_CREDENTIALS = struct.Struct("iII")

Verbs = Mapping[str, Callable[..., object]]


@contextmanager
def _shorten(path: Path) -> Iterator[str]:
    """Yield another name for the path that fits the kernel's limit of 107 bytes for socket addresses."""
    directory = os.open(path.parent, os.O_PATH)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)


def listen(path: Path, mode: int = 0o600) -> socket.socket:
    """Return a listening socket. The path appears only once it accepts connections, so others can wait for that."""
    server = socket.socket(socket.AF_UNIX)
    temporary = path.with_suffix(".new")
    temporary.unlink(missing_ok=True)
    with _shorten(temporary) as address:
        server.bind(address)
    temporary.chmod(mode)
    server.listen()
    temporary.replace(path)
    return server


def _read_line(connection: socket.socket) -> bytes:
    """Return the peer's line, or as much as it sent before it hung up. Raises OSError, also if the peer is stuck."""
    pid, _, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    slowdown = watch_process(pid) if pid else read_load  # a peer outside this pid namespace has the pid 0
    wait_for_data(connection, Deadline(_TIMEOUT_S, slowdown))
    with connection.makefile("rb") as lines:
        return lines.readline()


def answer(server: socket.socket, verbs: Verbs) -> None:
    """Accept one connection, and answer its request. An OSError or a ValueError becomes the reply."""
    connection, _ = server.accept()
    connection.settimeout(_TIMEOUT_S)
    with connection:
        try:
            request = json.loads(_read_line(connection))
            reply = {"ok": verbs[request.pop("verb")](**request)}
        except (OSError, ValueError) as error:
            reply = {"error": str(error)}
        with suppress(OSError):  # the caller has given up
            connection.sendall(json.dumps(reply).encode() + b"\n")


def call(path: Path, verb: str, **arguments: object) -> Any:  # noqa: ANN401 - any JSON value
    """Send a request and return the reply. Raises OSError if the daemon fails or does not answer in time."""
    with socket.socket(socket.AF_UNIX) as connection, _shorten(path) as address:
        connection.settimeout(_TIMEOUT_S)
        connection.connect(address)
        connection.sendall(json.dumps({"verb": verb, **arguments}).encode() + b"\n")
        line = _read_line(connection)
    reply = json.loads(line) if line else {"error": "the daemon exited before it answered"}
    if "error" in reply:
        raise OSError(f"{verb}: {reply['error']}")
    return reply["ok"]
