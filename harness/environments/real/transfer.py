"""Copy files to and from nodes, through their agents."""

from __future__ import annotations

import base64
from pathlib import Path

import msgspec

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real.rpc import AgentCall


class _Chunk(msgspec.Struct):
    """A part of a file in base64, and the offset of the next part; None at the end of the file."""

    data: str
    next: int | None


class FileTransfer:
    """A reader and writer of files, whose names are relative to a node's directory.

    Methods raise `EnvironmentFailure`.
    """

    def __init__(self, call_agent: AgentCall) -> None:
        self._call_agent = call_agent

    async def write_text(self, node: Node, name: str, text: str) -> None:
        await self._call_agent(node, "write", name=name, text=text)

    async def write_bytes(self, node: Node, name: str, data: bytes) -> None:
        await self._call_agent(node, "write_bytes", name=name, data=data)  # JSON has bytes in base64

    async def read(self, node: Node, name: str) -> bytes | None:
        """Return the content of the file; None if it does not exist."""
        if not await self._call_agent(node, "exists", name=name):
            return None
        chunks = [await self._read_chunk(node, name, 0)]
        while (offset := chunks[-1].next) is not None:
            chunks.append(await self._read_chunk(node, name, offset))
        return b"".join(base64.b64decode(chunk.data) for chunk in chunks)

    async def download(self, node: Node, name: str, target: Path) -> None:
        """Copy the file. It is created only once data has arrived, since an empty log would look like a real one."""
        chunk = await self._read_chunk(node, name, 0)
        with target.open("wb") as file:
            file.write(base64.b64decode(chunk.data))
            while chunk.next is not None:
                chunk = await self._read_chunk(node, name, chunk.next)
                file.write(base64.b64decode(chunk.data))

    async def _read_chunk(self, node: Node, name: str, offset: int) -> _Chunk:
        return msgspec.convert(await self._call_agent(node, "read", name=name, offset=offset), _Chunk)
