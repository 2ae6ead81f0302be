"""A channel to an agent over `docker exec`."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from docker import DockerClient


STDOUT = 1
_FRAME_HEADER = struct.Struct(">BxxxL")


class ExecChannel:
    """The stdin and stdout of a program that runs beside a container's main process; see `agent_rpc_client.Channel`."""

    def __init__(
        self,
        client: DockerClient,
        container: str,
        command: Iterable[str],
        variables: Mapping[str, str] | None = None,
        has_input: bool = True,
    ) -> None:
        environment = dict(variables) if variables else None
        self._execution = client.api.exec_create(container, list(command), stdin=has_input, environment=environment)[
            "Id"
        ]
        self._client = client
        self._stream = client.api.exec_start(self._execution, socket=True)
        self._socket: socket.socket = getattr(self._stream, "_sock", None) or self._stream  # type: ignore[assignment]
        self._socket.settimeout(None)
        self._stderr = b""

    def send(self, data: bytes) -> None:
        self._socket.sendall(data)

    def close_input(self) -> None:
        """End the program's stdin. Its output can still be read."""
        socket.socket.shutdown(self._socket, socket.SHUT_WR)  # the method of a TLS socket would stop decrypting

    def receive(self) -> bytes:
        """Return the next chunk of stdout. At the end, return nothing, or raise if the command wrote to stderr."""
        while frame := self.receive_frame():
            stream, data = frame
            if stream == STDOUT:
                return data
            self._stderr = data
        if self._stderr:
            raise ConnectionResetError(self._stderr.decode(errors="replace").strip().splitlines()[-1])
        return b""

    def receive_frame(self) -> tuple[int, bytes] | None:
        """Return the next chunk of output, after the number of its stream; None at the end."""
        try:
            while header := self._read(_FRAME_HEADER.size):
                stream, size = _FRAME_HEADER.unpack(header)
                if data := self._read(size):
                    return stream, data
        except ValueError as error:  # closed meanwhile
            raise ConnectionResetError(str(error)) from error
        return None

    def _read(self, size: int) -> bytes:
        """Return that many bytes, or none at the end. The SDK's own reader polls, and misses what TLS has buffered."""
        data = b""
        while len(data) < size:
            if not (chunk := self._socket.recv(size - len(data))):
                return b""
            data += chunk
        return data

    def close(self) -> None:
        with suppress(OSError):  # already closed by the other end
            self._socket.shutdown(socket.SHUT_RDWR)
        self._stream.close()
        self._client.close()
