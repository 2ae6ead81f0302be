"""Start, track and stop the processes of runs. Each is forked by a fork server (see `forkserver`)."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from splitbrain.harness.agent.procfs import read_process_state

FORK_SERVER_COMMAND = (sys.executable, "-P", "-m", "splitbrain.harness.campaign.forkserver")
_POLL_S = 0.01


class ForkServer:
    """A handle to a fork server, which serves one run at a time. Its standard error goes to `errors`."""

    def __init__(self, errors: BinaryIO) -> None:
        parent_end, child_end = socket.socketpair()
        # The socket file is unbuffered, so that closing it cannot fail.
        with child_end, parent_end:
            self._requests = parent_end.makefile("rwb", buffering=0)
            # The server gets its own process group, so that Ctrl-C does not reach it.
            self._process = subprocess.Popen(
                FORK_SERVER_COMMAND, stdin=child_end.fileno(), stdout=subprocess.DEVNULL, stderr=errors, process_group=0
            )

    def send_request(self, request: str) -> int:
        """Send one line to the server, and return its reply. Raises `OSError` if the server has exited."""
        with suppress(ConnectionError):
            self._requests.write(request.encode() + b"\n")
            if answer := self._requests.readline():
                return int(answer)
        raise ChildProcessError(f"the process that starts runs has ended with exit code {self._process.wait()}")

    def is_alive(self) -> bool:
        return self._process.poll() is None

    def close(self) -> int:
        """Kill the server if it is still running, and return its exit code."""
        with self._requests:
            self._process.kill()
        return self._process.wait()


class RunProcess:
    """The process of a run, which leads a process group. Its process id cannot be reused until it is reaped."""

    def __init__(self, server: ForkServer, arguments: Sequence[str], memory_mb: int, output: Path) -> None:
        """Start `splitbrain` with these arguments. Raises `OSError` if the fork server has exited."""
        self.server = server
        request = {"words": arguments, "memory_bytes": memory_mb << 20, "output": str(output)}
        self.pid = server.send_request(json.dumps(request))

    def wait_for_exit(self, seconds: float) -> bool:
        """Wait up to `seconds` for the process to exit, and return whether it did.

        This polls because only the fork server can call `waitpid`, and the Python builds of conda-forge and uv have no
        `os.pidfd_open`.
        """
        deadline = time.monotonic() + seconds
        while (state := read_process_state(self.pid)) is not None and state.is_alive:
            if time.monotonic() >= deadline:
                return False
            time.sleep(_POLL_S)
        return True

    def signal_group(self, number: signal.Signals) -> None:
        """Send the signal to the run's process group, if the group still exists."""
        with suppress(ProcessLookupError):
            os.killpg(self.pid, number)

    def reap(self) -> int:
        """Return the exit code. Call this after the whole group has ended. Raises `OSError` if the fork server has
        exited.
        """
        return self.server.send_request("reap")


class ChildProcesses:
    """The processes of the current runs. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: set[RunProcess] = set()
        self._idle_servers: list[ForkServer] = []
        self.stopping = False

    def start(self, arguments: Sequence[str], memory_mb: int, output: Path) -> RunProcess | None:
        """Start `splitbrain` with these arguments, from an idle or new fork server, with its stderr in `output`.

        Return None if `stop` has been called. Raises `OSError`.
        """
        with self._lock, output.open("wb") as errors:
            if self.stopping:
                return None
            server = self._take_idle_server() or ForkServer(errors)
        try:
            process = RunProcess(server, arguments, memory_mb, output)  # a new server takes a second to reply
        except BaseException:
            server.close()
            raise
        with self._lock:
            self._running.add(process)
            if self.stopping:
                process.signal_group(signal.SIGTERM)
        return process

    def reap(self, process: RunProcess) -> int:
        """Forget a process that has ended with its whole group, and return its exit code.

        Its fork server becomes idle. If that server has died, the exit code is the server's.
        """
        with self._lock:
            self._running.discard(process)
        try:
            code = process.reap()
        except OSError:  # the fork server was killed, and the run with it
            return process.server.close()
        with self._lock:
            self._idle_servers.append(process.server)
            if self.stopping:
                self._close_idle()
        return code

    def stop(self) -> None:
        """Send SIGTERM to all processes, close the idle fork servers, and start no more."""
        with self._lock:
            self.stopping = True
            self._signal_all(signal.SIGTERM)
            self._close_idle()

    def interrupt(self) -> None:
        """Send SIGINT, which makes runs abandon their teardown within seconds and report what they leave behind."""
        with self._lock:
            self._signal_all(signal.SIGINT)

    def _signal_all(self, number: signal.Signals) -> None:
        for process in self._running:
            process.signal_group(number)

    def _take_idle_server(self) -> ForkServer | None:
        """Remove and return an idle fork server that is still alive, or None. Dead servers are discarded."""
        while self._idle_servers:
            server = self._idle_servers.pop()
            if server.is_alive():
                return server
            server.close()
        return None

    def _close_idle(self) -> None:
        while self._idle_servers:
            self._idle_servers.pop().close()
