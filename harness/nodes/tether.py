"""Start a program so that none of its processes outlives the harness, even if the harness gets SIGKILL.

A shell in the program's process group reads from a pipe whose other end only the harness has. When that end closes, the
shell kills the group. Until then it also keeps the id of the group from being reused.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from typing import Any

# A campaign limits the address space of its runs, but a JVM reserves far more than it uses.
_SCRIPT = '(read _ <"/dev/fd/$1"; kill -9 0) >/dev/null 2>&1 & shift; ulimit -Sv "$(ulimit -Hv)"; exec "$@"'


def tether(command: Sequence[str]) -> tuple[list[str], dict[str, Any]]:
    """Return the command and the keywords for `subprocess.Popen`. Call `kill_group` for every process so started."""
    lifeline = _open_lifeline(os.getpid())
    return ["/bin/sh", "-c", _SCRIPT, "sh", str(lifeline), *command], {
        "pass_fds": [lifeline],
        "start_new_session": True,
    }


def kill_group(pid: int) -> None:
    """Kill what is left of a tethered program."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, signal.SIGKILL)


@cache
def _open_lifeline(owner: int) -> int:
    """Return the reading end of a pipe that stays open as long as the process `owner`. A fork needs another."""
    return os.pipe()[0]
