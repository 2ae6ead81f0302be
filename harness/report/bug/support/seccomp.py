"""Start a command whose processes wait at certain system calls, until this process has inspected or changed the call.

This needs Linux 5.5, but no privileges, and works for programs in any language; see seccomp_unotify(2). It guards
against accidents, and is no sandbox for a hostile program.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import platform
import select
import socket
import struct
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from subprocess import Popen
from typing import NamedTuple

from .processes import call_libc, forbid_new_privileges, read_status


class _Architecture(NamedTuple):
    audit_code: int
    seccomp: int
    calls: dict[int, str]


_ARCHITECTURES = {
    "x86_64": _Architecture(
        0xC000003E,
        317,
        {
            42: "connect",
            44: "sendto",
            46: "sendmsg",
            49: "bind",
            50: "listen",
            54: "setsockopt",
            62: "kill",
            307: "sendmmsg",
        },
    ),
    "aarch64": _Architecture(
        0xC00000B7,
        277,
        {
            129: "kill",
            200: "bind",
            201: "listen",
            203: "connect",
            206: "sendto",
            208: "setsockopt",
            211: "sendmsg",
            269: "sendmmsg",
        },
    ),
}
_PIDFD_OPEN = 434
_PIDFD_GETFD = 438

# These are from linux/seccomp.h and linux/filter.h.
_SET_MODE_FILTER = 1
_NEW_LISTENER = 1 << 3
_WAIT_KILLABLE = 1 << 5
_ALLOW = 0x7FFF0000
_NOTIFY = 0x7FC00000
_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_IS_VALID = 0x80082102
_CONTINUE = 1
_LOAD = 0x20
_JUMP_IF_EQUAL = 0x15
_RETURN = 0x06
_NUMBER_OFFSET = 0
_ARCHITECTURE_OFFSET = 4
_INSTRUCTION = struct.Struct("HBBI")  # struct sock_filter: operation, distance if true, distance if false, operand
_NOTIFICATION = struct.Struct("QI4xi12x6Q")  # struct seccomp_notif: ID, thread, number of the call, arguments
_RESPONSE = struct.Struct("QqiI")  # struct seccomp_notif_resp: ID, result, negated error, flags


class Syscall:
    """A call at which a thread waits. Methods raise OSError."""

    def __init__(self, listener: int, identifier: int, thread: int, name: str, arguments: Sequence[int]) -> None:
        self._listener = listener
        self._identifier = identifier
        self._folder = Path(f"/proc/{thread}")
        self.thread = thread
        self.name = name
        self.arguments = arguments

    def read_integer(self, index: int) -> int:
        """Return an argument of the type `int`, whose upper 32 bits mean nothing."""
        return ctypes.c_int(self.arguments[index]).value

    def read(self, pointer: int, size: int) -> bytes:
        with (self._folder / "mem").open("rb", buffering=0) as memory:
            return os.pread(memory.fileno(), size, pointer)

    def write(self, pointer: int, content: bytes) -> None:
        with (self._folder / "mem").open("r+b", buffering=0) as memory:
            if self.is_waiting():  # or the memory may be in use for something else
                os.pwrite(memory.fileno(), content, pointer)

    def locate_descriptor(self) -> Path:
        """Return a path for the file descriptor in the first argument."""
        return self._folder / "fd" / str(self.read_integer(0))

    def copy_socket(self) -> socket.socket:
        """Return the socket in the first argument. The default seccomp profile of Docker forbids this."""
        process = call_libc("syscall", _PIDFD_OPEN, int(read_status(self.thread, "Tgid")), 0)
        try:
            return socket.socket(fileno=call_libc("syscall", _PIDFD_GETFD, process, self.read_integer(0), 0))
        finally:
            os.close(process)

    def is_waiting(self) -> bool:
        try:
            fcntl.ioctl(self._listener, _IS_VALID, struct.pack("Q", self._identifier))
        except FileNotFoundError:
            return False
        return True

    def finish(self, error: int | None) -> None:
        """Let the kernel carry out the call, or else end the call with the `error`, of which 0 means success."""
        flags = _CONTINUE if error is None else 0
        with suppress(FileNotFoundError):  # a signal has interrupted the call
            fcntl.ioctl(self._listener, _SEND, _RESPONSE.pack(self._identifier, 0, -(error or 0), flags))


class Interceptor:
    """The source of the calls of one command and its descendants. Raises OSError if this machine cannot do that."""

    def __init__(self) -> None:
        if platform.machine() not in _ARCHITECTURES or struct.calcsize("P") != 8:
            raise OSError(f"the system calls of {platform.machine()} are not known")
        self._architecture = _ARCHITECTURES[platform.machine()]
        # A filter applies to the thread that installs it, and to the processes that this thread starts.
        self._filtered_thread = ThreadPoolExecutor(1)
        self._listener = self._filtered_thread.submit(self._install_filter).result()

    def start(self, start_command: Callable[[], Popen[bytes]]) -> Popen[bytes]:
        """Call the function under the filter."""
        return self._filtered_thread.submit(start_command).result()

    def receive(self, timeout_s: float) -> Syscall | None:
        """Return the next call, which the caller must `finish`, or None if there is none in time."""
        if not select.select([self._listener], [], [], timeout_s)[0]:
            return None
        notification = bytearray(_NOTIFICATION.size)
        try:
            fcntl.ioctl(self._listener, _RECEIVE, notification)
        except (FileNotFoundError, InterruptedError):  # a signal has come in between
            return None
        identifier, thread, number, *arguments = _NOTIFICATION.unpack(notification)
        return Syscall(self._listener, identifier, thread, self._architecture.calls[number], arguments)

    def _install_filter(self) -> int:
        instructions = _compile_filter(self._architecture)
        code = ctypes.create_string_buffer(b"".join(instructions))
        program = ctypes.create_string_buffer(struct.pack("HP", len(instructions), ctypes.addressof(code)))
        forbid_new_privileges()

        def install(flags: int) -> int:
            return call_libc("syscall", self._architecture.seccomp, _SET_MODE_FILTER, flags, ctypes.addressof(program))

        with suppress(OSError):  # Linux before 5.19 lets signals interrupt a call that is being inspected
            return install(_NEW_LISTENER | _WAIT_KILLABLE)
        return install(_NEW_LISTENER)


def _compile_filter(architecture: _Architecture) -> list[bytes]:
    allow = _INSTRUCTION.pack(_RETURN, 0, 0, _ALLOW)
    instructions = [
        _INSTRUCTION.pack(_LOAD, 0, 0, _ARCHITECTURE_OFFSET),
        _INSTRUCTION.pack(_JUMP_IF_EQUAL, 1, 0, architecture.audit_code),
        allow,
        _INSTRUCTION.pack(_LOAD, 0, 0, _NUMBER_OFFSET),
    ]
    for number in architecture.calls:
        instructions += [_INSTRUCTION.pack(_JUMP_IF_EQUAL, 0, 1, number), _INSTRUCTION.pack(_RETURN, 0, 0, _NOTIFY)]
    return [*instructions, allow]
