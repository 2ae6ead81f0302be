"""The kernel's side of sockets: descriptors, ports, receive buffers and connection states.

The harness carries data between processes. Within a process it arrives at once, as it does on a loopback device.
"""

from __future__ import annotations

import errno
import fcntl
import os
from _socket import AF_UNIX, SOCK_DGRAM, SOCK_STREAM
from collections import deque
from itertools import count
from select import POLLERR, POLLHUP, POLLIN, POLLOUT, POLLRDHUP
from typing import Any, Final

from . import channel as channel
from . import scheduler
from .protocol import ANY_HOST, FIRST_VIRTUAL_FD, HARNESS_SOCKET_ID, PLACEHOLDER_FD, is_loopback

Address = tuple[str, int]

LOOPBACK: Final = "127.0.0.1"
NEW, LISTENING, CONNECTING, CONNECTED, BROKEN = range(5)
_EPHEMERAL_PORTS: Final = range(32768, 61000)

close_for_real = os.close
real_fcntl = fcntl.fcntl

own_address = LOOPBACK
descriptors: dict[int, Any] = {}
"""The endpoints and epoll instances, by descriptor."""
pollers: list[scheduler.Thread] = []
"""The threads that wait for several descriptors. Any event wakes all of them."""

_by_id: dict[int, Endpoint] = {}
_by_port: dict[tuple[int, int], Endpoint] = {}
_ids = count(1)
_port_numbers = count()


def build_error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


def open_descriptor(target: Any) -> int:
    """Return the lowest free descriptor, as Linux does: some bugs need a number to be used again."""
    channel.require_node()
    descriptor = real_fcntl(PLACEHOLDER_FD, fcntl.F_DUPFD_CLOEXEC, FIRST_VIRTUAL_FD)
    descriptors[descriptor] = target
    target.references += 1
    return descriptor


def close_descriptor(descriptor: int) -> None:
    """Close a virtual or a real descriptor."""
    close_for_real(descriptor)
    if (target := descriptors.pop(descriptor, None)) is not None:
        drop_reference(target)


def drop_reference(target: Any) -> None:
    target.references -= 1
    if not target.references and not channel.is_forked_child:  # the parent still has it open
        target.release()


class Endpoint:
    """A socket. It may have several descriptors. `peer` is the other end of its connection, if that is in this process.

    `queue` holds the datagrams that have arrived, each with its source, or the connections that wait to be accepted.
    """

    def __init__(self, family: int, kind: int, identifier: int | None = None) -> None:
        self.family = family
        self.kind = kind
        self.id = next(_ids) if identifier is None else identifier
        self.state = NEW
        self.error = 0
        self.references = 0
        self.local: Address = ANY_HOST, 0
        self.remote: Address | None = None
        self.peer: Endpoint | None = None
        self.data = bytearray()
        self.queue: deque[Any] = deque()
        self.is_read_closed = self.is_write_closed = self.is_nonblocking = self.resets_on_close = False
        self.options: dict[tuple[int, int], int | bytes] = {}
        self.waiters: list[scheduler.Thread] = []
        _by_id[self.id] = self

    def poll_events(self) -> int:
        """Return the events that `poll` would report."""
        events = POLLIN if self.data or self.queue else 0
        if self.is_read_closed:
            events |= POLLIN | POLLRDHUP | (POLLHUP if self.is_write_closed else 0)
        if self.error:
            events |= POLLERR
        if self.state == NEW and self.kind == SOCK_STREAM:
            events |= POLLHUP
        return events if self.state in (LISTENING, CONNECTING) else events | POLLOUT

    def wake_waiters(self) -> None:
        for thread in (*self.waiters, *pollers):
            scheduler.wake(thread)

    def take_error(self) -> int:
        error = self.error
        self.error = 0
        return error

    # -- what the program does

    def bind(self, host: str, port: int) -> None:
        if self.local[1]:
            raise build_error(errno.EINVAL)
        if host != own_address and not is_loopback(host):
            raise build_error(errno.EADDRNOTAVAIL)
        port = port or _find_free_port(self.kind)
        if _by_port.setdefault((self.kind, port), self) is not self:
            raise build_error(errno.EADDRINUSE)
        self.local = host, port
        if self.kind == SOCK_DGRAM:
            channel.emit("bind", self.kind, host, port, self.id)

    def listen(self) -> None:
        if self.kind != SOCK_STREAM or self.state not in (NEW, LISTENING):
            raise build_error(errno.EINVAL if self.kind == SOCK_STREAM else errno.EOPNOTSUPP)
        if self.state == NEW:
            self._bind_implicitly()
            self.state = LISTENING
            channel.emit("bind", self.kind, *self.local, self.id)

    def connect(self, host: str, port: int) -> None:
        """Begin to connect. The outcome arrives as a change of `state`."""
        self._bind_implicitly()
        self.remote = LOOPBACK if host == ANY_HOST else host, port
        self.local = self._choose_source(host)
        if self.kind == SOCK_DGRAM:
            return
        self.state = CONNECTING
        self.is_read_closed = False
        self.is_write_closed = False
        if (listener := _find_receiver(self.kind, host, port)) is None:
            channel.emit("connect", self.id, self.local, self.remote)
        else:
            join(self, listener.add_connection(None, self.remote, self.local))

    def send_data(self, data: bytes) -> None:
        if self.peer is not None:
            self.peer.receive_data(data)
        else:
            channel.emit("send", self.id, data)

    def send_datagram(self, data: bytes, destination: Address) -> None:
        if self.id == HARNESS_SOCKET_ID:
            channel.emit("message", data)
        elif self.peer is not None:
            self.peer.receive_datagram(data, None)
        else:
            self._bind_implicitly()
            source = self._choose_source(destination[0])
            if (receiver := _find_receiver(self.kind, *destination)) is None:
                channel.emit("datagram", source, destination, data)
            elif receiver.remote in (None, source):
                receiver.receive_datagram(data, source)
            else:
                self.receive_port_unreachable(destination)

    def shut_down_writing(self) -> None:
        if not self.is_write_closed:
            self.is_write_closed = True
            if self.peer is not None:
                self.peer.receive_end()
            elif self.kind == SOCK_STREAM:
                channel.emit("shutdown", self.id)

    def stop_listening(self) -> None:
        channel.emit("unbind", self.kind, self.local[1])
        self.state = NEW
        while self.queue:
            connection = self.queue.popleft()
            connection.resets_on_close = True
            connection.release()
        self.wake_waiters()

    def release(self) -> None:
        """Close the socket, after its last descriptor was closed. Unread data resets the connection."""
        del _by_id[self.id]
        if self.state == LISTENING:
            self.stop_listening()
        elif self.kind == SOCK_DGRAM and self.local[1]:
            channel.emit("unbind", self.kind, self.local[1])
        elif self.kind == SOCK_STREAM and self.state != NEW:
            self._close_connection(is_reset=bool(self.data) or self.resets_on_close)
        if _by_port.get((self.kind, self.local[1])) is self:
            del _by_port[self.kind, self.local[1]]

    def _close_connection(self, is_reset: bool) -> None:
        if self.peer is None:
            channel.emit("close", self.id, is_reset)
        elif is_reset:
            self.peer.fail(errno.ECONNRESET)
        else:
            self.peer.is_write_closed |= self.family == AF_UNIX
            self.peer.receive_end()

    def _bind_implicitly(self) -> None:
        if not self.local[1]:
            self.bind(ANY_HOST, 0)

    def _choose_source(self, destination_host: str) -> Address:
        host, port = self.local
        if host == ANY_HOST:
            host = LOOPBACK if is_loopback(destination_host) else own_address
        return host, port

    # -- what arrives

    def add_connection(self, identifier: int | None, local: Address, remote: Address) -> Endpoint:
        connection = Endpoint(self.family, self.kind, identifier)
        connection.state = CONNECTED
        connection.local = local
        connection.remote = remote
        connection.options = dict(self.options)
        self.queue.append(connection)
        self.wake_waiters()
        return connection

    def complete_connection(self) -> None:
        self.state = CONNECTED
        self.wake_waiters()

    def receive_data(self, data: bytes) -> None:
        if self.id in _by_id:
            self.data += data
            self.wake_waiters()
        elif self.peer is not None:
            self.peer.fail(errno.ECONNRESET)

    def receive_datagram(self, data: bytes, source: Address | None) -> None:
        if source is None or self.remote in (None, source):
            self.queue.append((data, source))
            self.wake_waiters()

    def receive_port_unreachable(self, destination: Address) -> None:
        """Note that nothing listens where a datagram was sent. Only a connected socket learns of that."""
        if self.remote == destination:
            self.error = errno.ECONNREFUSED
            self.wake_waiters()

    def receive_end(self) -> None:
        self.is_read_closed = True
        self.wake_waiters()

    def fail(self, error: int) -> None:
        """Break the connection. Linux reports a reset that follows the end of the stream as EPIPE."""
        if self.state != BROKEN:
            self.error = errno.EPIPE if self.is_read_closed else error
            self.state = BROKEN
            self.is_read_closed = self.is_write_closed = True
            self.wake_waiters()


def join(first: Endpoint, second: Endpoint) -> None:
    """Connect two endpoints of this process."""
    first.peer = second
    second.peer = first
    first.state = second.state = CONNECTED


def _find_free_port(kind: int) -> int:
    for _ in _EPHEMERAL_PORTS:
        port = _EPHEMERAL_PORTS[next(_port_numbers) % len(_EPHEMERAL_PORTS)]
        if (kind, port) not in _by_port:
            return port
    raise build_error(errno.EADDRNOTAVAIL)


def _find_receiver(kind: int, host: str, port: int) -> Endpoint | None:
    """Return the socket of this process that gets what is sent to the address, if there is one."""
    endpoint = _by_port.get((kind, port))
    if endpoint is None or (kind == SOCK_STREAM and endpoint.state != LISTENING):
        return None
    is_own = host == own_address or is_loopback(host)
    return endpoint if is_own and endpoint.local[0] in (ANY_HOST, LOOPBACK if host == ANY_HOST else host) else None


def _handle_input(method: str, identifier: int, *arguments: object) -> None:
    """Pass an input from the harness to a socket, unless the program has closed that meanwhile."""
    endpoint = _by_id.get(identifier)
    if method == "add_connection" and (endpoint is None or endpoint.state != LISTENING):
        channel.emit("close", arguments[0], True)
    elif endpoint is not None:
        getattr(endpoint, method)(*arguments)


def start(address: str, seed: int, has_harness_socket: bool) -> None:
    """Give a new process its address. Its ephemeral ports begin at a random one, as they do on Linux."""
    global own_address, _port_numbers
    own_address = address
    _port_numbers = count(seed % len(_EPHEMERAL_PORTS))
    scheduler.input_handlers["socket"] = _handle_input
    if has_harness_socket:
        endpoint = Endpoint(AF_UNIX, SOCK_DGRAM, HARNESS_SOCKET_ID)
        endpoint.state = CONNECTED
        open_descriptor(endpoint)
