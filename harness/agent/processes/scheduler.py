"""Read how long the threads of a node have waited for a processor, and who has used the processors instead."""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from ..measurements import SchedulerSample
from .procfs import descendants, read_cpu_ticks


def sample_scheduler(pids: Sequence[int]) -> SchedulerSample | None:
    """Return the counters of a node with these processes; None if it has none, or if there is no /proc."""
    if not pids:
        return None
    try:
        machine = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        busy_ticks, total_ticks = _read_machine_ticks(os.sched_getaffinity(pids[0]))
    except OSError:
        return None
    waits_ns = {thread: wait_ns for pid in pids for thread, wait_ns in _read_waits_ns(pid).items()}
    return SchedulerSample(machine, total_ticks, busy_ticks, sum(map(read_cpu_ticks, pids)), waits_ns)


def list_container_pids(container_id: str, root: int) -> list[int]:
    """Return the processes of a container whose first process is `root`; none if they cannot be seen from here.

    If the engine runs on another machine, or in another pid namespace, that number belongs to an unrelated process.
    """
    with suppress(OSError):
        if container_id in Path(f"/proc/{root}/cgroup").read_text(encoding="utf-8"):
            return [root, *(state.pid for state in descendants(root))]
    return []


def _read_machine_ticks(processors: Collection[int]) -> tuple[int, int]:
    """Return for how long these processors have been busy, and for how long they have been busy or idle."""
    names = {f"cpu{number}" for number in processors}
    busy_ticks = idle_ticks = 0
    for name, *counters in map(str.split, Path("/proc/stat").read_text(encoding="ascii").splitlines()):
        if name in names:
            user, nice, system, idle, io_wait, interrupts, soft_interrupts = map(int, counters[:7])
            busy_ticks += user + nice + system + interrupts + soft_interrupts
            idle_ticks += idle + io_wait
    return busy_ticks, busy_ticks + idle_ticks


def _read_waits_ns(pid: int) -> dict[str, int]:
    """Return how long each thread of the process has been ready to run without running, by the thread's id."""
    waits_ns = {}
    with suppress(OSError):  # the process has ended
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError):  # the thread has ended, or the kernel keeps no such statistics
                _, wait_ns, _ = Path(f"/proc/{pid}/task/{thread}/schedstat").read_text(encoding="ascii").split()
                waits_ns[thread] = int(wait_ns)
    return waits_ns
