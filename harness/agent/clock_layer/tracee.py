"""Hold one thread of a node with ptrace for a moment, without its process or its parent noticing.

A signal is never kept back: the thread gets it when it next runs, so the kernel still orders SIGSTOP and SIGCONT. If
the process was stopped meanwhile, the kernel stops the thread again when it is released.

Everything here raises ProcessLookupError if the thread has been killed.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
import struct
import threading
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto

from .. import libc
from ..launcher.seccomp import Notification

# The kernel's internal errors for an interrupted call. It is restarted, unless a signal handler runs. Then it fails
# with EINTR: if the handler lacks SA_RESTART, never, or always.
ERESTARTSYS = 512
ERESTARTNOINTR = 513
ERESTARTNOHAND = 514
ARGUMENT_REGISTERS = ("rdi", "rsi", "rdx", "r10", "r8", "r9")

_PTRACE = 101
_PEEK = 2
_POKE = 5
_GET_REGISTERS = 12
_SET_REGISTERS = 13
_DETACH = 17
_RUN_TO_SYSTEM_CALL = 24
_SEIZE = 0x4206
_INTERRUPT = 0x4207
_GET_SIGNAL_MASK = 0x420A
_SET_SIGNAL_MASK = 0x420B
_OPTIONS = 0x1 | 0x10  # PTRACE_O_TRACESYSGOOD | PTRACE_O_TRACEEXEC
_EVENT_EXEC = 4
_EVENT_STOP = 128
_SYSTEM_CALL_TRAP = signal.SIGTRAP | 0x80
_TRACEES_OF_THIS_THREAD = 0x40000000 | 0x20000000  # __WALL | __WNOTHREAD
_MAX_ERRNO = 4095
_WORD = struct.Struct("=q")

_PROCESS_VM_READV = 310
_PROCESS_VM_WRITEV = 311
_Region = ctypes.c_uint64 * 2


class Registers(ctypes.Structure):
    """The registers of a thread, as in `struct user_regs_struct`."""

    _fields_ = tuple(
        (name, ctypes.c_int64)
        for name in (
            *("r15", "r14", "r13", "r12", "rbp", "rbx", "r11", "r10", "r9", "r8", "rax", "rcx", "rdx", "rsi", "rdi"),
            *("orig_rax", "rip", "cs", "eflags", "rsp", "ss", "fs_base", "gs_base", "ds", "es", "fs", "gs"),
        )
    )


class Stop(Enum):
    """Why a traced thread has stopped."""

    TRAP = auto()
    """We have interrupted it, or its process has got SIGCONT."""
    SIGNAL = auto()
    """It is about to get a signal, or its process has been stopped by one."""
    SYSTEM_CALL = auto()
    """It is at the start or the end of one."""
    EXEC = auto()
    """It has a new program."""


class Tracee:
    """A thread that the calling thread traces. No other may use this object."""

    def __init__(self, thread: int) -> None:
        self.thread = thread
        self.last_stop: Stop | None = None
        self._signal = 0
        try:
            self._request(_SEIZE, 0, _OPTIONS)
        except PermissionError as error:
            raise PermissionError(error.errno, "ptrace is not permitted, or a debugger is attached") from error

    def _request(self, request: int, address: object = 0, data: object = 0) -> None:
        libc.system_call(_PTRACE, request, self.thread, address, data)

    def interrupt(self) -> None:
        """Make the thread stop before it returns to its program."""
        self._request(_INTERRUPT)

    def wait(self) -> Stop:
        """Wait until the thread stops."""
        try:  # for any id, because execve gives a thread the id of its process
            self.thread, status = os.waitpid(-1, _TRACEES_OF_THIS_THREAD)
        except ChildProcessError:
            raise ProcessLookupError from None
        if not os.WIFSTOPPED(status):
            raise ProcessLookupError
        number = os.WSTOPSIG(status)
        event = status >> 16
        if event == _EVENT_EXEC:
            self.last_stop = Stop.EXEC
        elif event == _EVENT_STOP:
            self.last_stop = Stop.TRAP if number == signal.SIGTRAP else Stop.SIGNAL
        elif number == _SYSTEM_CALL_TRAP:
            self.last_stop = Stop.SYSTEM_CALL
        else:
            self.last_stop = Stop.SIGNAL
            self._signal = number
        return self.last_stop

    def resume(self) -> Stop:
        """Let the thread run until its next stop, at the latest at the start or the end of a system call."""
        number = self._signal
        self._signal = 0
        self._request(_RUN_TO_SYSTEM_CALL, 0, number)
        return self.wait()

    def run_to_system_call(self) -> None:
        """Let the thread run to the start or the end of a system call, even if its process is stopped."""
        while self.resume() is not Stop.SYSTEM_CALL:
            pass

    def release(self) -> None:
        """Stop tracing the thread."""
        with suppress(ProcessLookupError):
            while not self._detach():
                self.wait()  # It has been killed, and its parent is told only after we have been.

    def _detach(self) -> bool:
        try:
            self._request(_DETACH, 0, self._signal)
        except ProcessLookupError:
            return False
        return True

    def get_registers(self) -> Registers:
        """Return a copy of the registers."""
        registers = Registers()
        self._request(_GET_REGISTERS, 0, ctypes.byref(registers))
        return registers

    def set_registers(self, registers: Registers) -> None:
        """Replace the registers."""
        self._request(_SET_REGISTERS, 0, ctypes.byref(registers))

    def prevent_eintr(self) -> None:
        """If a signal has interrupted the thread's wait for the daemon, restart the call whatever the handler."""
        registers = self.get_registers()
        if registers.rax == -ERESTARTSYS:
            registers.rax = -ERESTARTNOINTR
            self.set_registers(registers)

    def write(self, address: int, data: bytes) -> None:
        """Write to memory, even if it is read-only. The process gets its own copy of the page. Raises OSError."""
        if remainder := len(data) % _WORD.size:
            last_word = ctypes.create_string_buffer(_WORD.size)
            self._request(_PEEK, address + len(data) - remainder, last_word)
            data += last_word.raw[remainder:]
        for index, (word,) in enumerate(_WORD.iter_unpack(data)):
            self._request(_POKE, address + index * _WORD.size, word)

    @contextmanager
    def signals_blocked(self) -> Iterator[None]:
        """Keep all signals pending that can be, so that no handler runs."""
        mask = ctypes.c_int64()
        everything = ctypes.c_int64(-1)
        self._request(_GET_SIGNAL_MASK, ctypes.sizeof(mask), ctypes.byref(mask))
        self._request(_SET_SIGNAL_MASK, ctypes.sizeof(mask), ctypes.byref(everything))
        try:
            yield
        finally:
            self._request(_SET_SIGNAL_MASK, ctypes.sizeof(mask), ctypes.byref(mask))

    @contextmanager
    def borrow_thread(self) -> Iterator[None]:
        """Allow `make_system_call` in a thread that `hold_thread` has stopped."""
        with self.signals_blocked():
            saved = self.get_registers()
            try:
                yield
            finally:
                # The kernel restarts an interrupted call only on its way from such a stop, not from the end of a call.
                self.set_registers(saved)
                self.interrupt()
                self.resume()

    def make_system_call(self, instruction: int, number: int, *arguments: int) -> int:
        """Let the thread make a system call with the `syscall` instruction at an address. Raises OSError.

        The thread must be in `borrow_thread`, or at the end of another system call with its signals blocked.
        """
        saved = self.get_registers()
        registers = Registers.from_buffer_copy(saved)
        registers.rip = instruction
        registers.rax = number
        for name, value in zip(ARGUMENT_REGISTERS, arguments, strict=False):
            setattr(registers, name, value)
        result: int = -ERESTARTSYS
        while result == -ERESTARTSYS:  # after SIGSTOP or SIGCONT
            self.set_registers(registers)
            self.run_to_system_call()
            self.run_to_system_call()
            result = self.get_registers().rax
        self.set_registers(saved)
        if -_MAX_ERRNO <= result < 0:
            raise OSError(-result, os.strerror(-result))
        return result


_thread_locks: weakref.WeakValueDictionary[int, threading.Lock] = weakref.WeakValueDictionary()
_thread_locks_guard = threading.Lock()
_awaited_threads: set[int] = set()
"""The threads that `hold_thread` has interrupted, and that have not stopped yet."""
_LOCK_POLL_S = 0.002


def _find_lock(thread: int) -> threading.Lock:
    """Return the lock for tracing a thread, which can have only one tracer."""
    with _thread_locks_guard:
        return _thread_locks.setdefault(thread, threading.Lock())


@contextmanager
def hold_thread(thread: int) -> Iterator[Tracee]:
    """Hold a thread wherever it is. Raises PermissionError if it cannot be traced."""
    with _find_lock(thread):
        tracee = Tracee(thread)
        try:
            tracee.interrupt()
            _awaited_threads.add(thread)
            try:
                tracee.wait()
            finally:
                _awaited_threads.discard(thread)
            registers = tracee.get_registers()
            if registers.orig_rax >= 0 and registers.rax == -errno.EINTR:  # as epoll_wait does after any stop
                registers.rax = -ERESTARTNOHAND
                tracee.set_registers(registers)
            yield tracee
        finally:
            tracee.release()


@contextmanager
def _lock_caller(notification: Notification) -> Iterator[None]:
    """Take the lock of a call's thread. If `hold_thread` has it, the thread cannot stop until the call is answered."""
    lock = _find_lock(notification.thread)
    while not lock.acquire(timeout=_LOCK_POLL_S):
        if notification.thread in _awaited_threads:
            notification.return_error(ERESTARTNOINTR)
    try:
        yield
    finally:
        lock.release()


@contextmanager
def hold_caller(notification: Notification) -> Iterator[Tracee]:
    """Answer a reported call, and hold its thread in a state from which it will make the same call again.

    Raises ProcessLookupError also if the thread has left the call, and PermissionError if it cannot be traced.
    """
    with _lock_caller(notification):  # a call that a signal has restarted is reported a second time
        if not notification.is_waiting():
            raise ProcessLookupError
        if not notification.thread:
            raise PermissionError(0, "it is outside the daemon's PID namespace")
        tracee = Tracee(notification.thread)
        try:
            is_in_call = notification.is_waiting()  # If so, it cannot leave the call any more without stopping.
            tracee.interrupt()
            notification.return_error(ERESTARTNOINTR)
            tracee.wait()
            if not is_in_call:
                raise ProcessLookupError
            tracee.prevent_eintr()
            yield tracee
        finally:
            tracee.release()


def read_memory(thread: int, address: int, size: int) -> bytes:
    """Return the bytes at an address. Raises OSError, with EFAULT if the process could not read them either."""
    buffer = ctypes.create_string_buffer(size)
    _transfer(_PROCESS_VM_READV, thread, address, buffer)
    return buffer.raw


def write_memory(thread: int, address: int, data: bytes) -> None:
    """Write to an address. Raises OSError, with EFAULT if the process could not write there either."""
    _transfer(_PROCESS_VM_WRITEV, thread, address, ctypes.create_string_buffer(data, len(data)))


def _transfer(number: int, thread: int, address: int, buffer: ctypes.Array[ctypes.c_char]) -> None:
    ours = _Region(ctypes.addressof(buffer), len(buffer))
    theirs = _Region(address, len(buffer))
    if libc.system_call(number, thread, ours, 1, theirs, 1, 0) < len(buffer):
        raise OSError(errno.EFAULT, os.strerror(errno.EFAULT))
