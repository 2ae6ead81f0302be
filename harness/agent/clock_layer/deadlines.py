"""Translate absolute deadlines from a node's clock to the true one, with which the kernel compares them.

Untranslated, a wait of 300 ms would last an hour if the clock is an hour ahead, and end at once if it is behind. The
program's own copy of the deadline must not change. So the thread is sent to `repeat_system_call` in stub.c, with the
true deadline on its stack.
"""

from __future__ import annotations

import ctypes
import errno
import re
import struct
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from ..launcher.seccomp import Abi, Action, Condition, Notification, Rule, SystemCall, argument_equals, argument_is_null
from .installer import STUB_ADDRESS
from .page import MONOTONIC, REALTIME, Generation
from .skew import NS_PER_S
from .stub_x86_64 import SYMBOLS
from .tracee import ARGUMENT_REGISTERS, ERESTARTNOHAND, ERESTARTNOINTR, ERESTARTSYS, hold_caller, read_memory
from .vdso import SYSCALL_INSTRUCTION

_FUTEX, _TIMER_SETTIME, _CLOCK_NANOSLEEP, _MQ_TIMEDSEND, _MQ_TIMEDRECEIVE = 202, 223, 230, 242, 243
_TIMERFD_SETTIME, _FUTEX_WAITV, _FUTEX_WAIT = 286, 449, 455
_LOCK_PI, _WAIT_BITSET, _WAIT_REQUEUE_PI, _LOCK_PI2 = 6, 9, 11, 13
_FUTEX_OPERATION_MASK, _FUTEX_CLOCK_REALTIME = 0x7F, 0x100
_TIMER_ABSTIME = 0x1

_TIMESPEC = struct.Struct("=qq")
_FRAME = struct.Struct("=16s16s8q")
"""`struct frame` of stub.c."""
_RED_ZONE_SIZE = 128
"""So much below the stack pointer belongs to the running function."""
_NEVER_S = 2**63 // NS_PER_S
"""The kernel treats a deadline from here on as one that never comes."""
_IMPOSSIBLE_RESULT = 1
"""No call that sets a timer returns this."""


class TimedCall(NamedTuple):
    """One way to pass an absolute deadline to the kernel."""

    number: int
    conditions: tuple[Condition, ...]
    """When the call has this form."""
    deadline_argument: int
    clock: int | Callable[[Notification], int | None]
    """The clock, or how to find it. None means that the call names a timer that does not exist."""
    restart_error: int
    """How the kernel treats the call when a signal interrupts it."""
    timeout_result: int | None = -errno.ETIMEDOUT
    """None for a call that does not wait, but sets a timer. Its argument has an interval before the deadline."""


def _list_timed_calls(clocks: Collection[int]) -> Iterator[TimedCall]:
    is_absolute = argument_equals(1, _TIMER_ABSTIME, _TIMER_ABSTIME)
    yield TimedCall(_TIMER_SETTIME, is_absolute, 2, _find_timer_clock, ERESTARTNOINTR, None)
    yield TimedCall(_TIMERFD_SETTIME, is_absolute, 2, _find_timerfd_clock, ERESTARTNOINTR, None)
    yield TimedCall(_MQ_TIMEDSEND, (), 4, REALTIME, ERESTARTSYS)
    yield TimedCall(_MQ_TIMEDRECEIVE, (), 4, REALTIME, ERESTARTSYS)
    yield TimedCall(_FUTEX, argument_equals(1, _LOCK_PI, _FUTEX_OPERATION_MASK), 3, REALTIME, ERESTARTNOINTR)
    for clock in clocks:
        yield TimedCall(_CLOCK_NANOSLEEP, argument_equals(0, clock) + is_absolute, 2, clock, ERESTARTNOHAND, 0)
    for clock, flag in ((REALTIME, _FUTEX_CLOCK_REALTIME), (MONOTONIC, 0)):
        if clock not in clocks:
            continue
        yield TimedCall(_FUTEX_WAITV, argument_equals(4, clock), 3, clock, ERESTARTSYS)
        yield TimedCall(_FUTEX_WAIT, argument_equals(5, clock), 4, clock, ERESTARTSYS)
        for operation in (_WAIT_BITSET, _WAIT_REQUEUE_PI, _LOCK_PI2):
            conditions = argument_equals(1, operation | flag, _FUTEX_OPERATION_MASK | _FUTEX_CLOCK_REALTIME)
            restart_error = ERESTARTNOHAND if operation == _WAIT_BITSET else ERESTARTNOINTR
            yield TimedCall(_FUTEX, conditions, 3, clock, restart_error)


class TimedCalls:
    """The calls whose deadlines may refer to some clocks."""

    def __init__(self, clocks: Collection[int]) -> None:
        self._by_call: dict[SystemCall, list[TimedCall]] = {}
        for form in _list_timed_calls(clocks):
            self._by_call.setdefault(SystemCall(Abi.X86_64, form.number), []).append(form)

    def list_rules(self, exemption: tuple[Condition, ...]) -> Iterator[Rule]:
        """Yield the rules that report these calls, unless they have no deadline or the exemption holds."""
        for call, forms in self._by_call.items():
            yield Rule(call, exemption, Action.ALLOW)
            yield Rule(call, argument_is_null(forms[0].deadline_argument), Action.ALLOW)
            yield from (Rule(call, form.conditions) for form in forms)

    def identify(self, notification: Notification) -> TimedCall:
        """Return the form of a call that these rules have reported."""
        return next(
            form
            for form in self._by_call[notification.call]
            if all(condition.holds_for(notification.arguments) for condition in form.conditions)
        )


def _find_timer_clock(notification: Notification) -> int | None:
    timer = ctypes.c_int(notification.arguments[0]).value
    timers = Path(f"/proc/{notification.thread}/timers").read_text(encoding="ascii")
    match = re.search(rf"^ID: {timer}$.*?^ClockID: (-?\d+)", timers, re.MULTILINE | re.DOTALL)
    return int(match[1]) if match else None


def _find_timerfd_clock(notification: Notification) -> int | None:
    descriptors = Path(f"/proc/{notification.thread}/fdinfo")
    try:
        details = (descriptors / str(ctypes.c_int(notification.arguments[0]).value)).read_bytes()
    except FileNotFoundError:
        descriptors.stat()  # raises if it is /proc that is missing, and not the descriptor
        return None
    match = re.search(rb"^clockid: (\d+)", details, re.MULTILINE)
    return int(match[1]) if match else None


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
