"""Carry the bytes of one connection between a node and a helper, and carry out a disturbance of one request.

Each direction has at most one chunk in memory. The next chunk is read only when the last has been sent, so a large body
takes no more memory than a small one, and a slow receiver slows its sender down, as it would without the proxy.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import suppress

from ..measurements import KILLED
from .names import AFTER, BEFORE, ERROR, LATE, RequestPoint
from .points import Disturbance, Hold, RequestPoints
from .protocols import HEAD_BYTES, Opaque, Protocol, Request, detect_protocol

CHUNK_BYTES = 1 << 16

_QUIET_S = 0.05
"""A request is complete once its sender has been silent for this long."""
_MAX_REQUEST_S = 1.0
_LATE_REPLY_S = 3.0
_HTTP_ERROR = b"HTTP/1.1 500 Internal Server Error\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
_TCP_ESTABLISHED = 1


class _DisturbedError(Exception):
    """The request has met a disturbance. `chunk` has the bytes that were held back."""

    def __init__(self, disturbance: Disturbance, chunk: bytes) -> None:
        self.disturbance = disturbance
        self.chunk = chunk


class Connection:
    """A connection of the node to the helper of that name. It owns both sockets, which must not block."""

    def __init__(self, node: socket.socket, helper: socket.socket, name: str, points: RequestPoints) -> None:
        self._node = node
        self._helper = helper
        self._name = name
        self._points = points
        self._loop = asyncio.get_running_loop()
        self._protocol: Protocol | None = None
        self._has_helper_spoken = True
        self._request: Request | None = None
        """The request that the helper has yet to answer."""
        self._context = ""

    async def run(self) -> None:
        """Carry both directions until they have ended, and close the sockets."""
        tasks = [asyncio.create_task(self._carry_requests()), asyncio.create_task(self._carry_replies())]
        with self._node, self._helper:
            try:
                await _wait_for_all(tasks)
            except _DisturbedError as error:
                with suppress(OSError):  # either side may have given up meanwhile
                    await self._disturb(error.disturbance, error.chunk)
                error.disturbance.is_done = True
            except OSError:  # pass the reset on
                _reset(self._node)
                _reset(self._helper)

    async def _carry_requests(self) -> None:
        is_body_due = False
        while chunk := await self._receive(self._node):
            is_new = self._has_helper_spoken
            if is_new:
                self._has_helper_spoken = False
                self._begin_request(chunk[:HEAD_BYTES])
            # Headers that ask for consent change nothing, so the point of such a request comes before its body.
            is_at_point = is_new or is_body_due
            is_body_due = is_new and self._request is not None and self._request.awaits_consent
            if is_at_point and not is_body_due and self._request and (hold := self._reach(BEFORE, self._request)):
                await self._wait_at(hold, chunk)
            try:
                await self._loop.sock_sendall(self._helper, chunk)
            except OSError:  # the helper may have answered before it hung up, so let the other direction end first
                return
        with suppress(OSError):
            self._helper.shutdown(socket.SHUT_WR)

    async def _carry_replies(self) -> None:
        while chunk := await self._receive(self._helper):
            request, protocol = self._request, self._protocol
            head = chunk[:HEAD_BYTES]
            if protocol is None or request is None:
                self._has_helper_spoken = True
            elif not protocol.is_interim(head):
                self._request = None
                self._has_helper_spoken = True
                if protocol.shows_effect(head) and (hold := self._reach(AFTER, request)):
                    await self._wait_at(hold, chunk)
            await self._loop.sock_sendall(self._node, chunk)
        self._node.shutdown(socket.SHUT_WR)

    async def _receive(self, sender: socket.socket) -> bytes:
        chunk = await self._loop.sock_recv(sender, CHUNK_BYTES)
        if len(chunk) == CHUNK_BYTES:  # a steady stream never has to wait, and would starve all other connections
            await asyncio.sleep(0)
        return chunk

    def _begin_request(self, head: bytes) -> None:
        self._protocol = self._protocol or detect_protocol(head)
        self._request = self._protocol.read_request(head) if self._protocol else None
        if self._request is not None:
            self._context = self._points.advance_context(RequestPoint(BEFORE, self._name, self._request.name))

    def _reach(self, moment: str, request: Request) -> Hold | None:
        return self._points.reach(RequestPoint(moment, self._name, request.name), self._context, request.summary)

    async def _wait_at(self, hold: Hold, chunk: bytes) -> None:
        """Return once the chunk may be sent on. Raises OSError if the node was killed, which loses the chunk."""
        try:
            disturbance = await asyncio.shield(hold.ended)
        except asyncio.CancelledError:  # the other direction has ended the connection, so nothing is held any more
            hold.abandon()
            raise
        if disturbance is not None:
            raise _DisturbedError(disturbance, chunk)
        if hold.state == KILLED and not _is_established(self._node):  # a fault may have killed only another role
            raise ConnectionResetError

    async def _disturb(self, disturbance: Disturbance, chunk: bytes) -> None:
        """Do what the outcome needs before the sockets are closed."""
        if disturbance.outcome == LATE:
            await self._deliver_late(disturbance, chunk)
        elif str(disturbance.point).startswith(AFTER):
            disturbance.reply = self._summarize_reply(chunk)
            if disturbance.outcome == ERROR:
                await self._loop.sock_sendall(self._node, _HTTP_ERROR)

    async def _deliver_late(self, disturbance: Disturbance, chunk: bytes) -> None:
        """Keep back only the last chunk of the request, without which the helper cannot act on it."""
        with suppress(TimeoutError, ConnectionResetError):
            async with asyncio.timeout(_MAX_REQUEST_S):
                while more := await asyncio.wait_for(self._receive(self._node), _QUIET_S):
                    chunk += more
                    if len(chunk) > CHUNK_BYTES:
                        earlier, chunk = chunk[: -len(more)], b""  # after a timeout here, the rest must not follow
                        await self._loop.sock_sendall(self._helper, earlier)
                        chunk = more
        _reset(self._node)
        await asyncio.sleep(disturbance.delay_s)
        async with asyncio.timeout(_LATE_REPLY_S):
            await self._loop.sock_sendall(self._helper, chunk)
            if reply := await self._receive(self._helper):
                disturbance.reply = self._summarize_reply(reply)

    def _summarize_reply(self, chunk: bytes) -> str:
        return (self._protocol or Opaque()).summarize_reply(chunk[:HEAD_BYTES])


async def _wait_for_all(tasks: list[asyncio.Task[None]]) -> None:
    """Wait until all tasks have ended. If one fails, cancel the others, and raise its error. A disturbance wins."""
    await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    for task in tasks:
        task.cancel()
    errors = [error for error in await asyncio.gather(*tasks, return_exceptions=True) if isinstance(error, Exception)]
    if errors:
        raise min(errors, key=lambda error: isinstance(error, OSError))


def _reset(connection: socket.socket) -> None:
    with suppress(OSError):  # it is closed already
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def _is_established(connection: socket.socket) -> bool:
    return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == _TCP_ESTABLISHED
