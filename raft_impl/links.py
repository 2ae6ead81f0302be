"""The connections that this node dials to its peers, and the connections that peers and clients dial to it.

Requests travel on the connection that their sender dialled, and replies return on the same connection. A sender that
hears nothing for about two heartbeats drops the connection and dials again: after a network cut an old TCP connection
takes seconds to recover, while a new connection works at once. Raft resends whatever was lost.
"""

import asyncio
import socket
from typing import Protocol, cast

from splitbrain.raft_impl import codec
from splitbrain.raft_impl.types import Address, Hello, Message, Reply, Request, StatusRequest

PEER_BUFFER_BYTES = 8 * 1024 * 1024
CLIENT_BUFFER_BYTES = 64 * 1024 * 1024


class Receiver(Protocol):
    """A handler of what arrives on all connections."""

    def on_message(self, source: str, message: Message) -> None: ...

    def on_request(self, token: int, request: Request) -> None: ...

    def on_status(self, connection: "Incoming", request: StatusRequest) -> None: ...

    def on_metrics(self, connection: "Incoming") -> None: ...

    def on_connected(self, connection: "Incoming") -> int: ...

    def on_hello(self, connection: "Incoming", hello: Hello) -> None: ...

    def on_closed(self, connection: "Incoming") -> None: ...

    def on_event(self, name: str, **fields: object) -> None: ...


def _tune(transport: asyncio.Transport) -> None:
    """Send small frames at once, and notice eventually when the other machine is gone."""
    connection: socket.socket = transport.get_extra_info("socket")
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def _share_source_port(transport: asyncio.Transport) -> None:
    """Let a server listen on the port that the kernel chose for a dialled connection.

    It may be the port of a node on this machine that is down or still starting. That node could otherwise not start
    until a minute after the connection has ended.
    """
    connection: socket.socket = transport.get_extra_info("socket")
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


class Incoming(asyncio.Protocol):
    """A connection that somebody dialled to this node: a client, a peer once it has said hello, or Prometheus."""

    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._reader = codec.FrameReader()
        self._transport: asyncio.Transport | None = None
        self.peer: str | None = None
        self.token = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        _tune(self._transport)
        self.token = self._receiver.on_connected(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._receiver.on_closed(self)

    def data_received(self, data: bytes) -> None:
        if data.startswith(b"GET "):  # as the length of a frame, that would exceed every limit
            self._receiver.on_metrics(self)
            self.close()
            return
        try:
            for body in self._reader.feed(data):
                self._receive(body)
        except codec.FrameError as error:
            self._receiver.on_event("bad_frame", peer=self.peer, error=str(error))
            if self.peer is None:
                self.write(codec.frame(Reply(0, False, error="bad_request", definite=True, message=str(error))))
            self.close()

    def _receive(self, body: bytes) -> None:
        if self.peer is not None:
            self._receiver.on_message(self.peer, codec.decode_message(body))
            return
        incoming = codec.decode_incoming(body)
        if isinstance(incoming, Request):
            self._receiver.on_request(self.token, incoming)
        elif isinstance(incoming, StatusRequest):
            self._receiver.on_status(self, incoming)
        else:
            self._receiver.on_hello(self, incoming)
            self.peer = incoming.node

    def write(self, data: bytes) -> bool:
        """Send frames; return False if the connection is gone. A client that never reads its replies is dropped."""
        if self._transport is None or self._transport.is_closing():
            return False
        if self._transport.get_write_buffer_size() > CLIENT_BUFFER_BYTES:
            self._transport.abort()
            return False
        self._transport.write(data)
        return True

    def close(self) -> None:
        """Close once everything written has been sent."""
        if self._transport is not None:
            self._transport.close()


class _Dialled(asyncio.Protocol):
    """One connection of a `PeerLink`."""

    def __init__(self, link: "PeerLink") -> None:
        self._link = link
        self._reader = codec.FrameReader()
        self.lost = asyncio.get_running_loop().create_future()
        self.transport: asyncio.Transport | None = None
        self.awaiting = False  # something was sent, and nothing has arrived since
        self.checks = 0  # how often that was found to be so

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        _tune(self.transport)
        _share_source_port(self.transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport = None
        if not self.lost.done():  # otherwise the link is being closed and nobody waits
            self.lost.set_result(None)

    def data_received(self, data: bytes) -> None:
        self.awaiting = False
        try:
            for body in self._reader.feed(data):
                self._link.received(codec.decode_message(body))
        except codec.FrameError as error:
            self._link.receiver.on_event("bad_frame", peer=self._link.peer, error=str(error))
            self.abort()

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()


class PeerLink:
    """The way to one peer: at most one connection, dialled again whenever it is lost.

    Its source address is `local_host`, so that packet filters can identify the traffic between two nodes.
    """

    def __init__(
        self,
        receiver: Receiver,
        hello: Hello,
        peer: str,
        address: Address,
        local_host: str | None,
        heartbeat_s: float,
        tick_s: float,
    ) -> None:
        self.receiver = receiver
        self.peer = peer
        self._hello = codec.frame(hello)
        self._address = address
        self._local = None if local_host is None else (local_host, 0)
        self._pause_s = heartbeat_s
        self._patience = round(2.5 * heartbeat_s / tick_s)
        self._dial_timeout_s = 4 * heartbeat_s
        self._connection: _Dialled | None = None
        self._loop = asyncio.get_running_loop()
        self._task = self._loop.create_task(self._keep_dialling())

    def received(self, message: Message) -> None:
        """Pass on a reply from the peer."""
        self.receiver.on_message(self.peer, message)

    def write(self, data: bytes) -> None:
        """Send frames, or drop them if there is no connection or it is congested: Raft resends."""
        connection = self._connection
        if connection is None or connection.transport is None or connection.transport.is_closing():
            return
        if connection.transport.get_write_buffer_size() > PEER_BUFFER_BYTES:
            return
        connection.transport.write(data)
        if not connection.awaiting:
            connection.awaiting = True
            connection.checks = 0

    def check_silence(self) -> None:
        """Drop the connection if a request has been unanswered for too long. Called once per tick.

        Counts calls rather than time: after this process itself was held up, an answer may be waiting to be read.
        """
        connection = self._connection
        if connection is None or not connection.awaiting:
            return
        connection.checks += 1
        if connection.checks > self._patience:
            connection.abort()

    def abandon(self) -> None:
        """Stop dialling and drop the connection, without waiting for either."""
        self._task.cancel()
        if self._connection is not None:
            self._connection.abort()

    async def close(self) -> None:
        """Stop dialling and drop the connection."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
        if self._connection is not None:
            self._connection.abort()

    async def _keep_dialling(self) -> None:
        while True:
            try:
                async with asyncio.timeout(self._dial_timeout_s):  # unlike wait_for, it never swallows a cancellation
                    connection = await self._dial()
            except (OSError, TimeoutError):
                await asyncio.sleep(self._pause_s)
                continue
            self._connection = connection
            self.receiver.on_event("link_up", peer=self.peer)
            await connection.lost
            self._connection = None
            self.receiver.on_event("link_down", peer=self.peer)
            await asyncio.sleep(self._pause_s)

    async def _dial(self) -> _Dialled:
        host, port = self._address
        _, connection = await self._loop.create_connection(lambda: _Dialled(self), host, port, local_addr=self._local)
        if connection.transport is not None:
            connection.transport.write(self._hello)
        return connection
