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
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import BinaryIO

import msgspec

from splitbrain.harness.agent.processes.tree import NodeTree, RoleTrees
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.run.launch import run_here
from splitbrain.harness.run.wrapper import OUTPUT, Inspection
from splitbrain.harness.store import HISTORY, RunDirectory
from splitbrain.harness.vm import mailbox
from splitbrain.harness.vm.environment import ENTRANCES, Entrance, GuestEnvironment

_PRELOADED = (
    *("harness.clients", "harness.workloads", "harness.systems.builtin", "harness.checks", "harness.nemesis"),
    *("checkers.linearizability", "checkers.formats"),
)
_RNDADDENTROPY = 0x40085203
_RNDRESEEDCRNG = 0x5207
_TICK_S = 0.01
_TICKS_PER_SHUFFLE = 10
_TICKS_PER_REPORT = 25
_COMMAND_TIMEOUT_S = 30
_LAYER_OR_SUPERVISOR = rb"harness.agent[./](?!background)"
_HISTORY = Path(mailbox.RUN, HISTORY)
_OUT = Path(mailbox.HOME, "out")


def main() -> None:
    if os.getpid() != 1:
        raise SystemExit("this formats a disk and kills all processes, so it runs only in the guest")
    _prepare()
    _send("booted")
    for _ in range(300_000):  # The snapshot is taken anywhere in this loop. Nothing so far depends on the job.
        pass
    _send("started")
    termios.tcdrain(_open_line())
    with open("/dev/mailbox", "r+b") as box:
        (GuestEnvironment.stop_ns,) = mailbox.TIME.unpack(box.read(mailbox.TIME.size))
        job = msgspec.json.decode(mailbox.read(box, mailbox.JOB), type=mailbox.Job)
        os.environ |= job.variables
        _apply_seed(job.test.seed)
        if (harness := os.fork()) == 0:
            _run(job)
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(2))
        answer = json.dumps([time.monotonic_ns(), _inspect(box)]) if _supervise(harness, job) else ""
        with suppress(ProcessLookupError):
            os.kill(-1, signal.SIGKILL)
        try:
            mailbox.pack(box, _OUT if answer else Path(mailbox.RUN))
        except OSError as error:
            _send("lost", str(error))
        os.fsync(box.fileno())
    _send("done", answer)
    signal.pause()


@cache
def _open_line() -> int:
    return os.open("/dev/ttyS1", os.O_WRONLY | os.O_NOCTTY)


def _send(kind: mailbox.Kind, text: str = "") -> None:
    os.write(_open_line(), msgspec.json.encode((kind, text.encode(errors="replace").decode())) + b"\n")


def _prepare() -> None:
    with open("/dev/random", "wb") as device:  # or getrandom() would wait for entropy that this machine lacks
        fcntl.ioctl(device, _RNDADDENTROPY, struct.pack("ii", 256, 32) + bytes(32))
    # Unlike tmpfs, ext4 has O_DIRECT, and preallocates a log without touching its pages.
    features = "none,extent,filetype,dir_index,large_file,sparse_super,flex_bg,uninit_bg,ext_attr"
    script = f"mke2fs -q -b4096 -O{features} -Elazy_itable_init,nodiscard /dev/ram0"
    subprocess.run(
        f"ldconfig -X; {script} && mount -t ext4 -o noinit_itable /dev/ram0 {mailbox.HOME}", shell=True, check=True
    )
    for directory in (ENTRANCES, _OUT, Path(mailbox.RUN)):
        directory.mkdir()
    namespaces.adopt()
    del os.environ["PYTHONHASHSEED"]
    gc.set_threshold(1_000_000)
    for name in _PRELOADED:
        for module in pkgutil.walk_packages(import_module(f"splitbrain.{name}").__path__, f"splitbrain.{name}."):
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


def _run(job: mailbox.Job) -> None:
    try:
        os.makedirs(job.directory, exist_ok=True)
        os.chdir(job.directory)
        run_here(job.test, RunDirectory(Path(mailbox.HOME), Path(mailbox.RUN)), lambda notice: _send("notice", notice))
    except UsageError as error:
        _send("refused", str(error))
    except EnvironmentFailure as failure:
        _send("failed", str(failure))
    except BaseException:  # noqa: BLE001 - the host reports it
        _send("failed", f"the harness crashed in the guest: {traceback.format_exc(-1)}")
    finally:
        os._exit(0)


def _supervise(harness: int, job: mailbox.Job) -> bool:
    """Wait until the harness exits or hangs, and return False; or until the time to stop, and return True."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
    began_s = grew_s = time.monotonic()
    size = 0
    for tick in count():
        has_news = signal.sigtimedwait([signal.SIGCHLD], _TICK_S)
        if GuestEnvironment.is_due(time.monotonic_ns()):
            break
        while has_news and (pid := os.waitpid(-1, os.WNOHANG)[0]):
            if pid == harness:
                return False
        if tick % _TICKS_PER_SHUFFLE == 0:
            _shuffle_priorities(harness)
        if tick % _TICKS_PER_REPORT == 0:
            _send("progress", f"{time.monotonic() - began_s:.1f}")
            if size != (size := _HISTORY.stat().st_size if _HISTORY.exists() else 0):
                grew_s = time.monotonic()
            elif time.monotonic() - grew_s > job.patience_s:
                _send(
                    "failed", f"the test hangs: its history has not grown for {job.patience_s:g} s of the guest's time"
                )
                return False
    return True


def _list_processes() -> Iterator[int]:
    return (int(name) for name in os.listdir("/proc") if name.isdigit() and name != "1")


def _shuffle_priorities(harness: int) -> None:
    """Change which thread runs first when several can. On one core, they would otherwise seldom preempt each other."""
    processes = [pid for pid in _list_processes() if pid > harness]
    for pid in random.sample(processes, min(4, len(processes))):
        with suppress(OSError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                os.setpriority(os.PRIO_PROCESS, int(thread), random.choice((-10, 0, 0, 10)))


def _inspect(box: BinaryIO) -> int | None:
    """Freeze all but the node, and run the command with a real-time priority: the node runs only while that waits."""
    request = mailbox.read(box, mailbox.INSPECTION)
    inspection, path, scripts = msgspec.json.decode(request, type=tuple[Inspection, list[str], dict[str, str]])
    if not (ENTRANCES / inspection.node).exists():
        _send("refused", f"--at: {inspection.node} has not been set up by then; choose a later time")
        return None
    entrance = msgspec.json.decode((ENTRANCES / inspection.node).read_bytes(), type=Entrance)
    node = entrance.location
    pids = []
    for tree in (NodeTree(Path(node.directory)), *RoleTrees(Path(node.directory)).roles.values()):
        pids += [state.pid for state in tree.tree()]
    if not pids:
        _send("notice", f"{node.name} is not running at that time")
    for pid in set(_list_processes()) - {*pids}:
        with suppress(OSError):
            if not re.search(_LAYER_OR_SUPERVISOR, Path(f"/proc/{pid}/cmdline").read_bytes()):
                os.kill(pid, signal.SIGSTOP)
            for thread in os.listdir(f"/proc/{pid}/task"):  # the disk layer and the kernel work for the command
                os.sched_setscheduler(int(thread), os.SCHED_FIFO, os.sched_param(1))
    with open(box.name, "rb", buffering=0) as archive:
        archive.seek(mailbox.ARCHIVE)
        # A replay that has diverged may be in its teardown. The host learns that from the history.
        subprocess.run(
            [*entrance.prefix, "tar", "--extract", "--skip-old-files", "-C", "/"], stdin=archive, check=False
        )
    for name, text in scripts.items():
        Path(name).write_text(text)
        Path(name).chmod(0o755)
    variables = {"OUT": _OUT, "PID": " ".join(map(str, pids)), "ADDRESS": node.address, "PORT": node.port}
    variables = {"PATH": ":".join([*path, os.environ["PATH"]]), **entrance.variables, **variables}
    words = ["env", "-C", node.directory, *(f"{name}={value}" for name, value in variables.items())]
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
    with (_OUT / OUTPUT).open("wb") as output:
        command = subprocess.Popen(
            [*entrance.prefix, *words, "/bin/sh", "-c", inspection.command],
            stdin=subprocess.DEVNULL, stdout=output, stderr=output,
            preexec_fn=lambda: os.sched_setparam(0, os.sched_param(1)),
        )  # fmt: skip
        for _ in range(_COMMAND_TIMEOUT_S):
            with suppress(subprocess.TimeoutExpired):
                command.wait(1)
                break
            _send("progress")
    if any(path.is_symlink() for path in _OUT.rglob("*")):
        _send("notice", "links in $OUT are left out; `cp -rL` copies their targets")
    shutil.copyfile(_HISTORY, _OUT / HISTORY)
    return command.returncode


if __name__ == "__main__":
    main()
