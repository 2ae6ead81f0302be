"""Follow a thread through execve, and install the stub before the new program's first instruction."""

from __future__ import annotations

import errno
import mmap
import os
import struct
from collections.abc import Callable, Iterator
from functools import partial

from ..launcher.seccomp import Notification
from .page import MAP_FIXED, MMAP, PAGE_SIZE, link_stub
from .stub_x86_64 import SYMBOLS
from .tracee import Stop, Tracee, hold_caller, read_memory
from .vdso import AT_SYSINFO_EHDR, CLOCK_FUNCTIONS, Vdso

STUB_ADDRESS = 0x5500_5B00_0000
"""The same in every process, so that the filter can recognise the stub's own system calls.

It is just below where the kernel loads position-independent programs, far above the heaps of Go and the JVM, and in a
range that the address, thread and memory sanitizers leave to the program.
"""
DUP = 32
PAGE_DESCRIPTOR = -0x5B5B
"""The daemon answers `dup(PAGE_DESCRIPTOR)` with the shared page, which thus needs no name in the node's files."""

_CLOSE = 3
_MAP_FIXED_NOREPLACE = 0x100000
_WORD = struct.Struct("=Q")
_RECOGNISED_SIZE = 64


class StubInstaller:
    """The installer of the stub, which reports each program that did not get it."""

    def __init__(self, vdso: Vdso, report: Callable[[str], None]) -> None:
        self._vdso = vdso
        self._report = report
        self._followed_threads: set[int] = set()

    def is_following(self, thread: int) -> bool:
        """Return whether a thread is traced, so that its execve may proceed."""
        return thread in self._followed_threads

    def find_vdso(self, thread: int) -> int | None:
        """Return the address of a thread's vDSO; None if it has no stub. Raises OSError."""
        try:
            start = read_memory(thread, STUB_ADDRESS, _RECOGNISED_SIZE)
        except OSError as error:
            if error.errno == errno.EFAULT:
                return None
            raise
        clock_gettime: int = _WORD.unpack_from(start, SYMBOLS["vdso_clock_gettime"])[0]
        return clock_gettime - self._vdso.clock_gettime_offset if link_stub(clock_gettime).startswith(start) else None

    def follow_execve(self, notification: Notification) -> None:
        """Handle a reported execve. This takes as long as the call does."""
        try:
            with hold_caller(notification) as tracee, tracee.signals_blocked():
                if self._run_execve(tracee):
                    self._install_or_report(tracee)
        except ProcessLookupError:  # it was killed, or left the call and will be reported again: no program is missed
            pass
        except PermissionError as error:
            parent = name_program(notification.thread)
            if notification.is_waiting():
                self._report(f"the clock of a program that {parent} started could not be skewed: {error.strerror}")
            notification.continue_call()

    def _run_execve(self, tracee: Tracee) -> bool:
        """Let the thread repeat its execve. Return whether it has a new program, and is at the end of the call."""
        while tracee.last_stop is Stop.TRAP:
            tracee.resume()
        if tracee.last_stop is not Stop.SYSTEM_CALL:
            return False  # A signal comes first. The call will be reported again.
        thread = tracee.thread
        self._followed_threads.add(thread)
        try:
            stop = tracee.resume()
        finally:
            self._followed_threads.discard(thread)
        if stop is not Stop.EXEC:
            tracee.prevent_eintr()
            return False
        tracee.run_to_system_call()
        return True

    def _install_or_report(self, tracee: Tracee) -> None:
        try:
            self._install(tracee)
        except OSError as error:
            program = name_program(tracee.thread)
            tracee.get_registers()  # raises if the cause is that it has been killed
            reason = "the stub's address is in use" if error.errno == errno.EEXIST else error.strerror
            self._report(f"the clock of {program} could not be skewed: {reason}")

    def _install(self, tracee: Tracee) -> None:
        stack = tracee.get_registers().rsp
        if stack < 2**32:
            raise OSError(errno.ENOEXEC, "it is a 32-bit program")
        vdso = _read_vdso_address(tracee.thread, stack)
        call = partial(tracee.make_system_call, vdso + self._vdso.syscall_offset)
        code_flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _MAP_FIXED_NOREPLACE
        call(MMAP, STUB_ADDRESS, 2 * PAGE_SIZE, mmap.PROT_READ | mmap.PROT_EXEC, code_flags, -1, 0)
        page = call(DUP, PAGE_DESCRIPTOR)
        try:
            page_flags = mmap.MAP_SHARED | MAP_FIXED
            call(MMAP, STUB_ADDRESS + PAGE_SIZE, PAGE_SIZE, mmap.PROT_READ | mmap.PROT_WRITE, page_flags, page, 0)
        finally:
            call(_CLOSE, page)
        tracee.write(STUB_ADDRESS, link_stub(vdso + self._vdso.clock_gettime_offset))
        targets = {name: STUB_ADDRESS + SYMBOLS[f"skewed_{name}"] for name in CLOCK_FUNCTIONS}
        for offset, data in self._vdso.plan_redirection(targets):
            tracee.write(vdso + offset, data)


def name_program(thread: int) -> str:
    """Return the path of a thread's program, for a message."""
    try:
        return os.readlink(f"/proc/{thread}/exe")
    except OSError:
        return f"process {thread}"


def _read_vdso_address(thread: int, stack: int) -> int:
    """Return the address from a new program's stack. /proc/PID/auxv has it too, but is closed to other users."""
    words = _read_words(thread, stack + _WORD.size)  # behind the number of arguments
    for _ in ("arguments", "environment variables"):
        while next(words):
            pass
    while kind := next(words):
        value = next(words)
        if kind == AT_SYSINFO_EHDR:
            return value
    raise OSError(errno.ENOTSUP, "it has no vDSO")


def _read_words(thread: int, address: int) -> Iterator[int]:
    while True:
        size = PAGE_SIZE - address % PAGE_SIZE
        yield from (word for (word,) in _WORD.iter_unpack(read_memory(thread, address, size)))
        address += size
