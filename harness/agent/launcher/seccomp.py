"""Compile rules into a seccomp filter, and receive and answer the system calls that it reports.

The filter is a classic BPF program. See seccomp(2) and seccomp_unotify(2).
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import select
import signal
import struct
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple

from .. import libc

INSTRUCTION = struct.Struct("=HBBI")
"""The operation, how many instructions to skip if a test is true and if it is false, and the operand."""
_LOAD = 0x20
_AND = 0x54
_JUMP_IF_EQUAL = 0x15
_RETURN = 0x06
_ALL_BITS = 0xFFFFFFFF

# Offsets in `struct seccomp_data`. A filter loads 32 bits at a time, and the lower half of a value comes first.
_NUMBER = 0
_ABI = 4
_INSTRUCTION_POINTER = 8
_ARGUMENTS = 16
_ARGUMENT_SIZE = 8
_UPPER_HALF = 4

# The requests and structures of <linux/seccomp.h>, which are the same on x86-64 and arm64.
_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_ID_VALID = 0x40082102
_ADD_DESCRIPTOR = 0x40182103
_SET_FLAGS = 0x40082104
_NOTIFICATION = struct.Struct("=QI4xiIQ6Q")
_RESPONSE = struct.Struct("=QqiI")
_NEW_DESCRIPTOR = struct.Struct("=QIIII")
_ID = struct.Struct("=Q")
_FLAG_CONTINUE = 0x1
_FLAG_ADD_AND_SEND = 0x2
_FLAG_WAKE_ON_SAME_CPU = 0x1

_NOT_WAITING_ERRORS = (errno.ENOENT, errno.ESRCH, errno.EINPROGRESS)
"""The last means that the call has been answered, but its thread has not run since, as happens on a busy machine."""

WAKE_SIGNAL = signal.SIGUSR1
"""The signal that interrupts a blocking receive. The daemon must have a handler for it."""
_WAKE_PERIOD_S = 0.1


class Abi(IntEnum):
    """A convention for system calls, each with its own numbers (AUDIT_ARCH_* in <linux/audit.h>)."""

    X86_64 = 0xC000003E
    I386 = 0x40000003
    AARCH64 = 0xC00000B7
    ARM = 0x40000028


class Action(IntEnum):
    """What happens to a call."""

    ALLOW = 0x7FFF0000
    REPORT = 0x7FC00000


class SystemCall(NamedTuple):
    """What identifies a system call."""

    abi: int
    number: int


class Condition(NamedTuple):
    """The condition that the bits of `mask` in the word at `offset` equal `value`."""

    offset: int
    value: int
    mask: int = _ALL_BITS

    def holds_for(self, arguments: Sequence[int]) -> bool:
        """Return whether a condition that `argument_equals` has made holds for the arguments of a call."""
        return arguments[(self.offset - _ARGUMENTS) // _ARGUMENT_SIZE] & self.mask == self.value


class Rule(NamedTuple):
    """What happens to a call if all conditions hold."""

    call: SystemCall
    conditions: tuple[Condition, ...] = ()
    action: Action = Action.REPORT


def argument_equals(index: int, value: int, mask: int = _ALL_BITS) -> tuple[Condition, ...]:
    """Return the conditions for the value of a 32-bit argument."""
    return (Condition(_ARGUMENTS + index * _ARGUMENT_SIZE, value & _ALL_BITS, mask),)


def argument_is_null(index: int) -> tuple[Condition, ...]:
    """Return the conditions for a null pointer."""
    offset = _ARGUMENTS + index * _ARGUMENT_SIZE
    return Condition(offset, 0), Condition(offset + _UPPER_HALF, 0)


def called_from(address: int, size: int) -> tuple[Condition, ...]:
    """Return the conditions for a call by the code in a region. Its size is a power of 2 that divides its address."""
    return (
        Condition(_INSTRUCTION_POINTER, address & _ALL_BITS, -size & _ALL_BITS),
        Condition(_INSTRUCTION_POINTER + _UPPER_HALF, address >> 32),
    )


def compile_filter(rules: Iterable[Rule]) -> bytes:
    """Return a filter that follows the first rule that matches a call, and allows the call if none does."""
    return b"".join(map(_compile_rule, rules)) + INSTRUCTION.pack(_RETURN, 0, 0, Action.ALLOW)


def _compile_rule(rule: Rule) -> bytes:
    # The number is tested first. The kernel then knows which calls are always allowed, and skips the filter for them.
    conditions = (Condition(_NUMBER, rule.call.number), Condition(_ABI, rule.call.abi), *rule.conditions)
    code = INSTRUCTION.pack(_RETURN, 0, 0, rule.action)
    for offset, value, mask in reversed(conditions):  # backwards, because a failed test skips the rest of the rule
        test = INSTRUCTION.pack(_LOAD, 0, 0, offset)
        if mask != _ALL_BITS:
            test += INSTRUCTION.pack(_AND, 0, 0, mask)
        code = test + INSTRUCTION.pack(_JUMP_IF_EQUAL, 0, len(code) // INSTRUCTION.size, value) + code
    return code


class Listener:
    """The daemon's end of one filter. It owns the descriptor, which stays open while a notification refers to it."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        weakref.finalize(self, os.close, descriptor)
        with suppress(OSError):  # only faster, and new in Linux 6.6
            fcntl.ioctl(descriptor, _SET_FLAGS, _FLAG_WAKE_ON_SAME_CPU)

    def receive(self, on_withdrawn: Callable[[], None]) -> Iterator[Notification]:
        """Yield the reported calls until the last process that has the filter is gone.

        A signal can withdraw a call before it is received, and the caller may then get EINTR. That calls
        `on_withdrawn`. The kernel reveals it only to a blocking receive, and does not say which call it was.
        """
        has_returned = threading.Event()
        waker = threading.Thread(target=self._wake_at_end, args=(threading.get_ident(), has_returned), daemon=True)
        waker.start()
        try:
            while not self._has_ended(timeout_ms=0):
                try:
                    yield self._receive_one()
                except InterruptedError:
                    continue
                except FileNotFoundError:
                    if not self._has_ended(timeout_ms=0):
                        on_withdrawn()
        finally:
            has_returned.set()
        waker.join()  # it must not signal a thread that has exited

    def fileno(self) -> int:
        return self._descriptor

    def receive_next(self) -> Notification | None:
        """Return the call that has made the descriptor readable, or None if it was withdrawn meanwhile."""
        try:
            return self._receive_one()
        except (InterruptedError, FileNotFoundError):
            return None

    def _receive_one(self) -> Notification:
        buffer = ctypes.create_string_buffer(_NOTIFICATION.size)
        libc.call("ioctl", self._descriptor, _RECEIVE, buffer)
        identifier, thread, number, abi, instruction_pointer, *arguments = _NOTIFICATION.unpack(buffer.raw)
        return Notification(self, identifier, thread, SystemCall(abi, number), instruction_pointer, tuple(arguments))

    def _has_ended(self, timeout_ms: int | None) -> bool:
        """Return whether the last process that has the filter is gone, waiting up to the timeout for that."""
        poll = select.poll()
        poll.register(self._descriptor, select.POLLHUP)
        return any(events & select.POLLHUP for _, events in poll.poll(timeout_ms))

    def _wake_at_end(self, receiver: int, has_returned: threading.Event) -> None:
        """Interrupt the receiving thread once no call can come any more. Older kernels would let it wait for ever."""
        while not self._has_ended(timeout_ms=None):
            pass
        while not has_returned.wait(_WAKE_PERIOD_S):
            signal.pthread_kill(receiver, WAKE_SIGNAL)

    def request(self, request: int, data: bytes | bytearray) -> bool:
        """Make an ioctl about a call. Return False if it has its answer, or a signal has interrupted it."""
        try:
            fcntl.ioctl(self._descriptor, request, data)
        except OSError as error:
            if error.errno in _NOT_WAITING_ERRORS:
                return False
            raise
        return True


@dataclass(frozen=True, slots=True)
class Notification:
    """A system call that waits for an answer. Each method returns whether the caller was still waiting."""

    listener: Listener
    identifier: int
    thread: int
    call: SystemCall
    instruction_pointer: int
    arguments: tuple[int, ...]

    def is_waiting(self) -> bool:
        """Return whether the call is unanswered, which also proves that `thread` still names the caller."""
        return self.listener.request(_ID_VALID, _ID.pack(self.identifier))

    def continue_call(self) -> bool:
        """Let the kernel carry out the call."""
        return self.listener.request(_SEND, _RESPONSE.pack(self.identifier, 0, 0, _FLAG_CONTINUE))

    def return_result(self, result: int = 0) -> bool:
        """End the call with a result, without carrying it out."""
        return self.listener.request(_SEND, _RESPONSE.pack(self.identifier, result, 0, 0))

    def return_error(self, error: int) -> bool:
        """End the call with an error number, without carrying it out."""
        return self.listener.request(_SEND, _RESPONSE.pack(self.identifier, 0, -error, 0))

    def return_descriptor(self, descriptor: int) -> bool:
        """End the call with a copy of one of our descriptors. Raises OSError if the caller has no room for it."""
        data = _NEW_DESCRIPTOR.pack(self.identifier, _FLAG_ADD_AND_SEND, descriptor, 0, os.O_CLOEXEC)
        return self.listener.request(_ADD_DESCRIPTOR, data)


def run_in_thread(function: Callable[..., object], *arguments: object) -> None:
    """Start work that waits for another process, so that it delays no other call."""
    threading.Thread(target=function, args=arguments, daemon=True).start()
