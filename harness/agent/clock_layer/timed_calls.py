"""The system calls that take an absolute deadline: when they do, where it is, and which clock it refers to."""

from __future__ import annotations

import ctypes
import errno
import re
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from ..launcher.seccomp_filter import Abi, Action, Condition, Rule, SystemCall, argument_equals, argument_is_null
from ..launcher.seccomp_notifications import Notification
from .shared_page import MONOTONIC, REALTIME
from .tracee import ERESTARTNOHAND, ERESTARTNOINTR, ERESTARTSYS

_FUTEX, _TIMER_SETTIME, _CLOCK_NANOSLEEP, _MQ_TIMEDSEND, _MQ_TIMEDRECEIVE = 202, 223, 230, 242, 243
_TIMERFD_SETTIME, _FUTEX_WAITV, _FUTEX_WAIT = 286, 449, 455
_LOCK_PI, _WAIT_BITSET, _WAIT_REQUEUE_PI, _LOCK_PI2 = 6, 9, 11, 13
_FUTEX_OPERATION_MASK, _FUTEX_CLOCK_REALTIME = 0x7F, 0x100
_TIMER_ABSTIME = 0x1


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
