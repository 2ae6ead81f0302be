"""Translate absolute deadlines from a node's clock to the true clock, with which the kernel compares them.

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
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from ..launcher.seccomp import Abi, Action, Condition, Notification, Rule, SystemCall, argument_equals, argument_is_null
from .installer import STUB_ADDRESS
from .page import MONOTONIC, REALTIME, Generation
from .skew import DRIFT_UNIT, NS_PER_S
from .stub_x86_64 import SYMBOLS
from .tracee import ARGUMENT_REGISTERS, ERESTARTNOHAND, ERESTARTNOINTR, ERESTARTSYS, hold_caller, read_memory
from .vdso import SYSCALL_INSTRUCTION

_FUTEX = 202
_TIMER_SETTIME = 223
_CLOCK_NANOSLEEP = 230
_MQ_TIMEDSEND = 242
_MQ_TIMEDRECEIVE = 243
TIMERFD_SETTIME = 286
_FUTEX_WAITV = 449
_FUTEX_WAIT = 455
_LOCK_PI = 6
_WAIT_BITSET = 9
_WAIT_REQUEUE_PI = 11
_LOCK_PI2 = 13
_FUTEX_OPERATION_MASK = 0x7F
_FUTEX_CLOCK_REALTIME = 0x100
_TIMER_ABSTIME = 0x1
_TIMER_CANCEL_ON_SET = 0x2

STUB_SYSCALL = range(
    STUB_ADDRESS + SYMBOLS["repeat_system_call"],
    STUB_ADDRESS + SYMBOLS["repeat_system_call"] + len(SYSCALL_INSTRUCTION),
)
"""The addresses of the stub's `syscall` instruction, whose calls the filter does not report."""

_TIMESPEC = struct.Struct("=qq")
_FRAME = struct.Struct("=16s16s8q")
"""`struct frame` of stub.c."""
RED_ZONE_SIZE = 128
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
    clock: int | Callable[[int, int], int | None]
    """The clock, or how to find it from the thread and the timer."""
    restart_error: int
    """How the kernel treats the call when a signal interrupts it."""
    timeout_result: int | None = -errno.ETIMEDOUT
    """None for a call that does not wait, but sets a timer. Its argument has an interval before the deadline."""

    @property
    def is_timer(self) -> bool:
        return self.timeout_result is None

    def find_clock(self, thread: int, arguments: Sequence[int]) -> int | None:
        """Return the clock of such a call; None if its timer does not exist. Raises OSError."""
        return self.clock if isinstance(self.clock, int) else self.clock(thread, ctypes.c_int(arguments[0]).value)

    def is_cancelled_on_set(self, arguments: Sequence[int]) -> bool:
        """Return whether such a call asks to be told when the clock is set."""
        return self.number == TIMERFD_SETTIME and bool(arguments[1] & _TIMER_CANCEL_ON_SET)


def _list_timed_calls(clocks: Collection[int]) -> Iterator[TimedCall]:
    is_absolute = argument_equals(1, _TIMER_ABSTIME, _TIMER_ABSTIME)
    yield TimedCall(_TIMER_SETTIME, is_absolute, 2, _find_timer_clock, ERESTARTNOINTR, None)
    yield TimedCall(TIMERFD_SETTIME, is_absolute, 2, _find_timerfd_clock, ERESTARTNOINTR, None)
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


def _find_timer_clock(thread: int, timer: int) -> int | None:
    timers = Path(f"/proc/{thread}/timers").read_text(encoding="ascii")
    # Each timer has several lines, from one such as "ID: 2" to one such as "ClockID: 0".
    match = re.search(rf"^ID: {timer}$.*?^ClockID: (-?\d+)", timers, re.MULTILINE | re.DOTALL)
    return int(match[1]) if match else None


def _find_timerfd_clock(thread: int, timer: int) -> int | None:
    descriptors = Path(f"/proc/{thread}/fdinfo")
    try:
        details = (descriptors / str(timer)).read_bytes()
    except FileNotFoundError:
        descriptors.stat()  # raises if it is /proc that is missing, and not the descriptor
        return None
    match = re.search(rb"^clockid: (\d+)", details, re.MULTILINE)
    return int(match[1]) if match else None


class Deadline(NamedTuple):
    """The time at which a wait ends or a timer expires, and the interval of a periodic timer."""

    clock: int
    time_ns: int
    interval_ns: int = 0

    def translate(self, generation: Generation) -> Deadline:
        """Convert from the node's clock to the true clock."""
        skew = generation.skews[self.clock]
        time_ns = skew.translate_deadline(self.time_ns, time.clock_gettime_ns(self.clock))
        interval_ns = -(-self.interval_ns * DRIFT_UNIT // (DRIFT_UNIT + skew.drift))  # rounded up, so never to 0
        return Deadline(self.clock, min(max(1, time_ns), _NEVER_S * NS_PER_S), min(interval_ns, _NEVER_S * NS_PER_S))


def pack_time(time_ns: int) -> bytes:
    """Return a `struct timespec`."""
    return _TIMESPEC.pack(*divmod(time_ns, NS_PER_S))


def read_generation(thread: int, stack: int) -> int:
    """Return the setting of the clock by which a thread's wait in the stub was translated. Raises OSError."""
    generation: int = _FRAME.unpack(read_memory(thread, stack, _FRAME.size))[4]
    return generation


def read_deadline(notification: Notification, form: TimedCall, clocks: Collection[int]) -> Deadline | None:
    """Return the deadline of a call; None if it does not depend on one of these clocks. Raises OSError."""
    clock = form.find_clock(notification.thread, notification.arguments)
    if clock is None or clock not in clocks:
        return None
    size = _TIMESPEC.size * (2 if form.is_timer else 1)
    try:
        time.clock_gettime_ns(clock)  # An alarm clock needs hardware, and the kernel refuses the call without it.
        data = read_memory(notification.thread, notification.arguments[form.deadline_argument], size)
    except OSError as error:
        if error.errno in (errno.EFAULT, errno.EINVAL):
            return None
        raise
    times = list(_TIMESPEC.iter_unpack(data))
    if not all(seconds >= 0 and 0 <= nanoseconds < NS_PER_S for seconds, nanoseconds in times):
        return None
    *interval_ns, time_ns = (seconds * NS_PER_S + nanoseconds for seconds, nanoseconds in times)
    # Zero disarms a timer, and has passed on every clock.
    return Deadline(clock, time_ns, *interval_ns) if 0 < time_ns < _NEVER_S * NS_PER_S else None


def repeat_with_true_deadline(notification: Notification, form: TimedCall, true: Deadline, generation: int) -> None:
    """Answer a call by making its thread, which must have the stub, repeat it. Raises OSError."""
    is_timer = form.is_timer
    seconds_left = 0 if is_timer else max(0, (true.time_ns - time.clock_gettime_ns(true.clock)) // NS_PER_S)
    with hold_caller(notification) as tracee:
        registers = tracee.get_registers()
        frame = _FRAME.pack(
            pack_time(true.interval_ns),
            pack_time(true.time_ns - seconds_left * NS_PER_S),
            seconds_left,
            _IMPOSSIBLE_RESULT if is_timer else form.timeout_result,
            generation,
            form.number,
            *(registers.rdx, registers.r10, registers.r8, registers.rip),
        )
        registers.rsp -= RED_ZONE_SIZE + len(frame)
        tracee.write(registers.rsp, frame)
        argument = registers.rsp if is_timer else registers.rsp + _TIMESPEC.size
        setattr(registers, ARGUMENT_REGISTERS[form.deadline_argument], argument)
        # The thread now looks as if the stub's call had been interrupted. The kernel restarts that call, or ends it
        # with EINTR if a signal has arrived that would have ended the program's own.
        registers.rip = STUB_SYSCALL.stop
        registers.rax = -form.restart_error
        tracee.set_registers(registers)
