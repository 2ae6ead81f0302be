"""Replace the class `_socket.socket`, on which `socket.socket` is built."""

from __future__ import annotations

import _socket
import errno
import operator
import os
import struct
from _socket import AF_INET, AF_UNIX, MSG_DONTWAIT, MSG_PEEK, MSG_WAITALL, SOCK_DGRAM, SOCK_STREAM, SOL_SOCKET
from collections.abc import Callable, Iterable
from select import POLLERR, POLLHUP, POLLIN, POLLOUT
from typing import Any, Final, TypeVar

from . import channel as channel
from . import endpoints, hosts, scheduler
from .endpoints import BROKEN, CONNECTED, CONNECTING, LISTENING, NEW, Address, Endpoint, build_error

_MAX_DATAGRAM_BYTES: Final = 65_507
_BUFFER_BYTES: Final = 212_992
_TYPE_FLAGS: Final = _socket.SOCK_NONBLOCK | _socket.SOCK_CLOEXEC
_INT = struct.Struct("i")
_LINGER = struct.Struct("ii")

_T = TypeVar("_T")

default_timeout_s: float | None = None


def _keep_open(method: Callable[..., _T]) -> Callable[..., _T]:
    """Keep the socket open until a blocking method returns, as Linux does if another thread closes it meanwhile."""

    def call(socket: Socket, *arguments: Any) -> _T:
        endpoint = socket._require_open()
        if not endpoint.references:  # `os.close` has closed its descriptor
            raise build_error(errno.EBADF)
        endpoint.references += 1
        try:
            return method(socket, *arguments)
        finally:
            endpoints.drop_reference(endpoint)

    return call


class Socket:
    """A virtual socket with the interface of `_socket.socket`.

    Its methods call each other through this class, because subclasses override some of them.
    """

    __slots__ = ("_descriptor", "_endpoint", "_protocol", "_timeout_s")

    def __new__(cls, *arguments: object, **keywords: object) -> Socket:
        socket = object.__new__(cls)
        socket._descriptor = -1
        return socket

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:  # noqa: A002
        channel.require_node()
        if fileno is None:
            family = AF_INET if family == -1 else int(family)
            type = SOCK_STREAM if type == -1 else int(type)  # noqa: A001
            if family == _socket.AF_INET6:  # as on a machine without IPv6, for programs that try it first
                raise build_error(errno.EAFNOSUPPORT)
            if family not in (AF_INET, AF_UNIX) or type & ~_TYPE_FLAGS not in (SOCK_STREAM, SOCK_DGRAM):
                channel.refuse("it opens a socket for a protocol other than TCP and UDP")
            fileno = endpoints.open_descriptor(Endpoint(family, type & ~_TYPE_FLAGS))
        elif not isinstance(endpoints.descriptors.get(fileno), Endpoint):
            os.fstat(fileno)  # raises unless the descriptor is open
            raise build_error(errno.ENOTSOCK)
        self._descriptor: int = fileno
        self._endpoint: Endpoint = endpoints.descriptors[fileno]
        self._protocol = max(0, int(proto))
        self._timeout_s = 0.0 if type != -1 and type & _socket.SOCK_NONBLOCK else default_timeout_s
        self._endpoint.is_nonblocking |= self._timeout_s is not None

    @property
    def family(self) -> int:
        return self._endpoint.family

    @property
    def type(self) -> int:
        return self._endpoint.kind

    @property
    def proto(self) -> int:
        return self._protocol

    @property
    def timeout(self) -> float | None:
        return self._timeout_s

    def __hash__(self) -> int:
        """Return a number that, unlike the object's address, gives sets of sockets the same order in every run."""
        return self._endpoint.id

    def _require_open(self) -> Endpoint:
        if self._descriptor < 0:
            raise build_error(errno.EBADF)
        return self._endpoint

    def _wait_for(self, event: int, flags: int = 0) -> Endpoint:
        """Return the endpoint once it is ready for reading or writing, or has failed."""
        endpoint = self._require_open()
        events = event | POLLERR | POLLHUP
        scheduler.preempt()
        if endpoint.poll_events() & events:
            return endpoint
        if not self._timeout_s and (endpoint.is_nonblocking or flags & MSG_DONTWAIT):
            scheduler.count_busy_work(scheduler.POLL_COST)
            raise build_error(errno.EAGAIN)
        deadline_ns = scheduler.compute_deadline(self._timeout_s)
        while not endpoint.poll_events() & events:
            if scheduler.has_passed(deadline_ns):
                raise TimeoutError("timed out")
            scheduler.wait_in(endpoint.waiters, deadline_ns)
        return self._require_open() if self._timeout_s else endpoint  # with a timeout, CPython makes a second call

    # -- descriptors and options

    def fileno(self) -> int:
        return self._descriptor

    def detach(self) -> int:
        descriptor = self._descriptor
        self._descriptor = -1
        return descriptor

    def close(self) -> None:
        if self._descriptor >= 0:
            endpoints.close_descriptor(Socket.detach(self))

    def __del__(self) -> None:
        if self._descriptor >= 0 and endpoints.descriptors.get(self._descriptor) is self._endpoint:
            Socket.close(self)

    def settimeout(self, seconds: float | None) -> None:
        self._timeout_s = _check_timeout(seconds)
        self._require_open().is_nonblocking = seconds is not None

    def gettimeout(self) -> float | None:
        return self._timeout_s

    def setblocking(self, is_blocking: bool) -> None:
        Socket.settimeout(self, None if is_blocking else 0.0)

    def getblocking(self) -> bool:
        return self._timeout_s != 0

    def setsockopt(self, level: int, option: int, value: int | bytes | None, length: int = 0) -> None:
        endpoint = self._require_open()
        key = (level, option)
        if key == (_socket.IPPROTO_IP, _socket.IP_ADD_MEMBERSHIP):
            channel.refuse("it uses multicast")
        if key in ((SOL_SOCKET, _socket.SO_RCVTIMEO), (SOL_SOCKET, _socket.SO_SNDTIMEO)):
            channel.refuse("it sets SO_RCVTIMEO or SO_SNDTIMEO instead of calling settimeout")
        endpoint.options[key] = int(value) if isinstance(value, int) else bytes(memoryview(value or b""))
        if key == (SOL_SOCKET, _socket.SO_LINGER):
            endpoint.resets_on_close = endpoint.options[key] == _LINGER.pack(1, 0)

    def getsockopt(self, level: int, option: int, length: int = 0) -> int | bytes:
        endpoint = self._require_open()
        value = endpoint.options.get((level, option), 0)
        if level == SOL_SOCKET and option == _socket.SO_ERROR:
            value = endpoint.take_error()
        elif level == SOL_SOCKET and not value:
            value = {
                _socket.SO_TYPE: endpoint.kind,
                _socket.SO_DOMAIN: endpoint.family,
                _socket.SO_ACCEPTCONN: int(endpoint.state == LISTENING),
                _socket.SO_RCVBUF: _BUFFER_BYTES,
                _socket.SO_SNDBUF: _BUFFER_BYTES,
            }.get(option, 0)
        data = (_INT.pack(value) if isinstance(value, int) else value).ljust(length or _INT.size, b"\0")
        return data[:length] if length else _INT.unpack_from(data)[0]

    def getsockname(self) -> Address | str:
        return "" if self._require_open().family == AF_UNIX else self._endpoint.local

    def getpeername(self) -> Address | str:
        endpoint = self._require_open()
        if endpoint.family == AF_UNIX and endpoint.state != NEW:
            return ""
        if endpoint.remote is None or endpoint.state in (CONNECTING, BROKEN):
            raise build_error(errno.ENOTCONN)
        return endpoint.remote

    # -- connections

    def _parse_address(self, address: object) -> Address:
        if self._require_open().family == AF_UNIX:
            channel.refuse("it uses a named Unix socket")
        if not isinstance(address, tuple) or len(address) != 2:
            raise TypeError(f"AF_INET address must be a pair (host, port), not {type(address).__name__}")
        if not 0 <= (port := operator.index(address[1])) <= 0xFFFF:
            raise OverflowError("port must be 0-65535.")
        return hosts.resolve(address[0]), port

    def bind(self, address: object) -> None:
        self._require_open().bind(*self._parse_address(address))

    def listen(self, backlog: int = 0) -> None:
        self._require_open().listen()

    @_keep_open
    def _accept(self) -> tuple[int, Address]:
        if self._require_open().state != LISTENING or self._wait_for(POLLIN).state != LISTENING:
            raise build_error(errno.EINVAL if self._endpoint.kind == SOCK_STREAM else errno.EOPNOTSUPP)
        connection = self._endpoint.queue.popleft()
        return endpoints.open_descriptor(connection), connection.remote

    @_keep_open
    def connect(self, address: object) -> None:
        endpoint = self._require_open()
        destination = self._parse_address(address)
        if endpoint.state == BROKEN:
            endpoint.state = NEW
            raise build_error(endpoint.take_error() or errno.ECONNABORTED)
        if endpoint.state != NEW:
            raise build_error(errno.EALREADY if endpoint.state == CONNECTING else errno.EISCONN)
        endpoint.connect(*destination)
        if endpoint.kind == SOCK_STREAM and endpoint.is_nonblocking and not self._timeout_s:
            raise build_error(errno.EINPROGRESS)
        if endpoint.kind == SOCK_STREAM and self._wait_for(POLLOUT).error:
            endpoint.state = NEW
            endpoint.remote = None
            raise build_error(endpoint.take_error())

    def connect_ex(self, address: object) -> int:
        destination = self._parse_address(address)
        try:
            Socket.connect(self, destination)
        except OSError as error:
            return error.errno or errno.EAGAIN
        return 0

    def shutdown(self, how: int) -> None:
        endpoint = self._require_open()
        if how not in (_socket.SHUT_RD, _socket.SHUT_WR, _socket.SHUT_RDWR):
            raise build_error(errno.EINVAL)
        if endpoint.state == LISTENING:
            return None if how == _socket.SHUT_WR else endpoint.stop_listening()
        if endpoint.kind == SOCK_DGRAM and how != _socket.SHUT_WR:  # it wakes readers even if it fails
            endpoint.receive_end()
        if endpoint.state == CONNECTING:
            return endpoint.fail(errno.ECONNRESET)
        Socket.getpeername(self)
        if how != _socket.SHUT_WR:
            endpoint.receive_end()
        return None if how == _socket.SHUT_RD else endpoint.shut_down_writing()

    # -- sending

    def send(self, data: Any, flags: int = 0) -> int:
        endpoint = self._require_open()
        content = bytes(memoryview(data))
        if flags & _socket.MSG_OOB:
            channel.refuse("it sends out-of-band data")
        if endpoint.kind == SOCK_DGRAM:
            if endpoint.remote is None and endpoint.state != CONNECTED:
                raise build_error(errno.EDESTADDRREQ)
            return self._send_datagram(content, endpoint.remote or endpoint.local)
        if endpoint.state != LISTENING:
            self._wait_for(POLLOUT, flags)
        scheduler.count_busy_work(1)
        if endpoint.state != CONNECTED or endpoint.is_write_closed:
            raise build_error(endpoint.take_error() or errno.EPIPE)
        if content:
            endpoint.send_data(content)
        return len(content)

    def sendall(self, data: Any, flags: int = 0) -> None:
        Socket.send(self, data, flags)

    def sendto(self, data: Any, *flags_and_address: object) -> int:
        if len(flags_and_address) not in (1, 2):
            raise TypeError("sendto() takes 2 or 3 arguments")
        if self._require_open().kind == SOCK_STREAM:
            return Socket.send(self, data)
        return self._send_datagram(bytes(memoryview(data)), self._parse_address(flags_and_address[-1]))

    def sendmsg(
        self, buffers: Iterable[Any], ancdata: Iterable[object] = (), flags: int = 0, address: object = None
    ) -> int:
        if list(ancdata):
            channel.refuse("it sends ancillary data")
        data = b"".join(buffers)
        return Socket.send(self, data, flags) if address is None else Socket.sendto(self, data, address)

    def _send_datagram(self, data: bytes, destination: Address) -> int:
        if len(data) > _MAX_DATAGRAM_BYTES and self._endpoint.family == AF_INET:
            raise build_error(errno.EMSGSIZE)
        scheduler.preempt()
        scheduler.count_busy_work(1)
        if self._endpoint.error:
            raise build_error(self._endpoint.take_error())
        self._endpoint.send_datagram(data, destination)
        return len(data)

    # -- receiving

    @_keep_open
    def recvmsg(self, size: int, ancillary_size: int = 0, flags: int = 0) -> tuple[bytes, list[Any], int, Any]:
        endpoint = self._require_open()
        if size < 0:
            raise ValueError("negative buffersize in recv")
        if flags & ~(MSG_PEEK | MSG_DONTWAIT | MSG_WAITALL | _socket.MSG_NOSIGNAL):
            channel.refuse(f"it passes the flags {flags:#x} to recv")
        if endpoint.kind == SOCK_STREAM:
            return self._receive_from_stream(size, flags), [], 0, None
        if self._wait_for(POLLIN, flags).error:
            raise build_error(endpoint.take_error())
        if not endpoint.queue:
            return b"", [], 0, None
        data, source = endpoint.queue[0] if flags & MSG_PEEK else endpoint.queue.popleft()
        return data[:size], [], _socket.MSG_TRUNC if len(data) > size else 0, source

    def _receive_from_stream(self, size: int, flags: int) -> bytes:
        endpoint = self._endpoint
        if not size:
            return b""
        if endpoint.state in (NEW, LISTENING):
            raise build_error(errno.ENOTCONN)
        self._wait_for(POLLIN, flags)
        if flags & MSG_WAITALL and not (endpoint.is_nonblocking or flags & MSG_DONTWAIT):
            while len(endpoint.data) < size and not endpoint.is_read_closed:
                scheduler.wait_in(endpoint.waiters, None)
        data = bytes(endpoint.data[:size])
        if not data and endpoint.error not in (0, errno.EPIPE):
            raise build_error(endpoint.take_error())
        if flags & MSG_PEEK or not data:
            scheduler.count_busy_work(scheduler.POLL_COST)
        else:
            del endpoint.data[:size]
        return data

    def recv(self, size: int, flags: int = 0) -> bytes:
        return Socket.recvmsg(self, size, 0, flags)[0]

    def recvfrom(self, size: int, flags: int = 0) -> tuple[bytes, Any]:
        return Socket.recvmsg(self, size, 0, flags)[::3]

    def recvfrom_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> tuple[int, Any]:
        with memoryview(buffer) as original, original.cast("B") as view:
            if view.readonly:
                raise TypeError("the buffer must be writable")
            if nbytes > len(view):
                raise ValueError("buffer too small for requested bytes")
            data, _, _, source = Socket.recvmsg(self, nbytes or len(view), 0, flags)
            view[: len(data)] = data
        return len(data), source

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        return Socket.recvfrom_into(self, buffer, nbytes, flags)[0]

    def recvmsg_into(self, buffers: Iterable[Any], ancillary_size: int = 0, flags: int = 0) -> tuple[Any, ...]:
        views = [memoryview(buffer).cast("B") for buffer in buffers]
        data, *rest = Socket.recvmsg(self, sum(map(len, views)), 0, flags)
        offset = 0
        for view in views:
            part = data[offset : offset + len(view)]
            view[: len(part)] = part
            offset += len(part)
        return offset, *rest


def _check_timeout(seconds: float | None) -> float | None:
    if seconds is not None and not seconds >= 0:
        raise ValueError("Timeout value out of range")
    return None if seconds is None else float(seconds)


def _set_default_timeout(seconds: float | None) -> None:
    global default_timeout_s
    channel.require_node()
    default_timeout_s = _check_timeout(seconds)


def _create_pair(family: int = AF_UNIX, kind: int = SOCK_STREAM, protocol: int = 0) -> tuple[Socket, Socket]:
    if family != AF_UNIX:
        raise build_error(errno.EOPNOTSUPP)
    first = Socket(family, kind)
    second = Socket(family, kind)
    endpoints.join(first._endpoint, second._endpoint)
    return first, second


def install() -> None:
    vars(_socket).update(
        socket=Socket,
        SocketType=Socket,
        socketpair=_create_pair,
        close=endpoints.close_descriptor,
        has_ipv6=False,
        getdefaulttimeout=lambda: default_timeout_s,
        setdefaulttimeout=_set_default_timeout,
    )
