"""Run the harness and its programs on one CPU. They take turns anyway, and waking another CPU is slow."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final

from splitbrain.harness.agent import libc

_PINNED_STEPS: Final = 500
_FREE_STEPS: Final = 4
"""In between, the kernel may move the harness, for example away from another simulation."""


class SharedCpu:
    """Pins the calling thread, until `release`."""

    def __init__(self) -> None:
        self._allowed = os.sched_getaffinity(0)
        self._cpu: int | None = None
        self._step_count = 0
        self._pinned_pids: set[int] = set()

    def before_step(self, pid: int) -> None:
        """Have the process take its next step on the CPU of this thread."""
        self._step_count += 1
        if self._cpu is None and self._step_count > _FREE_STEPS:
            self._cpu, self._step_count = libc.call("sched_getcpu"), 0
            self._pinned_pids = {0}
            _set_affinity(0, {self._cpu})
        elif self._step_count > _PINNED_STEPS:
            self.release()
        if self._cpu is not None and pid not in self._pinned_pids:
            self._pinned_pids.add(pid)
            _set_affinity(pid, {self._cpu})

    def release(self) -> None:
        """Let this thread, and any process that it starts, use all its CPUs again."""
        if self._cpu is not None:
            self._cpu, self._step_count = None, 0
            _set_affinity(0, self._allowed)


def _set_affinity(pid: int, cpus: set[int]) -> None:
    with suppress(OSError):  # it affects only the speed
        os.sched_setaffinity(pid, cpus)
