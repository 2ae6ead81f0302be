"""Wait for the reply of a simulated process, answer its system calls meanwhile, and notice if it is stuck."""

from __future__ import annotations

import errno
import os
import select
import socket
import struct
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from splitbrain.harness.agent.clock_layer.tracee import write_memory
from splitbrain.harness.agent.deadline import Deadline, scale_to_load
from splitbrain.harness.agent.launcher.seccomp import Listener, Notification
from splitbrain.harness.environments.sim.programs.escapes import EscapeError, Stack, parse_traceback
from splitbrain.harness.environments.sim.programs.syscalls import CallHandler
from splitbrain.harness.environments.sim.programs.virtual_kernel import protocol

_REPLY_TIMEOUT_S: Final = 300.0
_TRACEBACK_TIMEOUT_S: Final = 5.0
_TRACEBACK_POLL_MS: Final = 20
_MAX_TRACEBACK_BYTES: Final = 1 << 16

SUSPENDED: Final = object()
"""What `Channel.receive` returns if the answer to a system call is deferred. Call it again after the answer."""

BUSY_LIMIT_S: Final = 5.0
"""The CPU time after which a step counts as a busy loop. Wall time would prove nothing on a loaded machine."""

_WEIGHT_WHILE_CALLING: Final = 0.25
"""A process that keeps making system calls gets more time, since it is probably importing modules."""

CHECK_PERIOD_S: Final = 0.5
_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")


class SharedFiles(NamedTuple):
    """The descriptors of the files to which a process writes its stack on request, and its outputs."""

    traceback: int
    outputs: int


class Channel:
    """The connection to one process. The channel of a fork server has no `files`."""

    def __init__(
        self,
        connection: socket.socket,
        pid: int,
        listener: Listener,
        handler: CallHandler,
        files: SharedFiles | None = None,
    ) -> None:
        self.pid = pid
        self.handler = handler
        self._connection = connection
        self._listener = listener
        self._files = files
        self._last_caller = pid
        """The process or, while that waits for a forked child, the child. Each calls `getrandom` when it begins."""
        self._poll = select.poll()
        for descriptor in (connection.fileno(), listener.fileno()):
            self._poll.register(descriptor, select.POLLIN)

    def send(self, message: object) -> None:
        self._last_caller = self.pid
        with suppress(ConnectionError):  # `receive` reports that the process is gone
            protocol.send_message(self._connection.send, message)

    def receive(self, timeout_s: float | None = None) -> Any:  # noqa: ANN401 - see `protocol`
        """Return the next message, or `SUSPENDED`. Raises EOFError if the process has ended, and `EscapeError`."""
        watchdog = Watchdog(timeout_s, self.handler.is_real)
        own_descriptor = self._connection.fileno()
        while True:
            ready = dict(self._poll.poll(CHECK_PERIOD_S * 1000))
            if own_descriptor in ready:
                try:
                    return protocol.receive_message(self._connection.recv)
                except ConnectionError:
                    raise EOFError from None
            call = self._listener.receive_next() if ready else None
            try:
                if call is not None:
                    self._last_caller = call.thread
                    if self.handler.handle(call):
                        return SUSPENDED
                    call = None
                watchdog.check(self._find_active_process, is_quiet=not ready)
            except EscapeError as escape:
                raise EscapeError(str(escape), self._read_stack(call)) from None

    def take_outputs(self) -> list[tuple[Any, ...]]:
        """Return the outputs since the last call, each with the process's monotonic time first."""
        assert self._files is not None
        if not (size := os.lseek(self._files.outputs, 0, os.SEEK_CUR)):  # the process shares this position
            return []
        os.lseek(self._files.outputs, 0, os.SEEK_SET)
        return protocol.decode_outputs(os.pread(self._files.outputs, size, 0))

    def set_clock(self, address: int, monotonic_ns: int) -> None:
        """Advance the clock of a process that waits for the answer to a system call."""
        for pid in {self.pid, self._last_caller}:
            with suppress(OSError):  # `receive` reports that the process is gone
                write_memory(pid, address, struct.pack("=qq", *divmod(monotonic_ns, 10**9)))

    def _find_active_process(self) -> int:
        return self._last_caller if os.path.exists(f"/proc/{self._last_caller}") else self.pid

    def _read_stack(self, call: Notification | None) -> Stack:
        """Make the process write its Python stack. Its calls fail meanwhile, since it may have blocked signals."""
        if self._files is None:
            return ()
        with suppress(ProcessLookupError):
            os.kill(self._find_active_process(), protocol.TRACEBACK_SIGNAL)
        deadline = Deadline(_TRACEBACK_TIMEOUT_S)
        text = b""
        while not deadline.has_passed():
            if call is not None:
                call.return_error(errno.EPERM)
            time.sleep(_TRACEBACK_POLL_MS / 1000)
            previous = text
            text = os.pread(self._files.traceback, _MAX_TRACEBACK_BYTES, 0)
            if text and text == previous:
                break
            call = self._listener.receive_next() if self._listener.fileno() in dict(self._poll.poll(0)) else None
        return parse_traceback(text.decode(errors="replace"))

    def close(self) -> None:
        self._connection.close()
        for descriptor in self._files or ():
            os.close(descriptor)


class Watchdog:
    """A watchdog for one step. A real process may compute and sleep until the timeout.

    `timeout_s` is one of the system under test. Without it, the harness's own applies, which follows the load.
    """

    def __init__(self, timeout_s: float | None, is_real: bool) -> None:
        self._timeout_s = timeout_s
        self._is_real = is_real
        self._began_s = self._checked_s = time.monotonic()
        self._previous: tuple[int, float] | None = None
        self._used_s = 0.0
        self._quiet_checks = 0

    def check(self, find_pid: Callable[[], int], is_quiet: bool) -> None:
        """Raise `EscapeError` if the process is stuck. `is_quiet` means that it has made no call for a period."""
        now_s = time.monotonic()
        if now_s - self._checked_s < CHECK_PERIOD_S and not is_quiet:
            return
        self._checked_s = now_s
        timeout_s = self._timeout_s or scale_to_load(_REPLY_TIMEOUT_S)
        if now_s - self._began_s > timeout_s:
            raise EscapeError(f"it did not finish within {timeout_s:g} s of real time")
        if self._is_real:
            return
        pid = find_pid()
        state, cpu_s = read_process_state(pid)
        used_s = cpu_s - self._previous[1] if self._previous and self._previous[0] == pid else None
        self._previous = pid, cpu_s
        self._used_s += (used_s or 0) * (1 if is_quiet else _WEIGHT_WHILE_CALLING)
        self._quiet_checks = self._quiet_checks + 1 if is_quiet and state == "S" and used_s == 0 else 0
        if self._used_s > BUSY_LIMIT_S:
            raise EscapeError(f"a thread has computed for {BUSY_LIMIT_S:g} s without waiting for anything")
        if self._quiet_checks >= 2:
            raise EscapeError("a thread waits in C code, where the simulator cannot wake it")


def read_process_state(pid: int) -> tuple[str, float]:
    """Return a process's state letter, and its CPU time with that of the children that it has reaped."""
    try:
        state, *fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].split()
    except OSError:
        return "X", 0.0
    return state.decode(), sum(map(int, fields[10:14])) / _TICKS_PER_S
