"""Lead a node's TCP connections to its helpers through the proxy, without changing what the node sees.

An ordinary proxy accepts every connection, even while the helper is down. A script that waits for the helper's port
would be misled by that. So the proxy gets the first packet of each connection through a packet queue, and connects to
the helper before it lets that packet continue:

    the helper         the node's packet                          the node sees
    accepts            is redirected to the proxy                 a connection
    refuses            goes to the helper, which refuses it too   a refusal
    does not answer    waits, and is dropped                      a timeout

The proxy is in the node's network namespace. So the helper sees the node's address, and partitions still work.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from collections import defaultdict
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from errno import ECONNREFUSED, EHOSTUNREACH, ENETUNREACH, EPERM
from typing import Any

from ..network.nfqueue import DROP, REPEAT, Packet, PacketVerdict, QueueSocket
from ..network.rules import DIRECT_MARK, PROXIED_MARK, PROXY_ADDRESS

Endpoint = tuple[str, int]
Serve = Callable[[socket.socket, socket.socket, str], Coroutine[Any, Any, None]]
"""Carries a connection, given the sockets to the node and to the helper, and the helper's address."""

_SO_ORIGINAL_DST = 80
_SOCKADDR_IN = struct.Struct("!2xH4s8x")
_HEADER_BYTES = 64
"""Enough for the longest IPv4 header, and for the ports that follow it."""
_MAX_WAITING_PACKETS = 4096
_CONNECT_TIMEOUT_S = 10.0
_SPARE_S = 2.0
"""How long a connection to a helper waits for that of the node, which may have given up meanwhile."""
_REFUSALS = (ECONNREFUSED, EHOSTUNREACH, ENETUNREACH, EPERM)

_KEEPALIVE: Sequence[tuple[int, int]] = ((socket.TCP_KEEPIDLE, 5), (socket.TCP_KEEPINTVL, 5), (socket.TCP_KEEPCNT, 127))
"""The node's own probes reach only the proxy. These probes find a helper that has forgotten the connection."""


class Redirection:
    """The proxy's packet queue, and its listening socket on `port`. Create it in a running event loop."""

    def __init__(self, queue_number: int, serve: Serve) -> None:
        self._serve = serve
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._connecting: set[tuple[int, Endpoint]] = set()
        self._spares: defaultdict[Endpoint, list[socket.socket]] = defaultdict(list)
        self._queue = QueueSocket(queue_number, _MAX_WAITING_PACKETS, _HEADER_BYTES)
        self._listener = socket.create_server((PROXY_ADDRESS, 0), backlog=socket.SOMAXCONN)
        self._listener.setblocking(False)
        self.port: int = self._listener.getsockname()[1]
        self._loop.add_reader(self._queue, self._read_packets)
        self._spawn(self._accept_forever())

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run the work. The loop's exception handler gets its error."""
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.remove)
        task.add_done_callback(lambda done: done.cancelled() or done.result())

    def _read_packets(self) -> None:
        for packet in self._queue.receive(_MAX_WAITING_PACKETS):
            self._spawn(self._decide(packet))

    async def _decide(self, packet: Packet) -> None:
        attempt = _read_ports(packet.head)
        _, helper = attempt
        verdict = PacketVerdict(packet.id, DROP, packet.mark)
        if attempt not in self._connecting:  # otherwise the node has repeated the packet that is still waiting
            self._connecting.add(attempt)
            with suppress(TimeoutError):
                spare = await self._connect(helper)
                verdict = PacketVerdict(packet.id, REPEAT, packet.mark | (PROXIED_MARK if spare else DIRECT_MARK))
                if spare is not None:
                    self._spares[helper].append(spare)
                    self._loop.call_later(_SPARE_S, self._close_if_unused, helper, spare)
            self._connecting.remove(attempt)
        self._queue.send_verdicts([verdict])

    async def _connect(self, helper: Endpoint) -> socket.socket | None:
        """Return a connection to the helper; None if it refuses. Raises TimeoutError if it does not answer."""
        connection = socket.socket()
        try:
            connection.setblocking(False)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, DIRECT_MARK)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in (*_KEEPALIVE, (socket.TCP_NODELAY, 1)):
                connection.setsockopt(socket.IPPROTO_TCP, option, value)
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                await self._loop.sock_connect(connection, helper)
        except OSError as error:
            connection.close()
            if isinstance(error, ConnectionError) or error.errno in _REFUSALS:
                return None
            raise
        return connection

    def _close_if_unused(self, helper: Endpoint, spare: socket.socket) -> None:
        if spare in self._spares[helper]:
            self._spares[helper].remove(spare)
            spare.close()

    async def _accept_forever(self) -> None:
        while True:
            with suppress(ConnectionAbortedError):
                node, _ = await self._loop.sock_accept(self._listener)
                self._spawn(self._pair(node))

    async def _pair(self, node: socket.socket) -> None:
        """Give the node's connection one to its helper. All connections to the same port are alike."""
        with node:
            try:
                port, packed = _SOCKADDR_IN.unpack(node.getsockopt(socket.SOL_IP, _SO_ORIGINAL_DST, _SOCKADDR_IN.size))
            except FileNotFoundError:  # the kernel has forgotten a connection that was reset at once
                return
            helper = socket.inet_ntoa(packed), port
            if helper[0] == PROXY_ADDRESS:  # it was not redirected, so something is scanning the ports
                return
            node.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with suppress(TimeoutError):
                connection = self._spares[helper].pop() if self._spares[helper] else await self._connect(helper)
                if connection is not None:
                    await self._serve(node, connection, helper[0])


def _read_ports(head: bytes) -> tuple[int, Endpoint]:
    """Return the source port and the destination of a TCP packet in IPv4."""
    source, destination = struct.unpack_from("!HH", head, 4 * (head[0] & 0xF))
    return source, (socket.inet_ntoa(head[16:20]), destination)
