"""The system calls of simulated processes that a seccomp filter reports, and splitbrain's answers to them.

Python code uses the virtual kernel, but C code bypasses it and makes real system calls. The filter stops the process at
the following calls, whose numbers in this module are for x86-64:

    getrandom, opening /dev/urandom, reading a clock   answered from the seed and the virtual time
    fsync, fdatasync, msync, sync                      answered when the simulated disk has finished
    opening, truncating, renaming or removing a file   noted in the model of unsynced data (`disk`), and then allowed
    sockets, threads, execve, sleeps, timers, waits    refused

A refused call ends the run instead of raising an exception in the program, because the program could catch the
exception and then produce a false result.

The filter is not a security boundary. It only keeps well-meant programs from reaching the real world by accident.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
from collections.abc import Callable, Mapping
from random import Random
from typing import Final, Protocol

from splitbrain.harness.agent.clock_layer.tracee import read_memory, write_memory
from splitbrain.harness.agent.launcher.seccomp import (
    Abi,
    Action,
    Notification,
    Rule,
    SystemCall,
    argument_equals,
    compile_filter,
)
from splitbrain.harness.environments.sim.programs.escapes import EscapeError
from splitbrain.harness.environments.sim.programs.virtual_kernel.protocol import FIRST_VIRTUAL_FD

_POLL = 7
_CLONE = 56
_FUTEX = 202
_GETRANDOM = 318
_PWRITEV2 = 328
_OPEN = 2
_CREAT = 85
_OPENAT = 257
_TRUNCATE = 76
_FTRUNCATE = 77
_MSYNC = 26
_FSYNC = 74
_FDATASYNC = 75
_SYNC = 162
_SYNCFS = 306
_GETTIMEOFDAY = 96
_TIME = 201
_CLOCK_GETTIME = 228
_SOCKET = 41
_SOCKETPAIR = 53
_IO_URING_SETUP = 425

_NAME_CHANGES: Final = (82, 83, 84, 86, 87, 88, 258, 263, 264, 265, 266, 316)
"""rename, mkdir, rmdir, link, unlink and symlink, with their variants."""
_TRANSFERS: Final = (0, 1, 19, 20, 40, 42, 43, 44, 45, 46, 47, 288, 299, 307)
"""read, write, sendfile, connect, accept, send and recv, with their variants."""
_UNAVAILABLE: Final = (435, 437)
"""clone3 and openat2, whose flags a filter cannot see. The C library falls back on the older calls."""

_OPENS_SOCKET = "opens a socket"
_STARTS_PROGRAM = "starts another program"
_WAITS = "waits for an event"
_REFUSED: Final[Mapping[int, str]] = {
    **dict.fromkeys((_SOCKET, _SOCKETPAIR), _OPENS_SOCKET),
    **dict.fromkeys((58, 59, 322), _STARTS_PROGRAM),  # vfork, execve, execveat
    **dict.fromkeys((206, 213, 283, 291, _IO_URING_SETUP), "has an event loop of its own"),  # AIO, epoll, timerfd
    **dict.fromkeys((35, 230), "sleeps on the real clock"),  # nanosleep, clock_nanosleep
    **dict.fromkeys((37, 38, 222), "sets a timer on the real clock"),  # alarm, setitimer, timer_create
    **dict.fromkeys((23, 34, 128, 130, 270, 271), _WAITS),  # select, pause, sigtimedwait, sigsuspend, pselect, ppoll
}
_FOREIGN_SOCKET_CALLS: Final = (
    *(SystemCall(Abi.I386, number) for number in (102, 359, _IO_URING_SETUP)),
    *(SystemCall(Abi.X86_64, 0x40000000 | number) for number in (_SOCKET, _IO_URING_SETUP)),  # x32
)

_CLONE_VM = 0x100
_CLONE_THREAD = 0x10000
_FUTEX_COMMAND_MASK = 0x7F
_FUTEX_WAITS = (0, 9)
_MS_SYNC = 4
_RWF_DSYNC = 2
_RWF_SYNC = 4
_AT_FDCWD: Final = -100
_WALL_CLOCKS: Final = (0, 5, 11)
_RANDOM_DEVICES: Final = ("/dev/random", "/dev/urandom")
_RANDOM_DEVICE_BYTES: Final = 1 << 20
_PAGE_BYTES = 4096
_MAX_PATH_BYTES = 4096
_TWO_LONGS = struct.Struct("=qq")
_LONG = struct.Struct("=q")


class Machine(Protocol):
    """What a process reaches through system calls. Each path leads to the same file for the harness as for it."""

    def read_clock_ns(self, is_wall: bool) -> int: ...

    def before_open(self, path: str, given_path: str, flags: int) -> None:
        """Note that a file is about to be opened. May raise `EscapeError`."""

    def before_name_change(self) -> None: ...
    def before_truncation(self, path: str, size: int) -> None: ...
    def before_synchronous_write(self, path: str) -> None: ...

    def begin_sync(self, path: str | None, data_only: bool, answer: Callable[[int], object]) -> bool:
        """Sync a file, or all files, and call `answer` with 0 or an error number. Return whether that comes later."""


def build_filter() -> bytes:
    """Return the seccomp filter of simulated processes. Without sockets, they cannot reach any real network."""

    def rule(number: int, *conditions: tuple[int, int, int], action: Action = Action.REPORT) -> Rule:
        tests = tuple(test for condition in conditions for test in argument_equals(*condition))
        return Rule(SystemCall(Abi.X86_64, number), tests, action)

    always = (
        *(*_REFUSED, *_TRANSFERS, *_NAME_CHANGES, *_UNAVAILABLE, _POLL, _OPEN, _CREAT, _OPENAT, _TRUNCATE, _FTRUNCATE),
        *(_FSYNC, _FDATASYNC, _SYNC, _SYNCFS, _GETRANDOM, _GETTIMEOFDAY, _TIME, _CLOCK_GETTIME),
    )
    return compile_filter(
        [
            *(rule(number, (0, 0, -FIRST_VIRTUAL_FD & 0xFFFFFFFF), action=Action.ALLOW) for number in _TRANSFERS),
            rule(_POLL, (2, 0, 0xFFFFFFFF), action=Action.ALLOW),
            *map(rule, always),
            rule(_CLONE, (0, _CLONE_VM, _CLONE_VM)),
            rule(_MSYNC, (2, _MS_SYNC, _MS_SYNC)),
            *(rule(_FUTEX, (1, command, _FUTEX_COMMAND_MASK)) for command in _FUTEX_WAITS),
            *(rule(_PWRITEV2, (5, flag, flag)) for flag in (_RWF_DSYNC, _RWF_SYNC)),
            *map(Rule, _FOREIGN_SOCKET_CALLS),
        ]
    )


class CallHandler:
    """A handler that answers the calls of one process and its children.

    A real process is a setup command in another language. It may do anything but open sockets.
    """

    def __init__(self, machine: Machine, entropy: Random, is_real: bool = False) -> None:
        self._machine = machine
        self._entropy = entropy
        self.is_real = is_real

    def handle(self, call: Notification) -> bool:
        """Answer a call, and return whether the answer is deferred. Raises `EscapeError` without answering."""
        try:
            return self._dispatch(call)
        except OSError as error:  # such as a bad pointer, or a descriptor that is not open
            call.return_error(error.errno or errno.EIO)
            return False

    def _dispatch(self, call: Notification) -> bool:
        number = call.call.number
        arguments = call.arguments
        if call.call in _FOREIGN_SOCKET_CALLS or number in (_SOCKET, _IO_URING_SETUP):
            raise EscapeError(f"C code {_REFUSED.get(number, _OPENS_SOCKET)}")
        if self.is_real:
            call.continue_call()
        elif number in (_OPEN, _CREAT, _OPENAT):
            self._open(call)
        elif number in (_FSYNC, _FDATASYNC, _MSYNC, _SYNC, _SYNCFS):
            return self._sync(call)
        elif number in (_GETTIMEOFDAY, _TIME, _CLOCK_GETTIME):
            self._read_clock(call)
        elif number == _GETRANDOM:
            data = self._entropy.randbytes(min(arguments[1], _RANDOM_DEVICE_BYTES))
            write_memory(call.thread, arguments[0], data)
            call.return_result(len(data))
        elif number in _UNAVAILABLE:
            call.return_error(errno.ENOSYS)
        else:
            self._inspect(call)
            call.continue_call()
        return False

    def _inspect(self, call: Notification) -> None:
        """Note a call that the real kernel is going to carry out, or raise `EscapeError` if it must not."""
        number = call.call.number
        first, second, *_ = call.arguments
        if number in _NAME_CHANGES:
            self._machine.before_name_change()
        elif number == _TRUNCATE:
            self._machine.before_truncation(_resolve(call.thread, _AT_FDCWD, _read_path(call.thread, first)), second)
        elif number == _FTRUNCATE:
            path = _find_descriptor(call.thread, first)
            if os.lstat(path).st_mode & 0o200:  # it is open for writing
                self._machine.before_truncation(path, second)
        elif number == _PWRITEV2:
            self._machine.before_synchronous_write(_find_descriptor(call.thread, first))
        elif number in _TRANSFERS:
            if os.readlink(_find_descriptor(call.thread, first)).startswith("socket:"):
                raise EscapeError("C code uses a simulated socket")
        elif number == _CLONE:
            raise EscapeError(f"C code {'starts a thread' if first & _CLONE_THREAD else _STARTS_PROGRAM}")
        else:
            raise EscapeError(f"C code {_REFUSED.get(number, _WAITS)}")

    def _open(self, call: Notification) -> None:
        arguments = call.arguments if call.call.number == _OPENAT else (_AT_FDCWD, *call.arguments)
        flags = os.O_CREAT | os.O_WRONLY | os.O_TRUNC if call.call.number == _CREAT else arguments[2]
        given_path = _read_path(call.thread, arguments[1])
        self._machine.before_open(_resolve(call.thread, arguments[0], given_path), given_path, flags)
        if given_path not in _RANDOM_DEVICES:
            call.continue_call()
            return
        descriptor = os.memfd_create("random")
        try:
            os.pwrite(descriptor, self._entropy.randbytes(_RANDOM_DEVICE_BYTES), 0)
            call.return_descriptor(descriptor)
        finally:
            os.close(descriptor)

    def _sync(self, call: Notification) -> bool:
        number = call.call.number
        target = call.arguments[0]
        path: str | None = None
        if number == _MSYNC:
            path = _find_mapped_file(call.thread, target)
        elif number in (_FSYNC, _FDATASYNC):
            path = _find_descriptor(call.thread, target)
        is_misaligned = number == _MSYNC and target % _PAGE_BYTES
        if is_misaligned or (path is not None and not (os.path.isfile(path) or os.path.isdir(path))):
            call.continue_call()  # the real kernel knows what to answer
            return False
        return self._machine.begin_sync(path, number != _FSYNC, call.return_error)  # an error of 0 is success

    def _read_clock(self, call: Notification) -> None:
        number = call.call.number
        first, second, *_ = call.arguments
        seconds, nanoseconds = divmod(
            self._machine.read_clock_ns(is_wall=number != _CLOCK_GETTIME or first & 0xFFFFFFFF in _WALL_CLOCKS), 10**9
        )
        if number == _CLOCK_GETTIME:
            write_memory(call.thread, second, _TWO_LONGS.pack(seconds, nanoseconds))
        elif first:
            data = _LONG.pack(seconds) if number == _TIME else _TWO_LONGS.pack(seconds, nanoseconds // 1000)
            write_memory(call.thread, first, data)
        call.return_result(seconds if number == _TIME else 0)


def _read_path(pid: int, address: int) -> str:
    """Read a string page by page, since the page after its end may not be mapped."""
    data = b""
    while b"\0" not in data and len(data) < _MAX_PATH_BYTES:
        data += read_memory(pid, address + len(data), _PAGE_BYTES - (address + len(data)) % _PAGE_BYTES)
    return os.fsdecode(data.partition(b"\0")[0])


def _resolve(pid: int, directory: int, path: str) -> str:
    """Return a path under which the harness finds the file that a process names relative to a descriptor."""
    if path.startswith("/"):
        return f"/proc/{pid}/{path.removeprefix('/proc/self/')}" if path.startswith("/proc/self/") else path
    descriptor = ctypes.c_int(directory).value
    return f"/proc/{pid}/cwd/{path}" if descriptor == _AT_FDCWD else f"{_find_descriptor(pid, descriptor)}/{path}"


def _find_descriptor(pid: int, descriptor: int) -> str:
    path = f"/proc/{pid}/fd/{ctypes.c_int(descriptor).value}"
    if not os.path.lexists(path):
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))
    return path


def _find_mapped_file(pid: int, address: int) -> str:
    """Return the path of the file that is mapped at an address; an empty string if there is none."""
    with open(f"/proc/{pid}/maps", "rb") as maps:
        for addresses, _, _, _, _, *name in (line.rstrip(b"\n").split(maxsplit=5) for line in maps):
            start, end = (int(word, 16) for word in addresses.split(b"-"))
            if start <= address < end:
                return os.fsdecode(b"".join(name))
    return ""
