"""Read the state, the descendants and the CPU quota of processes from /proc and from their control group."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from stat import S_IWUSR
from typing import NamedTuple

from ..measurements import CpuQuota

ROOT = Path("/sys/fs/cgroup")
_PERIOD_MS = 100
_BUSY_DISK_PERCENT = 20


class ProcessState(NamedTuple):
    """The state of a process, from `/proc/PID/stat`.

    `code`: R, S and D are running or waiting, T is stopped, Z is a zombie.
    """

    pid: int
    code: str
    parent: int
    group: int
    started: int
    """In clock ticks since the machine was booted."""

    @property
    def is_alive(self) -> bool:
        """Whether the process is neither a zombie nor dead. A stopped process is alive."""
        return self.code not in "ZX"


def read_process_state(pid: int) -> ProcessState | None:
    """Return the state of the process with that pid (proc(5), fields 3 to 5 and 22 of stat); None if there is none.

    A process keeps its sockets and locks until its last thread has ended, which may be long after its main thread.
    """
    if not (fields := _read_stat(Path(f"/proc/{pid}/stat"))):
        return None
    code = fields[0]
    if code == "Z":
        with suppress(OSError):
            threads = (_read_stat(thread / "stat") for thread in Path(f"/proc/{pid}/task").iterdir())
            code = next((thread[0] for thread in threads if thread and thread[0] not in "ZX"), code)
    return ProcessState(pid, code, int(fields[1]), int(fields[2]), int(fields[19]))


def _read_stat(path: Path) -> list[str]:
    """Return the fields after the command's name, which may contain anything; none if the task is gone."""
    try:
        return path.read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()
    except OSError:
        return []


def are_stopped(states: Iterable[ProcessState]) -> bool:
    """Return whether a signal has stopped these processes, as far as it can.

    One that waits for the disk stops only afterwards, and one that has exited stays until its stopped parent reaps it.
    """
    return {state.code for state in states} - {*"DZX"} == {"T"}


def is_tree_working(root: int) -> bool:
    """Return whether any thread of the process or of its descendants works, apart from the one that asks."""
    threads: set[int] = set()
    with suppress(OSError):  # there is no /proc
        for pid in (root, *(state.pid for state in descendants(root))):
            with suppress(OSError):  # it has ended
                threads.update(map(int, os.listdir(f"/proc/{pid}/task")))
    return any(map(is_thread_working, threads - {threading.get_native_id()}))


def is_thread_working(thread: int) -> bool:
    """Return whether the thread runs, or waits only for its turn at a processor or a disk."""
    code = _read_stat(Path(f"/proc/{thread}/task/{thread}/stat"))[:1]
    # D alone proves nothing: it is also the state of a frozen thread, and of one whose FUSE daemon is stopped.
    return code == ["R"] or (code == ["D"] and _is_disk_busy())


def _is_disk_busy() -> bool:
    """Return whether threads have waited for I/O during much of the last ten seconds; False if that is unknown."""
    try:
        percent = _read_text(Path("/proc/pressure/io")).split()[1].removeprefix("avg10=")
    except OSError:
        return False
    return float(percent) >= _BUSY_DISK_PERCENT


def read_cpu_s(pid: int) -> float:
    """Return the CPU time that the threads of a process have used; 0 if it is gone."""
    ticks = _read_stat(Path(f"/proc/{pid}/stat"))[11:13]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def read_cpu_ticks(pid: int) -> int:
    """Return the CPU time of a process and of the children that it has reaped, in clock ticks; 0 if it is gone."""
    return sum(map(int, _read_stat(Path(f"/proc/{pid}/stat"))[11:15]))


def all_pids() -> list[int]:
    """Return the pids of all processes that can be seen from here."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def list_foreign_pids() -> list[int]:
    """Return the processes that see other mounts than this one does, because they are in another container."""
    own = Path("/proc/self/mountinfo").read_bytes().split()[0]
    pids = []
    for pid in all_pids():
        with suppress(OSError):  # it has ended
            if Path(f"/proc/{pid}/mountinfo").read_bytes().split()[:1] != [own]:
                pids.append(pid)
    return pids


def list_written_files(pid: int) -> set[str]:
    """Return the paths that a process has open for writing. Raises OSError."""
    paths = set()
    for entry in os.scandir(f"/proc/{pid}/fd"):
        with suppress(FileNotFoundError):  # it was closed meanwhile
            if entry.stat(follow_symlinks=False).st_mode & S_IWUSR:
                paths.add(os.readlink(entry.path))
    return {path for path in paths if path.startswith("/")}


def list_mapped_files(pid: int) -> set[str]:
    """Return the paths of the shared mappings of a process. Raises OSError."""
    lines = os.fsdecode(Path(f"/proc/{pid}/maps").read_bytes()).split("\n")
    return {line[line.index("/") :] for line in lines if "/" in line and line.split()[1].endswith("s")}


def descendants(root: int) -> list[ProcessState]:
    """Return the living descendants of a process, parents before their children."""
    children_of = (
        _read_children if Path("/proc/self/task", str(os.getpid()), "children").exists() else _build_children_lookup()
    )
    states = children_of(root)
    for state in states:  # breadth-first: the list grows during the loop
        states += children_of(state.pid)
    return [state for state in states if state.is_alive]


def _read_children(parent: int) -> list[ProcessState]:
    """Return the children of a process, as the kernel lists them for each of its threads."""
    pids: list[str] = []
    with suppress(OSError):  # the process has just ended
        for thread in os.listdir(f"/proc/{parent}/task"):
            with suppress(OSError):  # only this thread has ended
                pids += Path(f"/proc/{parent}/task/{thread}/children").read_text(encoding="ascii").split()
    return [state for pid in pids if (state := read_process_state(int(pid))) is not None]


def _build_children_lookup() -> Callable[[int], list[ProcessState]]:
    """Scan all processes and return a function from a pid to its children, for kernels that do not list children."""
    children: dict[int, list[ProcessState]] = {}
    for pid in all_pids():
        if (state := read_process_state(pid)) is not None:
            children.setdefault(state.parent, []).append(state)
    return lambda parent: children.get(parent, [])[:]


def read_cpu_quota(root: Path = ROOT) -> CpuQuota | None:
    """Return the quota of the control group mounted at `root`; None if the kernel does not support quotas."""
    try:
        if (root / "cpu.max").exists():
            quota, period = _read_text(root / "cpu.max").replace("max", "-1").split()
            throttled_ms = _read_cpu_stat(root)["throttled_usec"] // 1000
        else:
            quota, period = (_read_text(root / "cpu" / f"cpu.cfs_{name}_us") for name in ("quota", "period"))
            throttled_ms = _read_cpu_stat(root / "cpu")["throttled_time"] // 1_000_000
    except (OSError, ValueError, KeyError):
        return None
    return CpuQuota(max(0, int(quota)) / int(period) * _PERIOD_MS, throttled_ms)


def _read_cpu_stat(group: Path) -> dict[str, int]:
    """Return the counters in a control group's cpu.stat, by name."""
    words = _read_text(group / "cpu.stat").split()
    return dict(zip(words[::2], map(int, words[1::2]), strict=True))


def _read_text(path: Path) -> str:
    return path.read_text(encoding="ascii").strip()
