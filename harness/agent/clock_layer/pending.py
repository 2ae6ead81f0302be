"""Correct the waits and timers that are pending when a node's clock is set, as Linux does with its own clock.

The kernel has their deadlines in true time. A waiting thread is made to repeat its call, which is translated again.
A timer can be set only by its own process, so one of its threads is held, and made to do that.

No call is reported when a wait ends, or when a timer is closed or given a relative time. So a record here may be
outdated, and is compared with the kernel's state before it is used.
"""

from __future__ import annotations

import errno
import os
import re
import struct
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ..launcher.seccomp import Notification, run_in_thread
from .deadlines import RED_ZONE_SIZE, STUB_SYSCALL, TIMERFD_SETTIME, Deadline, TimedCall, pack_time, read_generation
from .page import SharedPage
from .skew import NS_PER_S
from .tracee import Tracee, hold_thread, read_memory

_PAUSES_S = (0, 0.05, 0.5)
"""Before each pass over the records. A call that was answered just before the change may not have been made yet."""
_ITIMERSPEC = struct.Struct("=4q")
_RESTART_ERRORS = range(512, 517)
_RESTART_SYSCALL = 219
"""The call in which the kernel continues a wait for a futex after the thread was stopped."""


class _Record(NamedTuple):
    """A call with an absolute deadline, and the setting of the clock by which that was translated."""

    thread: int
    process: int
    """Only for a timer, which may outlive the thread."""
    form: TimedCall
    arguments: tuple[int, ...]
    deadline: Deadline
    true: Deadline
    generation: int

    @property
    def key(self) -> tuple[int, ...]:
        return (self.process, self.form.number, self.arguments[0]) if self.form.is_timer else (self.thread,)

    def is_wait(self, number: int, first: int, second: int) -> bool:
        """Return whether a thread that is in a call with these first arguments is in this wait."""
        return number in (self.form.number, _RESTART_SYSCALL) and (first % 2**64, second % 2**64) == self.arguments[:2]


class PendingDeadlines:
    """The last wait of each thread, and the last setting of each timer.

    `on_failure` is told of the deadlines that are left wrong.
    """

    def __init__(self, page: SharedPage, on_failure: Callable[[str], None]) -> None:
        self._page = page
        self._on_failure = on_failure
        self._records: dict[tuple[int, ...], _Record] = {}
        self._lock = threading.Lock()

    def add(self, call: Notification, form: TimedCall, deadline: Deadline, true: Deadline, generation: int) -> None:
        """Record a call before it is answered. Raises OSError."""
        process = _read_number(f"/proc/{call.thread}/status", "Tgid") if form.is_timer else 0
        record = _Record(call.thread, process, form, call.arguments, deadline, true, generation)
        with self._lock:
            self._records[record.key] = record

    def correct(self) -> None:
        """Begin to correct all deadlines. It cannot be awaited, because a thread may be frozen with its container."""
        run_in_thread(self._correct_older, self._page.current.number)

    def _correct_older(self, generation: int) -> None:
        for pause_s in _PAUSES_S:
            time.sleep(pause_s)
            for record in self._records.copy().values():
                if record.generation < generation and (thread := _find_thread(record)):
                    run_in_thread(self._correct_one, record, thread)
        with self._lock:
            self._records = {key: record for key, record in self._records.items() if record.generation >= generation}

    def _correct_one(self, record: _Record, thread: int) -> None:
        try:
            with hold_thread(thread) as tracee:
                if not self._is_latest(record):
                    return
                if not record.form.is_timer:
                    _repeat_wait(tracee, record)
                elif corrected := _reset_timer(tracee, record, self._page):
                    with self._lock:
                        if self._is_latest(record):
                            self._records[record.key] = corrected
        except OSError as error:
            # Other errors mean that the thread or the timer is gone.
            if error.errno in (errno.EPERM, errno.EIO) and _find_thread(record) == thread:
                self._on_failure(f"a deadline could not be corrected: {error.strerror}")

    def _is_latest(self, record: _Record) -> bool:
        return self._records.get(record.key, record) is record


def _find_thread(record: _Record) -> int | None:
    """Return the thread to hold for a correction; None if the wait or the timer is known to be over."""
    if not record.true.interval_ns and record.true.time_ns <= time.clock_gettime_ns(record.true.clock):
        return None
    with suppress(OSError):
        if not record.form.is_timer:
            call = Path(f"/proc/{record.thread}/syscall").read_text(encoding="ascii").split()[:3]
            is_waiting = call != ["running"] and record.is_wait(*(int(word, 0) for word in call))
            return record.thread if is_waiting else None
        living = map(int, os.listdir(f"/proc/{record.process}/task"))
        for thread in sorted(living, key=lambda thread: thread != record.thread):
            is_zombie = b"\nState:\tZ" in Path(f"/proc/{thread}/status").read_bytes()
            if not is_zombie and record.form.find_clock(thread, record.arguments) == record.true.clock:
                return thread
    return None


def _repeat_wait(tracee: Tracee, record: _Record) -> None:
    """Make the thread begin the program's own call again, if it is still in that wait."""
    registers = tracee.get_registers()
    if not record.is_wait(registers.orig_rax, registers.rdi, registers.rsi) or -registers.rax not in _RESTART_ERRORS:
        return
    if registers.rip == STUB_SYSCALL.stop:
        if read_generation(tracee.thread, registers.rsp) != record.generation:
            return
        registers.rax = record.form.timeout_result  # the stub then sees that the clock was set
    else:
        registers.orig_rax = record.form.number
        registers.rax = -record.form.restart_error
    tracee.set_registers(registers)


def _reset_timer(tracee: Tracee, record: _Record, page: SharedPage) -> _Record | None:
    """Set the timer by the current clock and return its new record; None if it has expired or was set otherwise."""
    timer, flags = record.arguments[:2]
    with tracee.borrow_thread():
        call = partial(tracee.make_system_call, STUB_SYSCALL.start)
        buffer = tracee.get_registers().rsp - RED_ZONE_SIZE - _ITIMERSPEC.size
        before_ns = time.clock_gettime_ns(record.true.clock)
        call(record.form.number + 1, timer, buffer)  # timer_gettime or timerfd_gettime
        periods = _count_periods(record.true, read_memory(tracee.thread, buffer, _ITIMERSPEC.size), before_ns)
        if periods is None:
            return None
        if record.form.number == TIMERFD_SETTIME:  # setting it discards the expirations that have not been read
            periods -= min(periods, _read_number(f"/proc/{tracee.thread}/fdinfo/{timer}", "ticks"))
        deadline = record.deadline._replace(time_ns=record.deadline.time_ns + periods * record.deadline.interval_ns)
        generation = page.current
        true = deadline.translate(generation)
        tracee.write(buffer, pack_time(true.interval_ns) + pack_time(true.time_ns))
        call(record.form.number, timer, flags, buffer, 0)
    return record._replace(deadline=deadline, true=true, generation=generation.number)


def _count_periods(true: Deadline, state: bytes, before_ns: int) -> int | None:
    """Return how often a timer has expired, given its state at some time since `before_ns`.

    Returns None if it is not counting down to that deadline, or to one of its repetitions.
    """
    interval_s, interval_ns, left_s, left_ns = _ITIMERSPEC.unpack(state)
    interval_ns = interval_s * NS_PER_S + interval_ns
    left_ns = left_s * NS_PER_S + left_ns
    if not left_ns or interval_ns != true.interval_ns:
        return None
    periods: int = max(0, -((true.time_ns - before_ns - left_ns) // interval_ns)) if interval_ns else 0
    asked_ns = true.time_ns + periods * interval_ns - left_ns
    return periods if before_ns <= asked_ns <= time.clock_gettime_ns(true.clock) else None


def _read_number(path: str, name: str) -> int:
    """Return the value of a line such as `Tgid: 7` in a file of /proc; 0 if there is none. Raises OSError."""
    match = re.search(rf"^{name}:\s*(\d+)".encode(), Path(path).read_bytes(), re.MULTILINE)
    return int(match[1]) if match else 0
