"""The network of real nodes: connections to them, and which node owns each IP address.

A connection carries frames over TCP, each prefixed with its length in four bytes, big endian. A partition must block
every address of a node, or packets take another route.
"""

from __future__ import annotations

import asyncio
import struct
from collections import Counter
from collections.abc import Collection, Mapping

from splitbrain.harness.agent.network.addresses import Addresses
from splitbrain.harness.environments.base import Node
from splitbrain.harness.nodes.runtime import CallFailed, ConnectFailed

_LENGTH = struct.Struct(">I")
_MAX_FRAME_BYTES = 64 << 20


async def connect(node: Node, address: tuple[str, int], timeout_s: float, is_forwarded: bool = False) -> TcpConnection:
    """Return a new connection to the node. Raises `ConnectFailed`."""
    host, port = address
    try:
        async with asyncio.timeout(timeout_s):
            reader, writer = await asyncio.open_connection(host, port)
    except (OSError, TimeoutError) as error:
        raise ConnectFailed(f"{node} at {host}:{port}: {str(error) or 'timed out'}") from error
    return TcpConnection(node, reader, writer, is_forwarded)


class TcpConnection:
    """A `Connection` over TCP.

    A failed call closes it, because later replies could not be matched to their requests.

    A forwarder cannot refuse a connection for a node that does not listen, so it accepts the connection and closes it.
    If a connection that `is_forwarded` ends before its first reply, the error therefore says `unreachable`. The outcome
    is still indeterminate, since a node that crashes on the request looks the same.
    """

    def __init__(
        self, node: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, is_forwarded: bool = False
    ) -> None:
        self._node = node
        self._reader = reader
        self._writer = writer
        self._has_reached_node = not is_forwarded

    async def call(self, frame: bytes, timeout_s: float) -> bytes:
        """Send a length-prefixed frame and return the reply. On failure, disconnect and raise `CallFailed`."""
        try:
            async with asyncio.timeout(timeout_s):
                self._writer.write(_LENGTH.pack(len(frame)) + frame)
                await self._writer.drain()
                return await self._read_frame()
        except (OSError, TimeoutError, EOFError) as error:
            self.close()
            is_refusal = not self._has_reached_node and isinstance(error, EOFError | ConnectionError)
            problem = "unreachable" if is_refusal else _describe_error(error)
            raise CallFailed(f"{self._node}: {problem}") from error

    async def _read_frame(self) -> bytes:
        (length,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
        self._has_reached_node = True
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


class AddressBook:
    """The `primary` address of each node, and the addresses `discovered` on its machine.

    An address that several machines have, such as the address of Docker's bridge, identifies none of them.
    """

    def __init__(self, primary: Mapping[Node, str], discovered: Mapping[Node, Addresses]) -> None:
        self._primary = primary
        self._discovered = discovered
        machine_counts = Counter(address for addresses in discovered.values() for address in addresses.every)
        self._owners = {
            address: node
            for node, addresses in discovered.items()
            for address in addresses.every
            if machine_counts[address] == 1
        }
        self._owners |= {address: node for node, address in primary.items()}

    def source_addresses(self, nodes: Collection[Node]) -> list[str]:
        """Return every address from which packets of these nodes may come."""
        secondary = (address for address, owner in self._owners.items() if owner in nodes)
        return sorted({*(self._primary[node] for node in nodes), *secondary})

    def probe_addresses(self, node: Node) -> list[str]:
        """Return the addresses to which probes for the node are sent."""
        dual_stack = self._discovered.get(node, Addresses()).dual_stack
        return [self._primary[node], *(address for address in dual_stack if address in self._owners)]

    def owners(self, addresses: Collection[str]) -> set[Node]:
        """Return the nodes that have any of these addresses."""
        return {self._owners[address] for address in addresses if address in self._owners}
