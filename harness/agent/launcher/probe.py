"""Find out whether the launcher, and the clock layer, work on this machine, by trying them."""

from __future__ import annotations

import os
import platform
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from .. import layer_rpc
from ..deadline import Deadline, run_patiently, watch_process
from .daemon import CONTROL_SOCKET
from .handshake import EXECUTABLE, EXECUTABLES

_MIN_KERNEL = (5, 9)
"""Since then, a listener learns that its processes have ended."""
_MIN_KERNEL_WITH_CLOCK = (5, 14)
"""Since then, a reported call can return a descriptor."""
_TIMEOUT_S = 20.0
_POLL_S = 0.005
_OFFSET_S = 86_400
_PRINT_TIME = (sys.executable, "-I", "-S", "-c", "import time; print(time.time())")
_SECCOMP_ADVICE = "run where a process may create a seccomp filter with a listener"
_PTRACE_ADVICE = "allow ptrace (the capability SYS_PTRACE, or kernel.yama.ptrace_scope=0)"


def find_obstacle(with_clock: bool, parent: Path | None = None) -> str | None:
    """Return one line that says why the launcher cannot work here; None if it can.

    The trial runs in a temporary directory below `parent`, from which programs must be allowed to run.
    """
    faults = "clock faults" if with_clock else "disk faults"
    machine = platform.machine()
    release = platform.release()
    if with_clock and machine != "x86_64":
        return f"{faults} need x86-64, and this machine is {machine}"
    if not with_clock and machine not in EXECUTABLES:
        return f"{faults} need x86-64 or arm64, and this machine is {machine}"
    minimum = _MIN_KERNEL_WITH_CLOCK if with_clock else _MIN_KERNEL
    major, minor = minimum
    if tuple(map(int, re.findall(r"\d+", release)[:2])) < minimum:
        return f"{faults} need Linux {major}.{minor} or later, and this machine runs {release}"
    try:
        with tempfile.TemporaryDirectory(prefix="splitbrain-probe-", dir=parent) as directory:
            obstacle = _try_daemon(Path(directory).absolute(), with_clock)
    except (OSError, subprocess.TimeoutExpired) as error:
        obstacle = str(error)
    if not obstacle:
        return obstacle
    return f"{faults} do not work here: {obstacle}"


def _try_daemon(directory: Path, with_clock: bool) -> str | None:
    if os.statvfs(directory).f_flag & os.ST_NOEXEC:
        return f"{directory.parent} is mounted with noexec; use a directory from which programs may run"
    package = __name__.rpartition(".")[0]  # the agent has another name on a node
    import_root = Path(__file__).parents[__name__.count(".")]
    command: list[str | Path] = [sys.executable, "-P", "-m", package, directory]
    if with_clock:
        command += ["--clock", "wall"]
    with subprocess.Popen(
        command,
        env={**os.environ, "PYTHONPATH": str(import_root)},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    ) as daemon:
        try:
            deadline = Deadline(_TIMEOUT_S, watch_process(daemon.pid))
            while not (directory / CONTROL_SOCKET).exists():
                if daemon.poll() is not None:
                    return f"the launcher's daemon failed: {_last_line(daemon.communicate()[1])}"
                if deadline.has_passed():
                    return f"the launcher's daemon did not start within {deadline.missed_s:g} s"
                time.sleep(_POLL_S)
            return _try_launch(directory, with_clock)
        finally:
            daemon.kill()


def _try_launch(directory: Path, with_clock: bool) -> str | None:
    control = directory / CONTROL_SOCKET
    if with_clock:
        layer_rpc.call(control, "set_clock", offset_ms=_OFFSET_S * 1000, rate=1, strobe_ms=0)
    program = run_patiently([directory / EXECUTABLE, *_PRINT_TIME], _TIMEOUT_S, text=True)
    if program.returncode != 0:
        reason = _last_line(program.stderr).removeprefix(f"splitbrain: cannot run {sys.executable}: ")
        if "seccomp" in reason:
            return f"{reason}; {_SECCOMP_ADVICE}"
        return f"a launched program ended with status {program.returncode}: {reason}"
    if problems := layer_rpc.call(control, "problems"):
        return f"{problems[0]}; {_PTRACE_ADVICE}" if "ptrace" in problems[0] else str(problems[0])
    if with_clock and abs(float(program.stdout) - time.time() - _OFFSET_S) > _OFFSET_S / 2:
        return "a launched program did not read the skewed time"
    return None


def _last_line(text: str) -> str:
    return text.strip().rpartition("\n")[2] or "no message"
