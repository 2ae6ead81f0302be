"""Decide which system calls the clock layer needs to hear of, and handle each."""

from __future__ import annotations

import ctypes
import errno
import math
import struct
import threading
from collections.abc import Callable
from functools import partial

from ..launcher.seccomp import Abi, Action, Notification, Rule, SystemCall, argument_equals, called_from, run_in_thread
from .deadlines import TimedCalls, read_deadline, repeat_with_true_deadline
from .installer import DUP, PAGE_DESCRIPTOR, STUB_ADDRESS, StubInstaller, name_program
from .page import PAGE_SIZE, REALTIME, WALL_CLOCKS, SharedPage
from .pending import PendingDeadlines
from .skew import STARTUP_S
from .tracee import write_memory
from .vdso import Vdso

_X32 = 0x40000000
_EXECVE_AND_EXECVEAT = {Abi.X86_64: (59, 322, _X32 | 520, _X32 | 545), Abi.I386: (11, 358)}
_EXEC_CALLS = tuple(SystemCall(abi, number) for abi, numbers in _EXECVE_AND_EXECVEAT.items() for number in numbers)
_DUP = SystemCall(Abi.X86_64, DUP)
_IO_URING_SETUP = SystemCall(Abi.X86_64, 425)
_GETTIMEOFDAY, _TIME, _CLOCK_GETTIME = (SystemCall(Abi.X86_64, number) for number in (96, 201, 228))
_TWO_LONGS = struct.Struct("=qq")
_LONG = struct.Struct("=q")
_UTC_TIMEZONE = struct.pack("=ii", 0, 0)
_NS_PER_US = 1000


class ClockLayer:
    """The clocks of one node. `report` receives a line for each program or call that escaped the skew."""

    def __init__(self, skews_monotonic: bool, report: Callable[[str], None]) -> None:
        self._report = report
        self._vdso = Vdso()
        self.page = SharedPage(skews_monotonic, self._vdso.own_address + self._vdso.clock_gettime_offset)
        self._installer = StubInstaller(self._vdso, report)
        self._timed_calls = TimedCalls(self.page.skewed_clocks)
        self._limitations: set[str] = set()
        self._pending = PendingDeadlines(self.page, self._limitations.add)
        self._was_skewed = self._was_read = False
        self._startup: threading.Timer | None = None
        self._startup_reads = 0.0

    @property
    def was_read(self) -> bool:
        """Whether the node has read a clock other than in the start-up of a launch."""
        return self._was_read or self.page.count_reads() > self._startup_reads

    def note_launch(self) -> None:
        if self._startup is not None:
            self._startup.cancel()
        self._was_read = self.was_read
        self._startup_reads = math.inf
        self._startup = threading.Timer(STARTUP_S, lambda: setattr(self, "_startup_reads", self.page.count_reads()))
        self._startup.daemon = True
        self._startup.start()

    def set_clock(self, **setting: float) -> None:
        """Skew the clocks as `SharedPage.set_clock` does, and correct the pending waits and timers."""
        self.page.set_clock(**setting)
        self._was_skewed |= not self.page.current.skews[REALTIME].is_zero
        self._pending.correct()

    def list_limitations(self) -> list[str]:
        """Return why a skew may have had effects on the node that a wrong clock does not have on Linux."""
        return sorted(self._limitations) if self._was_skewed else []

    def list_rules(self) -> list[Rule]:
        """Return the rules of the filter."""
        from_stub = called_from(STUB_ADDRESS, PAGE_SIZE)
        return [
            *self._timed_calls.list_rules(exemption=from_stub),
            *(Rule(call) for call in (*_EXEC_CALLS, _GETTIMEOFDAY, _TIME, _IO_URING_SETUP)),
            Rule(_DUP, argument_equals(0, PAGE_DESCRIPTOR)),
            Rule(_CLOCK_GETTIME, from_stub, Action.ALLOW),
            *(Rule(_CLOCK_GETTIME, argument_equals(0, clock)) for clock in self.page.skewed_clocks),
        ]

    def handle(self, notification: Notification) -> None:
        """Answer a call that these rules have reported, now or in another thread."""
        if notification.call in _EXEC_CALLS:
            if self._installer.is_following(notification.thread):
                notification.continue_call()
            else:
                run_in_thread(self._installer.follow_execve, notification)
        elif notification.call == _DUP:
            try:
                notification.return_descriptor(self.page.descriptor)
            except OSError as error:
                notification.return_error(error.errno or errno.EIO)
        elif notification.call == _IO_URING_SETUP:  # its requests pass through shared memory, unseen by any filter
            self._limitations.add("it uses io_uring, whose deadlines the clock layer cannot translate")
            notification.continue_call()
        elif notification.call in (_GETTIMEOFDAY, _TIME, _CLOCK_GETTIME):
            self._attempt("a clock read", notification, lambda: self._answer_read(notification))
        else:
            self._attempt("a deadline", notification, lambda: self._translate_deadline(notification))

    def _attempt(self, subject: str, notification: Notification, action: Callable[[], None]) -> None:
        """Run an action that answers a call. If it fails, report that and leave the call to the kernel."""
        try:
            action()
        except OSError as error:
            program = name_program(notification.thread)
            # EIO means that a held thread has no room on its stack. Other errors may only mean that it was killed.
            if error.errno == errno.EIO or notification.is_waiting():
                self._report(f"{subject} of {program} could not be translated: {error.strerror}")
            notification.continue_call()

    def _translate_deadline(self, notification: Notification) -> None:
        form = self._timed_calls.identify(notification)
        generation = self.page.current
        deadline = read_deadline(notification, form, generation.skews)
        # A program without the stub has the true time, and was reported when it started.
        if deadline is None or self._installer.find_vdso(notification.thread) is None:
            notification.continue_call()
            return
        if deadline.clock in WALL_CLOCKS and form.is_cancelled_on_set(notification.arguments):
            self._limitations.add("it uses TFD_TIMER_CANCEL_ON_SET, which the clock layer cannot emulate")
        true = deadline.translate(generation)
        self._pending.add(notification, form, deadline, true, generation.number)
        if generation.skews[deadline.clock].is_zero:
            notification.continue_call()
        else:
            repeat = partial(repeat_with_true_deadline, notification, form, true, generation.number)
            run_in_thread(self._attempt, "a deadline", notification, repeat)

    def _answer_read(self, notification: Notification) -> None:
        """Answer a system call that asks for the time."""
        clock = ctypes.c_int(notification.arguments[0]).value if notification.call == _CLOCK_GETTIME else REALTIME
        vdso = self._installer.find_vdso(notification.thread)
        if vdso is None:
            notification.continue_call()
        elif 0 <= notification.instruction_pointer - vdso < self._vdso.size:
            # The stub wants the true time, and the vDSO cannot read this clock by itself on this machine.
            self.page.bypass_vdso(clock)
            notification.continue_call()
        else:
            try:
                result = _write_time(notification, *self.page.read_for_node(clock))
            except OSError as error:
                if error.errno not in (errno.EFAULT, errno.EINVAL):
                    raise
                notification.return_error(error.errno)
            else:
                notification.return_result(result)


def _write_time(notification: Notification, seconds: int, nanoseconds: int) -> int:
    """Store a time where the call has asked for it, and return the call's result."""
    first, second = notification.arguments[:2]
    if notification.call == _CLOCK_GETTIME:
        outputs = [(second, _TWO_LONGS.pack(seconds, nanoseconds))]
    elif notification.call == _GETTIMEOFDAY:
        outputs = [(first, _TWO_LONGS.pack(seconds, nanoseconds // _NS_PER_US)), (second, _UTC_TIMEZONE)]
    else:
        outputs = [(first, _LONG.pack(seconds))]
    for address, data in outputs:
        is_wanted = address or notification.call == _CLOCK_GETTIME  # The others accept null pointers.
        if is_wanted and notification.is_waiting():
            write_memory(notification.thread, address, data)
    return seconds if notification.call == _TIME else 0
