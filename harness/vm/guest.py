"""Process 1 of the guest: load the harness, pause for the snapshot, then run the job and return its files."""

from __future__ import annotations

import fcntl
import gc
import json
import os
import pkgutil
import random
import re
import shutil
import signal
import struct
import subprocess
import termios
import time
import traceback
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import BinaryIO, NoReturn

import msgspec

from splitbrain.harness.agent.processes.tree import NodeTree, RoleTrees
from splitbrain.harness.agent.variables import BASIC_VARIABLES, OWN_VARIABLES, select_variables
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.run.launch import run_here
from splitbrain.harness.run.wrapper import OUTPUT
from splitbrain.harness.store import HISTORY, RunDirectory
from splitbrain.harness.vm import mailbox
from splitbrain.harness.vm.environment import ENTRANCES, Entrance, GuestEnvironment

_PRELOADED = (
    *("harness.clients", "harness.workloads", "harness.systems.builtin", "harness.checks", "harness.nemesis"),
    *("checkers.linearizability", "checkers.formats"),
)
"""The packages that are imported before the snapshot, so that no run spends time on that."""

# Requests of ioctl, from <linux/random.h>.
_RNDADDENTROPY = 0x40085203
_RNDRESEEDCRNG = 0x5207

# Real-time priorities. An inspection's command precedes the nodes, and process 1 must be able to interrupt it.
_COMMAND_PRIORITY = 1
_OWN_PRIORITY = 2

_TICK_S = 0.01
"""How often process 1 wakes while the test runs."""
_TICKS_PER_SHUFFLE = 10
_TICKS_PER_REPORT = 25
_PROCESSES_PER_SHUFFLE = 4
_NICE_VALUES = (-10, 0, 0, 10)
_COMMAND_TIMEOUT_S = 30
_LAYER_OR_SUPERVISOR = rb"harness.agent[./](?!background)"
"""A command line with a module of the agent, such as `harness.agent.launcher`. `background` only carries out faults."""
_HISTORY = Path(mailbox.RUN, HISTORY)
_OUT = Path(mailbox.HOME, "out")
"""The directory for the files of an inspection."""


def main() -> None:
    if os.getpid() != 1:
        raise SystemExit("this formats a disk and kills all processes, so it runs only in the guest")
    _prepare()
    _send("booted")
    for _ in range(300_000):  # The snapshot is taken anywhere in this loop. Nothing so far depends on the job.
        pass
    _send("started")
    termios.tcdrain(_open_line())  # if the host has not seen "started", it knows that the job has not been read

    with open("/dev/mailbox", "r+b") as box:
        answer = _carry_out_job(box)
        with suppress(ProcessLookupError):
            os.kill(-1, signal.SIGKILL)  # all other processes, so that the files no longer change
        try:
            mailbox.pack(box, _OUT if answer else Path(mailbox.RUN))
        except OSError as error:
            _send("lost", str(error))
        os.fsync(box.fileno())
    _send("done", answer)
    signal.pause()  # the kernel panics if process 1 exits


def _carry_out_job(box: BinaryIO) -> str:
    """Run the test. If it is stopped for an inspection, return the time and the command's status as JSON; else ""."""
    (GuestEnvironment.stop_ns,) = mailbox.TIME.unpack(box.read(mailbox.TIME.size))
    job = msgspec.json.decode(mailbox.read(box, mailbox.JOB), type=mailbox.Job)
    os.environ |= job.variables
    _apply_seed(job.test.seed)

    harness = os.fork()
    if harness == 0:
        _run(job)
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(_OWN_PRIORITY))
    is_inspection_due = _supervise(harness, job)
    if not is_inspection_due:
        return ""

    stopped_ns = time.monotonic_ns()
    status = _inspect(box)
    return json.dumps([stopped_ns, status])


@cache
def _open_line() -> int:
    return os.open("/dev/ttyS1", os.O_WRONLY | os.O_NOCTTY)


def _send(kind: mailbox.Kind, text: str = "") -> None:
    valid_text = text.encode(errors="replace").decode()  # a surrogate, as in a file name, cannot be encoded
    os.write(_open_line(), msgspec.json.encode((kind, valid_text)) + b"\n")


def _prepare() -> None:
    """Do all that is the same for every job, and so can be part of the snapshot."""
    _credit_entropy()
    _set_up_files()
    namespaces.adopt()
    del os.environ["PYTHONHASHSEED"]  # it was set only for this process
    _preload_modules()


def _credit_entropy() -> None:
    """Let zeros count as entropy. Otherwise getrandom() would wait for entropy that this machine lacks."""
    zeros = bytes(32)
    header = struct.pack("ii", 8 * len(zeros), len(zeros))  # the bits to credit, and the bytes that follow
    with open("/dev/random", "wb") as device:
        fcntl.ioctl(device, _RNDADDENTROPY, header + zeros)


def _set_up_files() -> None:
    """Index the shared libraries, and create the run's disk and directories."""
    # Unlike tmpfs, ext4 has O_DIRECT, and preallocates a log without touching its pages.
    features = "none,extent,filetype,dir_index,large_file,sparse_super,flex_bg,uninit_bg,ext_attr"
    format_disk = f"mke2fs -q -b4096 -O{features} -Elazy_itable_init,nodiscard /dev/ram0"
    mount_disk = f"mount -t ext4 -o noinit_itable /dev/ram0 {mailbox.HOME}"
    subprocess.run(f"ldconfig -X; {format_disk} && {mount_disk}", shell=True, check=True)
    for directory in (ENTRANCES, _OUT, Path(mailbox.RUN)):
        directory.mkdir()


def _preload_modules() -> None:
    gc.set_threshold(1_000_000)
    for name in _PRELOADED:
        package = import_module(f"splitbrain.{name}")
        for module in pkgutil.walk_packages(package.__path__, f"splitbrain.{name}."):
            with suppress(ImportError):  # it needs a library that this test does not
                import_module(module.name)
    gc.freeze()


def _apply_seed(seed: int) -> None:
    """Vary all that programs get from the kernel's generator, and shift the test against the scheduler's ticks."""
    with open("/dev/random", "wb", buffering=0) as device:
        device.write(str(seed).encode())
        fcntl.ioctl(device, _RNDRESEEDCRNG)
    random.seed(seed)
    time.sleep(random.random() * _TICK_S)


def _run(job: mailbox.Job) -> NoReturn:
    """Be the harness: run the test, tell the host of any error, and exit."""
    try:
        os.makedirs(job.directory, exist_ok=True)
        os.chdir(job.directory)
        run_here(job.test, RunDirectory(Path(mailbox.HOME), Path(mailbox.RUN)), lambda notice: _send("notice", notice))
    except UsageError as error:
        _send("refused", str(error))
    except EnvironmentFailure as failure:
        _send("failed", str(failure))
    except BaseException:  # noqa: BLE001 - the host reports it
        _send("failed", f"splitbrain crashed in the guest: {traceback.format_exc(-1)}")
    finally:
        os._exit(0)


def _supervise(harness: int, job: mailbox.Job) -> bool:
    """Wait until the harness exits or hangs, and return False; or until the time to stop, and return True."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
    began_s = grew_s = time.monotonic()
    history_size = 0
    for tick in count():
        child_signal = signal.sigtimedwait([signal.SIGCHLD], _TICK_S)
        if GuestEnvironment.is_due(time.monotonic_ns()):
            break
        if child_signal and harness in _reap_children():
            return False
        if tick % _TICKS_PER_SHUFFLE == 0:
            _shuffle_priorities(harness)
        if tick % _TICKS_PER_REPORT != 0:
            continue

        _send("progress", f"{time.monotonic() - began_s:.1f}")
        size = _HISTORY.stat().st_size if _HISTORY.exists() else 0
        if size != history_size:
            history_size = size
            grew_s = time.monotonic()
        elif time.monotonic() - grew_s > job.patience_s:
            _send("failed", f"the test hangs: its history has not grown for {job.patience_s:g} s of the guest's time")
            return False
    return True


def _reap_children() -> Iterator[int]:
    """Reap the children that have exited, one at a time, and yield their pids. Process 1 inherits all orphans."""
    while True:
        pid, _ = os.waitpid(-1, os.WNOHANG)
        if pid == 0:
            return
        yield pid


def _list_processes() -> Iterator[int]:
    """Yield the pids of all other processes, including the kernel's."""
    return (int(name) for name in os.listdir("/proc") if name.isdigit() and name != "1")


def _list_threads(pid: int) -> list[int]:
    return [int(name) for name in os.listdir(f"/proc/{pid}/task")]


def _shuffle_priorities(harness: int) -> None:
    """Change which thread runs first when several can. On one core, they would otherwise seldom preempt each other."""
    started_later = [pid for pid in _list_processes() if pid > harness]
    for pid in random.sample(started_later, min(_PROCESSES_PER_SHUFFLE, len(started_later))):
        with suppress(OSError):
            for thread in _list_threads(pid):
                os.setpriority(os.PRIO_PROCESS, thread, random.choice(_NICE_VALUES))


# -- inspections


def _inspect(box: BinaryIO) -> int | None:
    """Freeze all but one node, and run the user's command beside it. Return its status; None if it did not finish."""
    request = msgspec.json.decode(mailbox.read(box, mailbox.INSPECTION), type=mailbox.InspectionRequest)
    node = request.inspection.node
    if not (ENTRANCES / node).exists():
        _send("refused", f"--at: {node} has not been set up by then; choose a later time")
        return None
    entrance = msgspec.json.decode((ENTRANCES / node).read_bytes(), type=Entrance)

    pids = _list_node_processes(Path(entrance.location.directory))
    if not pids:
        _send("notice", f"{node} is not running at that time")
    _freeze_all_except(pids)
    _install_programs(box, entrance, request.generated)
    status = _run_command(_build_command(request, entrance, pids))

    if any(path.is_symlink() for path in _OUT.rglob("*")):
        _send("notice", "links in $OUT are left out; `cp -rL` copies their targets")
    shutil.copyfile(_HISTORY, _OUT / HISTORY)
    return status


def _list_node_processes(directory: Path) -> list[int]:
    trees = [NodeTree(directory), *RoleTrees(directory).roles.values()]
    return [process.pid for tree in trees for process in tree.tree()]


def _freeze_all_except(pids: Sequence[int]) -> None:
    """Stop the other processes. The layers and the kernel work for the command, so they run with its priority."""
    for pid in set(_list_processes()) - set(pids):
        with suppress(OSError):
            if not re.search(_LAYER_OR_SUPERVISOR, Path(f"/proc/{pid}/cmdline").read_bytes()):
                os.kill(pid, signal.SIGSTOP)
            for thread in _list_threads(pid):
                os.sched_setscheduler(thread, os.SCHED_FIFO, os.sched_param(_COMMAND_PRIORITY))


def _install_programs(box: BinaryIO, entrance: Entrance, scripts: Mapping[str, str]) -> None:
    """Unpack the files that the command needs and the image lacks."""
    extract = [*entrance.prefix, "tar", "--extract", "--skip-old-files", "-C", "/"]
    with open(box.name, "rb", buffering=0) as archive:
        archive.seek(mailbox.ARCHIVE)
        # This fails if a replay has diverged and is in its teardown. The host learns that from the history.
        subprocess.run(extract, stdin=archive, check=False)
    for name, text in scripts.items():
        Path(name).write_text(text)
        Path(name).chmod(0o755)


def _build_command(request: mailbox.InspectionRequest, entrance: Entrance, pids: Sequence[int]) -> list[str]:
    """Return the words that run the user's command in the node's directory, with the node's variables."""
    node = entrance.location
    variables = {
        "PATH": ":".join([*request.program_directories, os.environ["PATH"]]),
        **entrance.variables,
        "OUT": _OUT,
        "PID": " ".join(map(str, pids)),
        "ADDRESS": node.address,
        "PORT": node.port,
    }
    assignments = [f"{name}={value}" for name, value in variables.items()]
    return [*entrance.prefix, "env", "-C", node.directory, *assignments, "/bin/sh", "-c", request.inspection.command]


def _run_command(words: Sequence[str]) -> int | None:
    """Return the command's status; None after a timeout. Its priority lets the node run only while it waits."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])  # the command would inherit the mask
    with (_OUT / OUTPUT).open("wb") as output:
        command = subprocess.Popen(
            words,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=select_variables(os.environ, [*BASIC_VARIABLES, *OWN_VARIABLES]),
            preexec_fn=lambda: os.sched_setparam(0, os.sched_param(_COMMAND_PRIORITY)),
        )
        for _ in range(_COMMAND_TIMEOUT_S):
            with suppress(subprocess.TimeoutExpired):
                return command.wait(1)
            _send("progress")  # the host treats silence as a hang
    return None


if __name__ == "__main__":
    main()
