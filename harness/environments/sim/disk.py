"""A simulated disk: how long a sync takes, and which faults are in force.

It outlives its node's process. What faults do to writes is left to the faulty file layer of raft_impl, which real nodes
use as well.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from random import Random
from typing import Any

from splitbrain.harness.environments.base import DiskSetting
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.raft_impl.storage import faulty
from splitbrain.raft_impl.storage.files import Files
from splitbrain.raft_impl.storage.memory import MemoryFiles

_SYNC_NS = 200_000
_SYNC_JITTER_NS = 400_000
_SLOW_SYNC = 0.01
_SLOW_SYNC_NS = 20_000_000


class PowerFailedError(Exception):
    """The node has reached the step of a sync at which its power fails."""


class SimDisk:
    """One node's disk. `seen` counts what faults did to writes, as the file `*.seen` of a real node does.

    One that is always `sound` does without the faulty file layer, which takes some 3 % of a run's time.
    """

    def __init__(self, loop: Loop, random: Random, sound: bool) -> None:
        self.seen = faulty.DiskEvidence()
        self._loop = loop
        self._random = random
        self._sound = sound
        self._below = MemoryFiles()
        self._layer: faulty.FaultyFiles | None = None
        self._in_force = faulty.DiskSetting()
        self._delay_ns = 0
        self._sync: tuple[int, Callable[[Any], None], Any] | None = None

    def files(self) -> Files:
        """Return the disk's files for a new process; what the last one had not written is gone."""
        if self._sound:
            return self._below
        faults = faulty.DiskFaults(lambda: self._in_force, _no_wait, self.seen, _no_report)
        self._layer = faulty.FaultyFiles(self._below, faults)
        return self._layer

    def wipe(self) -> None:
        """Remove all files. The process must have ended."""
        self._below = MemoryFiles()

    def set(self, setting: DiskSetting) -> None:
        """Set the faults in force. A sync in progress takes as long as it would have taken with them from the start."""
        assert not self._sound or setting == DiskSetting(), "the disk was made without faults"
        # The delay passes in virtual time, before the sync, so the file layer must not add one.
        self._in_force = faulty.DiskSetting(
            0.0, setting.sync_error, setting.full, setting.volatile, setting.torn, setting.corrupt, setting.stall_at
        )
        self._delay_ns = int(setting.sync_delay_ms * 1e6)
        if self._sync is not None:
            self._loop.at(max(self._loop.now_ns, self._sync[0] + self._delay_ns), self._end, self._sync)

    def after_sync(self, action: Callable[[Any], None], argument: object) -> None:
        """Call `action(argument)` when a sync that begins now is done. It replaces a sync that is still in progress."""
        self.seen.delayed += self._delay_ns > 0
        duration_ns = self._duration_ns()
        self._sync = (self._loop.now_ns + duration_ns, action, argument)
        self._loop.after(duration_ns + self._delay_ns, self._end, self._sync)

    def process_killed(self) -> None:
        """Lose what a torn disk has not synced, but for some of its pages."""
        layer, self._layer = self._layer, None
        if self._in_force.torn:
            if layer is not None:
                layer.write_down()
            self.lose_power()

    def lose_power(self) -> None:
        """Lose all or part of what was not synced, and tear the last write. The process must have ended."""
        self.seen.lost_bytes += self._below.power_loss(self._random)

    def _end(self, sync: tuple[int, Callable[[Any], None], Any]) -> None:
        due_ns, action, argument = sync
        if sync is self._sync and self._loop.now_ns >= due_ns + self._delay_ns:
            self._sync = None
            action(argument)

    def _duration_ns(self) -> int:
        chance = self._random.random
        if chance() < _SLOW_SYNC:
            return int(chance() * _SLOW_SYNC_NS)
        return _SYNC_NS + int(chance() * _SYNC_JITTER_NS)


def _no_wait(delay_ms: Callable[[], float]) -> None:
    """Return at once: `after_sync` has already waited in virtual time. Nothing can wait for ever."""
    if delay_ms() == math.inf:
        raise PowerFailedError


def _no_report() -> None:
    """Do nothing: the simulator reads the counters directly."""
