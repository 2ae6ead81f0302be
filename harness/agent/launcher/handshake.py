"""A daemon's side of the handshake that launch.c describes. `ConnectionError` means that the launcher was killed."""

from __future__ import annotations

import errno
import os
import platform
import select
import socket
import struct
from pathlib import Path

from . import launch_aarch64, launch_x86_64
from .seccomp import INSTRUCTION

# The launcher finds the socket beside its own file.
EXECUTABLE = "launch"
LAUNCH_SOCKET = "launch.sock"

EXECUTABLES = {"x86_64": launch_x86_64.CODE, "aarch64": launch_aarch64.CODE}

_WORD = struct.Struct("=I")
"""A count or an error number."""
_MAX_DESCRIPTORS = 2


class FilterError(OSError):
    """An error for a launcher that has no filter, and exits without waiting for a result."""


def write_executable(directory: Path) -> None:
    path = directory / EXECUTABLE
    temporary = path.with_suffix(".tmp")  # because an earlier launcher may be running, and cannot be overwritten
    temporary.write_bytes(EXECUTABLES[platform.machine()])
    temporary.chmod(0o755)
    temporary.replace(path)


def send_filter(connection: socket.socket, code: bytes) -> None:
    connection.sendall(_WORD.pack(len(code) // INSTRUCTION.size) + code)


def receive_descriptors(connection: socket.socket) -> tuple[int, int | None]:
    """Return the filter's listener and, if it has /proc, the launcher's mount namespace. Raises OSError."""
    message, descriptors, _, _ = socket.recv_fds(connection, _WORD.size, _MAX_DESCRIPTORS)
    if descriptors:
        namespace = descriptors[1] if descriptors[1:] else None
        return descriptors[0], namespace
    if len(message) < _WORD.size:
        raise ConnectionResetError
    # Without an error, the launcher has sent descriptors for which this process had no room.
    error = _WORD.unpack(message)[0] or errno.EMFILE
    raise FilterError(f"the launcher could not install its seccomp filter: {os.strerror(error)}")


def send_result(connection: socket.socket, error: int) -> None:
    """Let the launcher run its program or, with an error number other than 0, exit."""
    connection.sendall(_WORD.pack(error))


def has_hung_up(connection: socket.socket) -> bool:
    """Return whether a launcher that waited for its result has died."""
    poller = select.poll()
    poller.register(connection, select.POLLHUP)
    return bool(poller.poll(0))
