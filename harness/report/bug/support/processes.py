"""Find and end the descendants of this process, including daemons that have left their session and their parent."""

from __future__ import annotations

import ctypes
import os
import signal
import time
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

_PR_SET_CHILD_SUBREAPER = 36
_PR_SET_NO_NEW_PRIVS = 38
_CAP_SYS_PTRACE = 1 << 19
_IPC_RMID = 0
_KILL_TIMEOUT_S = 30
_POLL_S = 0.01

_libc = ctypes.CDLL(None, use_errno=True)


class Process(NamedTuple):
    pid: int
    parent: int
    group: int
    name: str


def call_libc(function: str, *arguments: int) -> int:
    """Return the result of a function of the C library whose arguments are numbers or addresses. Raises OSError."""
    result: int = getattr(_libc, function)(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def adopt_orphans() -> None:
    """Become the parent of each descendant whose own parent ends, so that none gets out of sight. Raises OSError."""
    if os.readlink("/proc/self") != str(os.getpid()):
        raise OSError("/proc shows the processes of another namespace")
    call_libc("prctl", _PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def forbid_new_privileges() -> None:
    """Let the set-user-ID bit have no effect in the processes that this thread starts."""
    call_libc("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def read_status(pid: int, field: str) -> str:
    """Return the first word of a field of /proc/PID/status. Raises OSError."""
    status = Path(f"/proc/{pid}/status").read_text(encoding="utf-8", errors="replace")
    return status.partition(f"\n{field}:")[2].split()[0]


@contextmanager
def inspecting(pid: int) -> Iterator[None]:
    """Take on the user of a process if necessary. In a container, root may not inspect other users. Raises OSError."""
    if os.geteuid() != 0 or int(read_status(os.getpid(), "CapEff"), 16) & _CAP_SYS_PTRACE:
        yield
        return
    user = int(read_status(pid, "Uid"))
    group = int(read_status(pid, "Gid"))
    try:
        os.setegid(group)
        os.seteuid(user)
        yield
    finally:
        os.seteuid(0)
        os.setegid(os.getgid())


def _read_process(pid: int) -> Process:
    head, _, tail = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace").rpartition(")")
    _state, parent, group, *_ = tail.split()
    return Process(pid, int(parent), int(group), head.partition("(")[2])


def is_descendant(pid: int) -> bool:
    with suppress(OSError):  # there is no such process
        while pid > 1:
            pid = _read_process(pid).parent
            if pid == os.getpid():
                return True
    return False


def list_descendants() -> list[Process]:
    children = defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):  # it has just ended
            process = _read_process(int(pid))
            children[process.parent].append(process)

    descendants = children.pop(os.getpid(), [])
    for process in descendants:  # the list grows by each generation
        descendants.extend(children.pop(process.pid, []))
    return descendants


def kill_descendants() -> list[Process]:
    """Kill all descendants, and return any that could not be killed in time.

    Only children get a signal, since the ID of a child cannot pass to another process before it is collected. Their own
    children are then adopted, and are next.
    """
    deadline_s = time.monotonic() + _KILL_TIMEOUT_S
    while (descendants := list_descendants()) and time.monotonic() < deadline_s:
        for process in descendants:
            if process.parent == os.getpid():
                with suppress(PermissionError):  # it has become another user
                    os.kill(process.pid, signal.SIGKILL)
        time.sleep(_POLL_S)
        with suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
    return descendants


def list_shared_memory() -> dict[int, int]:
    """Return the process that has created each segment of System V shared memory, by the segment's ID."""
    try:
        rows = Path("/proc/sysvipc/shm").read_text(encoding="ascii").splitlines()[1:]
    except FileNotFoundError:  # the kernel has no such memory
        return {}
    return {int(segment): int(creator) for _key, segment, _mode, _size, creator, *_ in map(str.split, rows)}


def release_shared_memory(earlier: Collection[int]) -> None:
    """Let the descendants' segments, which are not among the `earlier` ones, vanish when the descendants are killed."""
    for segment, creator in list_shared_memory().items():
        if segment not in earlier and is_descendant(creator):
            with suppress(OSError):
                call_libc("shmctl", segment, _IPC_RMID, 0)
