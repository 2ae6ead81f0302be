"""A simulated disk: the duration of syncs, and the active disk faults.

The disk outlives its node's process. The effect of faults on writes is implemented by the faulty file layer of
raft_impl, which real nodes use as well.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from random import Random
from typing import Any

from splitbrain.harness.environments.base import DiskSetting
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.raft_impl.storage import faulty, marks
from splitbrain.raft_impl.storage.files import Files
from splitbrain.raft_impl.storage.memory import MemoryFiles

_SYNC_NS = 200_000
_SYNC_JITTER_NS = 400_000
_SLOW_SYNC_PROBABILITY = 0.01
_SLOW_SYNC_NS = 20_000_000


class PowerFailedError(Exception):
    """An error for a node that has reached the step of a sync at which its power fails."""


class SimDisk:
    """One node's disk. `evidence` counts the effects of faults, like the file `*.seen` of a real node.

    A `faultless` disk skips the faulty file layer, which takes about 3 % of a run's time.
    """

    def __init__(self, loop: Loop, random: Random, faultless: bool) -> None:
        self.evidence = faulty.DiskEvidence()
        self._loop = loop
        self._random = random
        self._is_faultless = faultless
        self._memory_files = MemoryFiles()
        self._faulty_files: faulty.FaultyFiles | None = None
        self._setting = faulty.DiskSetting()
        self._delay_ns = 0
        self._pending_sync: tuple[int, Callable[[Any], None], Any] | None = None

    @property
    def loses_unsynced_writes(self) -> bool:
        """Whether a crash now has the effect of a power failure."""
        return self._setting.volatile or self._setting.torn

    def open_files(self) -> Files:
        """Return the disk's files for a new process. Writes that the previous process had buffered are lost."""
        if self._is_faultless:
            return self._memory_files
        faults = faulty.DiskFaults(lambda: self._setting, _no_wait, self.evidence, _no_report)
        self._faulty_files = faulty.FaultyFiles(self._memory_files, faults)
        return self._faulty_files

    def list_files(self) -> list[str]:
        """Return the names of the log's segments and of the snapshot."""
        return [name for name in self._memory_files.names() if name != marks.NAME]

    def measure_files(self) -> dict[str, int]:
        """Return the sizes of these files, without the writes that a process holds back."""
        return {name: len(self._memory_files.read(name)) for name in self.list_files()}

    def wipe(self) -> None:
        """Remove all files. The process must have ended."""
        self._memory_files = MemoryFiles()

    def set(self, setting: DiskSetting) -> None:
        """Set the active faults. A sync in progress is rescheduled as if the new delay had applied from its start."""
        assert not self._is_faultless or setting == DiskSetting(), "the disk was made without faults"
        # The delay passes in virtual time, before the sync, so the file layer must not add one.
        self._setting = faulty.DiskSetting(
            0.0, setting.sync_error, setting.full, setting.volatile, setting.torn, setting.corrupt, setting.stall_at
        )
        self._delay_ns = int(setting.sync_delay_ms * 1e6)
        if self._pending_sync is not None:
            self._loop.at(
                max(self._loop.now_ns, self._pending_sync[0] + self._delay_ns), self._finish_sync, self._pending_sync
            )

    def after_sync(self, action: Callable[[Any], None], argument: object) -> None:
        """Call `action(argument)` when a sync that begins now is done. It replaces a sync that is still in progress."""
        self.evidence.delayed += self._delay_ns > 0
        duration_ns = self._draw_sync_duration_ns()
        self._pending_sync = (self._loop.now_ns + duration_ns, action, argument)
        self._loop.after(duration_ns + self._delay_ns, self._finish_sync, self._pending_sync)

    def process_killed(self) -> None:
        """If the disk tears writes, lose its unsynced data except for some pages."""
        layer = self._faulty_files
        self._faulty_files = None
        if self._setting.torn:
            if layer is not None:
                layer.write_down()
            self.lose_power()

    def lose_power(self) -> None:
        """Lose all or part of what was not synced, and tear the last write. The process must have ended."""
        self.evidence.lost_bytes += self._memory_files.power_loss(self._random)

    def _finish_sync(self, sync: tuple[int, Callable[[Any], None], Any]) -> None:
        """Call the sync's action, unless the sync was replaced or a longer delay has postponed it."""
        due_ns, action, argument = sync
        if sync is self._pending_sync and self._loop.now_ns >= due_ns + self._delay_ns:
            self._pending_sync = None
            action(argument)

    def _draw_sync_duration_ns(self) -> int:
        """Return a random duration without faults: under a millisecond, but rarely up to `_SLOW_SYNC_NS`."""
        uniform = self._random.random
        if uniform() < _SLOW_SYNC_PROBABILITY:
            return int(uniform() * _SLOW_SYNC_NS)
        return _SYNC_NS + int(uniform() * _SYNC_JITTER_NS)


def _no_wait(delay_ms: Callable[[], float]) -> None:
    """Return at once, since `after_sync` has waited in virtual time. An endless stall becomes a power failure."""
    if delay_ms() == math.inf:
        raise PowerFailedError


def _no_report() -> None:
    """Do nothing: the simulator reads the counters directly."""
