"""The processes of runs, so that all of them can be stopped. They are forks of starters (see `starter`)."""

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

from splitbrain.harness.agent.process import state_of

STARTER = (sys.executable, "-P", "-m", "splitbrain.harness.campaign.forkserver")
_POLL_S = 0.01


class Starter:
    """A process that starts runs, one at a time. It says in `errors` why it cannot start."""

    def __init__(self, errors: BinaryIO) -> None:
        ours, theirs = socket.socketpair()
        # Without a buffer, so that closing it cannot fail.
        with theirs, ours:
            self._requests = ours.makefile("rwb", buffering=0)
            # In a group of its own, so that Ctrl-C does not reach it.
            self._process = subprocess.Popen(
                STARTER, stdin=theirs.fileno(), stdout=subprocess.DEVNULL, stderr=errors, process_group=0
            )

    def ask(self, request: str) -> int:
        """Return the answer to a line. Raises `OSError` if the process has ended."""
        with suppress(ConnectionError):
            self._requests.write(request.encode() + b"\n")
            if answer := self._requests.readline():
                return int(answer)
        raise ChildProcessError(f"the process that starts runs has ended with exit code {self._process.wait()}")

    def alive(self) -> bool:
        return self._process.poll() is None

    def close(self) -> int:
        """End the process, unless it has ended, and return its exit code."""
        with self._requests:
            self._process.kill()
        return self._process.wait()


class RunProcess:
    """The process of a run, which leads a process group. Nothing else can get its id before it is reaped."""

    def __init__(self, starter: Starter, words: Sequence[str], memory_mb: int, output: Path) -> None:
        """Call `splitbrain` with these arguments. Raises `OSError` if the starter has ended."""
        self.starter = starter
        request = {"words": words, "memory_bytes": memory_mb << 20, "output": str(output)}
        self.pid = starter.ask(json.dumps(request))

    def ends_within(self, seconds: float) -> bool:
        """Return whether the process ends within that time.

        This polls because only the starter can call `waitpid`, and the Python builds of conda-forge and uv have no
        `os.pidfd_open`.
        """
        deadline = time.monotonic() + seconds
        while (state := state_of(self.pid)) is not None and state.is_alive:
            if time.monotonic() >= deadline:
                return False
            time.sleep(_POLL_S)
        return True

    def signal_group(self, number: signal.Signals) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.pid, number)

    def reap(self) -> int:
        """Return the exit code, once the whole group has ended. Raises `OSError` if the starter has."""
        return self.starter.ask("reap")


class ChildProcesses:
    """The processes of the current runs. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: set[RunProcess] = set()
        self._idle: list[Starter] = []
        self.stopping = False

    def start(self, words: Sequence[str], memory_mb: int, output: Path) -> RunProcess | None:
        """Call `splitbrain` with these arguments; return None if everything is being stopped. Raises `OSError`."""
        with self._lock, output.open("wb") as errors:
            if self.stopping:
                return None
            starter = self._idle_starter() or Starter(errors)
        try:
            process = RunProcess(starter, words, memory_mb, output)  # a new starter takes a second to answer
        except BaseException:
            starter.close()
            raise
        with self._lock:
            self._running.add(process)
            if self.stopping:
                process.signal_group(signal.SIGTERM)
        return process

    def reap(self, process: RunProcess) -> int:
        """Forget a process that has ended with its whole group, and return its exit code."""
        with self._lock:
            self._running.discard(process)
        try:
            code = process.reap()
        except OSError:  # the starter was killed, and the run with it
            return process.starter.close()
        with self._lock:
            self._idle.append(process.starter)
            if self.stopping:
                self._close_idle()
        return code

    def stop(self) -> None:
        """Ask all processes to end, and start no more."""
        with self._lock:
            self.stopping = True
            self._signal_all(signal.SIGTERM)
            self._close_idle()

    def interrupt(self) -> None:
        """Make the processes that are tearing down give up within seconds and report what they leave."""
        with self._lock:
            self._signal_all(signal.SIGINT)

    def _signal_all(self, number: signal.Signals) -> None:
        for process in self._running:
            process.signal_group(number)

    def _idle_starter(self) -> Starter | None:
        """Return a starter without a run, unless all that there were have been killed."""
        while self._idle:
            starter = self._idle.pop()
            if starter.alive():
                return starter
            starter.close()
        return None

    def _close_idle(self) -> None:
        while self._idle:
            self._idle.pop().close()
