"""Run one command of `node.run` in a separate process, so that the agent stays free for other requests.

    python3 -m splitbrain.harness.agent.processes.exec_supervisor RESULT_FILE <REQUEST

The runner enforces the timeout itself, because the agent may be replaced meanwhile. It writes the result as soon as the
command exits. Like `supervisor`, it is a child subreaper and stays until its last descendant has exited, so that
cleanup finds whatever the command left in the background.
"""

from __future__ import annotations

import ctypes
import fcntl
import json
import os
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO, NamedTuple

from .procfs import descendants

NOT_STARTED = 127
"""The exit status of a command that could not be started, as in a shell."""
MAX_OUTPUT_BYTES = 4 << 20
GAP_MARKER = b"\n[splitbrain: the middle of this output was removed]\n"
_PR_SET_CHILD_SUBREAPER = 36
_POLL_S = 0.01


class CommandResult(NamedTuple):
    """The outcome of a command. `status` is its exit code, -N after signal N, or None after a timeout."""

    status: int | None
    stdout: str = ""
    stderr: str = ""


class BoundedOutput:
    """The output of a command. If it is long, only its beginning and its end are kept."""

    def __init__(self) -> None:
        self._data = bytearray()
        self._has_gap = False

    def append(self, data: bytes) -> None:
        """Add data at the end."""
        self._data += data
        if len(self._data) > MAX_OUTPUT_BYTES:
            del self._data[MAX_OUTPUT_BYTES // 2 : -MAX_OUTPUT_BYTES // 2]
            self._has_gap = True

    def text(self) -> str:
        """Return the output so far, with a marker where a part is missing."""
        data = self._data
        if self._has_gap:
            middle = MAX_OUTPUT_BYTES // 2
            data = data[:middle] + GAP_MARKER + data[middle:]
        return data.decode(errors="replace")


def run_command(command: list[str], variables: dict[str, str], stdin: str, timeout_s: float) -> CommandResult:
    """Run the command until it exits, or kill it and all its descendants at the timeout."""
    pipe = subprocess.PIPE
    try:
        child = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, env=variables, start_new_session=True)
    except (OSError, ValueError) as error:
        return CommandResult(NOT_STARTED, stderr=f"{command[0]}: {getattr(error, 'strerror', error)}\n")
    assert child.stdout is not None
    assert child.stderr is not None
    threading.Thread(target=_write_input, args=(child.stdin, stdin), daemon=True).start()
    stdout = BoundedOutput()
    stderr = BoundedOutput()
    open_pipes = {os.dup(child.stdout.fileno()): stdout, os.dup(child.stderr.fileno()): stderr}
    deadline_s = time.monotonic() + timeout_s
    while (status := child.poll()) is None and time.monotonic() < deadline_s:
        _read_pipes(open_pipes, _POLL_S)
    if status is None:
        _kill_descendants()
    _read_pipes(open_pipes, 0)
    # A background process may hold the pipes open. It must neither block on them nor get SIGPIPE.
    threading.Thread(target=_discard_output, args=(open_pipes,), daemon=True).start()
    return CommandResult(status, stdout.text(), stderr.text())


def _write_input(pipe: IO[bytes], text: str) -> None:
    with suppress(BrokenPipeError), pipe:  # the command need not read its input
        pipe.write(text.encode())


def _read_pipes(open_pipes: dict[int, BoundedOutput], timeout_s: float | None) -> None:
    """Wait for output, and read all that the pipes hold. Pipes that have ended are removed from `open_pipes`."""
    for pipe in select.select(list(open_pipes), [], [], timeout_s)[0]:
        if data := os.read(pipe, fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)):
            open_pipes[pipe].append(data)
        else:
            del open_pipes[pipe]


def _discard_output(pipes: Mapping[int, BoundedOutput]) -> None:
    open_pipes = dict.fromkeys(pipes, BoundedOutput())
    while open_pipes:
        _read_pipes(open_pipes, None)


def _kill_descendants() -> None:
    """SIGKILL the descendants of this process until none is left, since they may fork meanwhile."""
    while processes := descendants(os.getpid()):
        for process in processes:
            with suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGKILL)
        time.sleep(_POLL_S)


def main(result_file: Path) -> None:
    """Run the command that stdin describes, write its result, and reap its descendants."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    result = run_command(**json.load(sys.stdin))
    temporary = result_file.with_suffix(".new")
    temporary.write_text(json.dumps(result), encoding="ascii")
    temporary.replace(result_file)
    with suppress(ChildProcessError):
        while True:
            os.wait()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
