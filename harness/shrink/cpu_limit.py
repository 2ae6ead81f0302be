"""Measure and limit the CPU time of a worker that simulates programs. This module needs Linux.

Most of that time is spent in other processes, which the worker's own timer does not see. Killing the worker would also
leave their directories behind, and lose its fork servers. So a call is interrupted as if by Ctrl-C, and cleans up.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from splitbrain.harness.environments.sim.programs.channel import read_process_state
from splitbrain.harness.environments.sim.programs.fork_server import measure_child_cpu_s

_CHECK_PERIOD_S = 0.1


def measure_total_cpu_s() -> float:
    """Return the CPU time of this process, of its fork servers, and of their programs, whether running or ended."""
    programs = [pid for server in _list_children(os.getpid()) for pid in _list_children(server)]
    return time.process_time() + measure_child_cpu_s() + sum(read_process_state(pid)[1] for pid in programs)


def _list_children(pid: int) -> list[int]:
    try:
        return list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_bytes().split()))
    except OSError:  # it has ended, or the kernel has no such list, so that programs count only once they end
        return []


@contextmanager
def interrupt_after(budget_s: float, is_cancelled: Callable[[], bool]) -> Iterator[None]:
    """Raise KeyboardInterrupt in the block once it has used that much CPU time, or `is_cancelled`."""
    limit_s = measure_total_cpu_s() + budget_s
    has_ended = threading.Event()

    def interrupt(*_: object) -> None:
        if not has_ended.is_set():
            raise KeyboardInterrupt

    def watch() -> None:  # a periodic signal would disturb the system calls of the simulator
        while not has_ended.wait(_CHECK_PERIOD_S):
            if is_cancelled() or measure_total_cpu_s() > limit_s:
                signal.pthread_kill(caller, signal.SIGPROF)
                return

    caller = threading.get_ident()
    watcher = threading.Thread(target=watch, daemon=True)
    signal.signal(signal.SIGPROF, interrupt)
    watcher.start()
    try:
        yield
    finally:
        has_ended.set()
        watcher.join(10 * _CHECK_PERIOD_S)
