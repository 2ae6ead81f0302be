"""Wait for the reply of a simulated process, and answer its system calls meanwhile."""

from __future__ import annotations

import errno
import os
import select
import socket
import struct
import time
from contextlib import suppress
from typing import Any, Final, NamedTuple

from splitbrain.harness.agent.clock_layer.process_memory import write_memory
from splitbrain.harness.agent.launcher.seccomp_notifications import Listener, Notification
from splitbrain.harness.environments.sim_programs.escape_errors import EscapeError, Stack, parse_traceback
from splitbrain.harness.environments.sim_programs.process_watchdog import CHECK_PERIOD_S, Watchdog
from splitbrain.harness.environments.sim_programs.system_calls import CallHandler
from splitbrain.harness.environments.sim_programs.virtual_kernel import protocol

_REPLY_TIMEOUT_S: Final = 300.0
_TRACEBACK_TIMEOUT_S: Final = 5.0
_TRACEBACK_POLL_MS: Final = 20
_MAX_TRACEBACK_BYTES: Final = 1 << 16

SUSPENDED: Final = object()
"""What `Channel.receive` returns if the answer to a system call is deferred. Call it again after the answer."""


class SharedFiles(NamedTuple):
    """The descriptors of the files to which a process writes its stack on request, and its outputs."""

    traceback: int
    outputs: int


class Channel:
    """The connection to one process. That of a fork server has no `files`."""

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

    def receive(self, timeout_s: float = _REPLY_TIMEOUT_S) -> Any:  # noqa: ANN401 - see `protocol`
        """Return the next message, or `SUSPENDED`. Raises EOFError if the process has ended, and `EscapeError`."""
        watchdog, own_descriptor = Watchdog(timeout_s, self.handler.is_real), self._connection.fileno()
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
        deadline_s, text = time.monotonic() + _TRACEBACK_TIMEOUT_S, b""
        while time.monotonic() < deadline_s:
            if call is not None:
                call.return_error(errno.EPERM)
            time.sleep(_TRACEBACK_POLL_MS / 1000)
            previous, text = text, os.pread(self._files.traceback, _MAX_TRACEBACK_BYTES, 0)
            if text and text == previous:
                break
            call = self._listener.receive_next() if self._listener.fileno() in dict(self._poll.poll(0)) else None
        return parse_traceback(text.decode(errors="replace"))

    def close(self) -> None:
        self._connection.close()
        for descriptor in self._files or ():
            os.close(descriptor)
