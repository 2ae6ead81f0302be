"""Run reproduce.sh in its copy, and stop all that it has started: `supervisor.py COMMAND...`.

Servers run only in private namespaces or in containers. But beside containers, the clients and Docker's own commands
are ordinary processes of the reader's machine.
"""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from .clients import STATE

_PR_SET_CHILD_SUBREAPER = 36
_POLL_S = 0.05
_STOP_TIMEOUT_S = 300
_KILL_TIMEOUT_S = 30


def _adopt_orphans() -> None:
    """Become the parent of each descendant whose own parent ends, so that none gets out of sight. Raises OSError."""
    if os.readlink("/proc/self") != str(os.getpid()):
        raise OSError("/proc shows the processes of another namespace")
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(*map(ctypes.c_long, (_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0))) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _list_children() -> list[int]:
    children = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):  # it has just ended
            stat = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace")
            _state, parent, *_ = stat.rpartition(")")[2].split()
            if int(parent) == os.getpid():
                children.append(int(pid))
    return children


def _kill_descendants() -> None:
    """Kill the children, and then their own children, which this process has adopted meanwhile.

    Only children get a signal, since the ID of a child cannot pass to another process before it is collected.
    """
    deadline_s = time.monotonic() + _KILL_TIMEOUT_S
    while (children := _list_children()) and time.monotonic() < deadline_s:
        for child in children:
            with suppress(PermissionError):  # it has become another user
                os.kill(child, signal.SIGKILL)
        time.sleep(_POLL_S)
        for child in children:
            os.waitpid(child, os.WNOHANG)
    for child in children:
        print(f"Process {child} could not be stopped.", file=sys.stderr)


def _has_ended(script: int) -> bool:
    """Collect the other children that have ended. The script stays, so that no other process group gets its ID."""
    while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
        if ended.si_pid == script:
            return True
        os.waitpid(ended.si_pid, 0)
    return False


def _stop_all(script: subprocess.Popen[bytes]) -> None:
    os.killpg(script.pid, signal.SIGKILL)
    script.wait(_STOP_TIMEOUT_S)
    # The engine would carry out an interrupted command of `finish` anyway, perhaps after the clean-up.
    subprocess.run(["flock", "--wait", str(_STOP_TIMEOUT_S), STATE, "true"], check=False)
    _kill_descendants()


def _watch_for_interruption() -> Callable[[], bool]:
    """Return a function that says whether a signal has come, or the reader's shell has been killed."""
    shell = os.getppid()
    signals: list[int] = []
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _: signals.append(received))
    return lambda: bool(signals) or os.getppid() != shell


def _supervise(command: Sequence[str]) -> None:
    """Run the command until it ends or is interrupted, and then stop all that it has started. Raises OSError."""
    is_interrupted = _watch_for_interruption()
    _adopt_orphans()
    script = subprocess.Popen(command, start_new_session=True)
    try:
        while not _has_ended(script.pid) and not is_interrupted():
            time.sleep(_POLL_S)
    finally:
        _stop_all(script)


if __name__ == "__main__":
    try:
        _supervise(sys.argv[1:])
    except OSError as error:
        (STATE / "verdict").unlink(missing_ok=True)
        print(f"Inconclusive: {error}")
