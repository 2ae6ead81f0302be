"""Connections to real nodes: frames over TCP, each prefixed with its length in four bytes, big endian."""

from __future__ import annotations

import asyncio
import struct

from splitbrain.harness.environments.base import CallFailed, ConnectFailed, Node

_LENGTH = struct.Struct(">I")
_MAX_FRAME_BYTES = 64 << 20


async def connect(node: Node, address: tuple[str, int], timeout_s: float) -> TcpConnection:
    """Return a new connection to the node. Raises `ConnectFailed`."""
    host, port = address
    try:
        async with asyncio.timeout(timeout_s):
            reader, writer = await asyncio.open_connection(host, port)
    except (OSError, TimeoutError) as error:
        raise ConnectFailed(f"{node} at {host}:{port}: {str(error) or 'timed out'}") from error
    return TcpConnection(node, reader, writer)


class TcpConnection:
    """See `base.Connection`. A failed call closes it, because later replies could not be matched to their requests."""

    def __init__(self, node: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._node = node
        self._reader = reader
        self._writer = writer

    async def call(self, frame: bytes, timeout_s: float) -> bytes:
        """Send a length-prefixed frame and return the reply. On failure, disconnect and raise `CallFailed`."""
        try:
            async with asyncio.timeout(timeout_s):
                self._writer.write(_LENGTH.pack(len(frame)) + frame)
                await self._writer.drain()
                return await self._read_frame()
        except (OSError, TimeoutError, EOFError) as error:
            self.close()
            raise CallFailed(f"{self._node}: {_describe_error(error)}") from error

    async def _read_frame(self) -> bytes:
        (length,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
        if length > _MAX_FRAME_BYTES:
            raise OSError(f"a frame of {length} bytes")
        return await self._reader.readexactly(length)

    def close(self) -> None:
        self._writer.close()


def _describe_error(error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, EOFError):
        return "connection closed"
    return str(error)
