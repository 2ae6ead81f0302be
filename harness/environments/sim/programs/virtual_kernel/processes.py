"""Replace what a process knows of itself and of other processes: its id, its randomness, `fork` and `exec`."""

from __future__ import annotations

import _posixsubprocess
import _signal  # type: ignore[import-not-found]
import ctypes
import errno
import os
import posix
from _random import Random
from itertools import count
from typing import Final, NoReturn

from . import channel as channel
from . import signals
from .endpoints import build_error
from .patching import refuse_functions, replace_functions

_CPU_COUNT: Final = 4
"""Thread pools are sized by it, so it must not depend on the machine."""
_SET_PARENT_DEATH_SIGNAL: Final = 1

fork_for_real = os.fork
wait_for_real = os.waitpid
execute_for_real = os.execve
_control_process = ctypes.CDLL(None).prctl

_pid = 2
_parent_pid = 1
_child_pids = count(1_000_000)
_child_statuses: dict[int, int] = {}
_entropy = Random(0)


def die_with_parent() -> None:
    _control_process(_SET_PARENT_DEATH_SIGNAL, _signal.SIGKILL, 0, 0, 0)


def _fork() -> int:
    """Fork a child that runs to its end while the parent stands still. That is enough to write a snapshot."""
    global _pid, _parent_pid, _entropy
    channel.require_node()
    pid = next(_child_pids)
    seed = _entropy.getrandbits(64)
    if (real_pid := fork_for_real()) == 0:
        die_with_parent()
        _parent_pid = _pid
        _pid = pid
        _entropy = Random(seed)
        return 0
    _child_statuses[pid] = wait_for_real(real_pid, 0)[1]
    signals.deliver(_signal.SIGCHLD)
    return pid


def _note_fork() -> None:
    """Run before all other handlers in a child. They take locks, at which the parent's threads would get a turn."""
    channel.is_forked_child = channel.real_pid != 0


def _wait_for_child(pid: int = -1, options: int = 0) -> tuple[int, int]:
    pid = pid if pid > 0 else next(iter(_child_statuses), 0)
    if pid not in _child_statuses:
        raise build_error(errno.ECHILD)
    return pid, _child_statuses.pop(pid)


def _kill(pid: int, number: int) -> None:
    """Signal a process. The only others are children, which have ended."""
    if pid in (_pid, 0):
        signals.raise_signal(number)
    elif pid not in _child_statuses:
        raise build_error(errno.ESRCH)


def _exit(status: int) -> NoReturn:
    channel.exit_process(status & 0xFF)


def _get_pid() -> int:
    channel.require_node()
    return _pid


def _draw_bytes(size: int, flags: int = 0) -> bytes:
    channel.require_node()
    return _entropy.getrandbits(8 * size).to_bytes(size)


def install() -> None:
    replacements = {
        "fork": _fork,
        "wait": _wait_for_child,
        "waitpid": _wait_for_child,
        "kill": _kill,
        "killpg": _kill,
        "_exit": _exit,
        "abort": lambda: channel.exit_process(-_signal.SIGABRT),
        "getpid": _get_pid,
        "getppid": lambda: _parent_pid,
        "urandom": _draw_bytes,
        "getrandom": _draw_bytes,
        "getloadavg": lambda: (0.0, 0.0, 0.0),
        "cpu_count": lambda: _CPU_COUNT,
        "sched_getaffinity": lambda pid: set(range(_CPU_COUNT)),
    }
    os.register_at_fork(after_in_child=_note_fork)
    for module in (os, posix):
        replace_functions(module, replacements)
    refuse_functions(os, "system posix_spawn posix_spawnp execv execve forkpty", "it starts another program")
    refuse_functions(_posixsubprocess, "fork_exec", "it starts another program")


def start(pid: int, seed: int) -> None:
    global _pid, _entropy
    _pid = pid
    _entropy = Random(seed)
