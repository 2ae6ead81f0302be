"""Replace the functions of `os` and `fcntl` that take a descriptor, so that they also work on virtual sockets."""

from __future__ import annotations

import _socket
import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from select import POLLIN
from typing import Any, Final

from . import channel as channel
from . import endpoints, polling
from .endpoints import descriptors
from .patching import replace_functions
from .sockets import Socket

_FIONREAD: Final = 0x541B
_real = dict(vars(os))
_real_ioctl = fcntl.ioctl


@contextmanager
def _borrow_socket(descriptor: int) -> Iterator[Socket]:
    """Yield a socket object without a timeout, which leaves the descriptor as it is."""
    socket = Socket.__new__(Socket)
    socket._descriptor = descriptor
    socket._endpoint = descriptors[descriptor]
    socket._timeout_s = None
    try:
        yield socket
    finally:
        socket.detach()


def _read(descriptor: int, size: int) -> Any:
    if descriptor in descriptors:
        with _borrow_socket(descriptor) as socket:
            return socket.recv(size)
    _wait_until_readable(descriptor)
    return _real["read"](descriptor, size)


def _read_eventfd(fd: int) -> Any:
    _wait_until_readable(fd)
    return _real["eventfd_read"](fd)


def _wait_until_readable(descriptor: int) -> None:
    """Let other threads run while a real pipe is empty. Files are always readable."""
    if _real["get_blocking"](descriptor) and not polling.is_readable(descriptor):
        polling.wait_until_ready(lambda: {descriptor: POLLIN}, None)


def _write(descriptor: int, data: bytes) -> Any:
    if descriptor in descriptors:
        with _borrow_socket(descriptor) as socket:
            return socket.send(data)
    return _real["write"](descriptor, data)


def _send_file(out_fd: int, in_fd: int, offset: int | None, count: int) -> Any:
    if out_fd not in descriptors:
        return _real["sendfile"](out_fd, in_fd, offset, count)
    return _write(out_fd, _real["read"](in_fd, count) if offset is None else os.pread(in_fd, count, offset))


def _duplicate(descriptor: int) -> Any:
    target = descriptors.get(descriptor)
    return _real["dup"](descriptor) if target is None else endpoints.open_descriptor(target)


def _duplicate_to(fd: int, fd2: int, inheritable: bool = True) -> Any:
    if fd in descriptors or fd2 in descriptors:
        channel.refuse("it calls dup2 on a socket")
    return _real["dup2"](fd, fd2, inheritable)


def _is_blocking(descriptor: int) -> bool:
    return not _control_file(descriptor, fcntl.F_GETFL) & os.O_NONBLOCK


def _set_blocking(descriptor: int, is_blocking: bool) -> None:
    if descriptor in descriptors:
        descriptors[descriptor].is_nonblocking = not is_blocking
    else:
        _real["set_blocking"](descriptor, is_blocking)


def _control_file(file: Any, command: int, argument: Any = 0) -> Any:
    target = descriptors.get(polling.to_descriptor(file))
    if isinstance(target, endpoints.Endpoint) and command == fcntl.F_GETFL:
        return os.O_RDWR | (os.O_NONBLOCK if target.is_nonblocking else 0)
    if isinstance(target, endpoints.Endpoint) and command == fcntl.F_SETFL:
        target.is_nonblocking = bool(argument & os.O_NONBLOCK)
        return 0
    return endpoints.real_fcntl(file, command, argument)


def _control_device(file: Any, request: int, argument: Any = 0, may_mutate: bool = True) -> Any:
    if (target := descriptors.get(polling.to_descriptor(file))) is None:
        return _real_ioctl(file, request, argument, may_mutate)
    if request != _FIONREAD:
        channel.refuse(f"it makes the ioctl {request:#x} on a socket")
    result = struct.pack("i", len(target.queue[0][0] if target.queue else target.data))
    if isinstance(argument, bytes | str) or not may_mutate:
        return result
    memoryview(argument).cast("B")[: len(result)] = result
    return 0


def install() -> None:
    replacements = {
        "read": _read,
        "write": _write,
        "eventfd_read": _read_eventfd,
        "sendfile": _send_file,
        "close": endpoints.close_descriptor,
        "dup": _duplicate,
        "dup2": _duplicate_to,
        "get_blocking": _is_blocking,
        "set_blocking": _set_blocking,
    }
    replace_functions(os, replacements)
    replace_functions(fcntl, {"fcntl": _control_file, "ioctl": _control_device})
    replace_functions(_socket, {"dup": _duplicate})
