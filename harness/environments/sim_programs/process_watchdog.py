"""Notice that a simulated process is stuck: it computes without end, or waits for something outside the simulation."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from splitbrain.harness.environments.sim_programs.escape_errors import EscapeError

BUSY_LIMIT_S: Final = 5.0
"""The CPU time after which a step counts as a busy loop. Wall time would prove nothing on a loaded machine."""

_WEIGHT_WHILE_CALLING: Final = 0.25
"""A process that keeps making system calls gets more time, since it is probably importing modules."""

CHECK_PERIOD_S: Final = 0.5
_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")


class Watchdog:
    """Watches one step. A process that `is_real` may compute and sleep until the timeout."""

    def __init__(self, timeout_s: float, is_real: bool) -> None:
        self._timeout_s, self._is_real = timeout_s, is_real
        self._began_s = self._checked_s = time.monotonic()
        self._previous: tuple[int, float] | None = None
        self._used_s = 0.0
        self._quiet_checks = 0

    def check(self, find_pid: Callable[[], int], is_quiet: bool) -> None:
        """Raise `EscapeError` if the process is stuck. `is_quiet` means that it has made no call for a period."""
        if (now_s := time.monotonic()) - self._checked_s < CHECK_PERIOD_S and not is_quiet:
            return
        self._checked_s = now_s
        if now_s - self._began_s > self._timeout_s:
            raise EscapeError(f"it did not finish within {self._timeout_s:g} s of real time")
        if self._is_real:
            return
        state, cpu_s = read_process_state(pid := find_pid())
        used_s = cpu_s - self._previous[1] if self._previous and self._previous[0] == pid else None
        self._previous = pid, cpu_s
        self._used_s += (used_s or 0) * (1 if is_quiet else _WEIGHT_WHILE_CALLING)
        self._quiet_checks = self._quiet_checks + 1 if is_quiet and state == "S" and used_s == 0 else 0
        if self._used_s > BUSY_LIMIT_S:
            raise EscapeError(f"a thread has computed for {BUSY_LIMIT_S:g} s without waiting for anything")
        if self._quiet_checks >= 2:
            raise EscapeError("a thread waits in C code, where the simulator cannot wake it")


def read_process_state(pid: int) -> tuple[str, float]:
    """Return a process's state letter, and its CPU time with that of the children that it has reaped."""
    try:
        state, *fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].split()
    except OSError:
        return "X", 0.0
    return state.decode(), sum(map(int, fields[10:14])) / _TICKS_PER_S
