"""Translate absolute deadlines from a node's clock to the true one, with which the kernel compares them.

Untranslated, a wait of 300 ms would last an hour if the clock is an hour ahead, and end at once if it is behind. The
program's own copy of the deadline must not change. So the thread is sent to `repeat_system_call` in stub.c, with the
true deadline on its stack.
"""

from __future__ import annotations

import errno
import struct
import time
from typing import NamedTuple

from ..launcher.seccomp_notifications import Notification
from .process_memory import read_memory
from .shared_page import Generation
from .skew_arithmetic import NS_PER_S
from .stub_installer import STUB_ADDRESS
from .stub_x86_64 import SYMBOLS
from .timed_calls import TimedCall
from .tracee import ARGUMENT_REGISTERS, hold_caller
from .vdso import SYSCALL_INSTRUCTION

_TIMESPEC = struct.Struct("=qq")
_FRAME = struct.Struct("=16s16s8q")
"""`struct frame` of stub.c."""
_RED_ZONE_SIZE = 128
"""So much below the stack pointer belongs to the running function."""
_NEVER_S = 2**63 // NS_PER_S
"""The kernel treats a deadline from here on as one that never comes."""
_IMPOSSIBLE_RESULT = 1
"""No call that sets a timer returns this."""


class Deadline(NamedTuple):
    """What a call has asked for."""

    clock: int
    shown_ns: int
    interval: bytes
    """The `struct timespec` of a periodic timer. Like all relative times, it is not scaled."""


def read_deadline(notification: Notification, form: TimedCall, generation: Generation) -> Deadline | None:
    """Return the deadline of a call; None if the kernel can have the call as it is. Raises OSError."""
    clock = form.clock if isinstance(form.clock, int) else form.clock(notification)
    if clock is None or clock not in generation.skews or generation.skews[clock].is_zero:
        return None
    size = _TIMESPEC.size * (2 if form.timeout_result is None else 1)
    try:
        data = read_memory(notification.thread, notification.arguments[form.deadline_argument], size)
    except OSError as error:
        if error.errno == errno.EFAULT:
            return None
        raise
    seconds, nanoseconds = _TIMESPEC.unpack(data[-_TIMESPEC.size :])
    is_valid = 0 <= seconds < _NEVER_S and 0 <= nanoseconds < NS_PER_S
    if not is_valid or seconds == nanoseconds == 0:  # Zero disarms a timer, and has passed on every clock.
        return None
    return Deadline(clock, seconds * NS_PER_S + nanoseconds, data[: -_TIMESPEC.size])


def repeat_with_true_deadline(
    notification: Notification, form: TimedCall, deadline: Deadline, generation: Generation
) -> None:
    """Answer a call by making its thread, which must have the stub, repeat it. Raises OSError."""
    try:
        now_ns = time.clock_gettime_ns(deadline.clock)
    except OSError:  # An alarm clock needs hardware, and the kernel refuses the call without it.
        notification.continue_call()
        return
    true_ns = generation.skews[deadline.clock].translate_deadline(deadline.shown_ns, now_ns)
    true_ns = min(max(1, true_ns), _NEVER_S * NS_PER_S)
    is_timer = form.timeout_result is None
    seconds_left = 0 if is_timer else max(0, (true_ns - now_ns) // NS_PER_S)
    with hold_caller(notification) as tracee:
        registers = tracee.get_registers()
        frame = _FRAME.pack(
            deadline.interval,
            _TIMESPEC.pack(*divmod(true_ns - seconds_left * NS_PER_S, NS_PER_S)),
            seconds_left,
            _IMPOSSIBLE_RESULT if is_timer else form.timeout_result,
            generation.number,
            form.number,
            *(registers.rdx, registers.r10, registers.r8, registers.rip),
        )
        registers.rsp -= _RED_ZONE_SIZE + len(frame)
        tracee.write(registers.rsp, frame)
        argument = registers.rsp if is_timer else registers.rsp + _TIMESPEC.size
        setattr(registers, ARGUMENT_REGISTERS[form.deadline_argument], argument)
        # The thread now looks as if the stub's call had been interrupted. The kernel restarts that call, or ends it
        # with EINTR if a signal has arrived that would have ended the program's own.
        registers.rip = STUB_ADDRESS + SYMBOLS["repeat_system_call"] + len(SYSCALL_INSTRUCTION)
        registers.rax = -form.restart_error
        tracee.set_registers(registers)
