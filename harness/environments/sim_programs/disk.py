"""The disk of a simulated host: how long syncs take, its faults, and their evidence."""

from __future__ import annotations

import errno
import shutil
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from splitbrain.harness.agent.measurement_types import DiskCounts, DiskLayerState
from splitbrain.harness.environments.fault_settings import DiskSetting
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim_programs.disk_mirror import DiskMirror, FileId, identify

_SYNC_NS, _SYNC_JITTER_NS = 200_000, 400_000
_WRITE_BACK_PERIOD_NS: Final = 1_000_000_000


class _Sync(NamedTuple):
    """A sync in progress, of one file or of all. Faults affect it only if it `is_on_disk`."""

    file_id: FileId | None
    is_on_disk: bool
    due_ns: int
    owner: object
    answer: Callable[[int], object]


class HostDisk:
    """The directory `data` of a host. It has a `mirror`, and can fail, only after `begin_tracking`."""

    def __init__(
        self, directory: Path, loop: Loop, random: Random, list_open_flags: Callable[[FileId], list[int]]
    ) -> None:
        self.mirror: DiskMirror | None = None
        self.setting = DiskSetting()
        self._directory = directory
        self._loop = loop
        self._random = random
        self._list_open_flags = list_open_flags
        self._syncs: list[_Sync] = []
        self._counts = DiskCounts()
        self._state = DiskLayerState()
        directory.mkdir()

    def begin_tracking(self) -> None:
        """Treat everything so far as durable, and track the changes from now on."""
        if self.mirror is None:
            self._create_mirror()
            self._state = DiskLayerState(is_installed=True)
            self._loop.after(_WRITE_BACK_PERIOD_NS, self._write_back)

    def _create_mirror(self) -> None:
        storage = self._directory.parents[1] / f"{self._directory.parent.name}.mirror"
        self._directory.mkdir(exist_ok=True)
        self.mirror = DiskMirror(self._directory, storage, lambda: self._loop.now_ns / 1e9, self._list_open_flags)

    def _write_back(self, _: None) -> None:
        if self.mirror is not None:
            self.mirror.write_back_expired()
            self._loop.after(_WRITE_BACK_PERIOD_NS, self._write_back)

    def close(self) -> None:
        if self.mirror is not None:
            self.mirror.close()
            self.mirror = None

    # -- syncs

    def begin_sync(self, path: str | None, owner: object, answer: Callable[[int], object]) -> None:
        """Sync a file, or all files, and then call `answer` with 0 or an error number."""
        file_id = None if path is None else identify(path)
        is_on_disk = self.mirror is not None and (path is None or self.mirror.knows(file_id))
        due_ns = self._loop.now_ns + _SYNC_NS + int(self._random.random() * _SYNC_JITTER_NS)
        self._syncs.append(sync := _Sync(file_id, is_on_disk, due_ns, owner, answer))
        if is_on_disk and self.setting.sync_delay_ms:
            self._counts = self._counts._replace(delayed=self._counts.delayed + 1)
        self._loop.at(self._compute_end_ns(sync), self._finish_sync, sync)

    def abandon_syncs(self, owner: object) -> None:
        """Drop the syncs of a process that has ended. They have no effect."""
        self._syncs = [sync for sync in self._syncs if sync.owner is not owner]

    def _compute_end_ns(self, sync: _Sync) -> int:
        return sync.due_ns + sync.is_on_disk * int(self.setting.sync_delay_ms * 1e6)

    def _finish_sync(self, sync: _Sync) -> None:
        if sync not in self._syncs or self._loop.now_ns < self._compute_end_ns(sync):
            return
        self._syncs.remove(sync)
        if self.mirror is None or not sync.is_on_disk:
            sync.answer(0)
        elif self.setting.sync_error and sync.file_id is not None:
            # Linux also marks the pages as clean. Here they stay dirty, since the mirror could not see a program that
            # recovers by writing the same bytes again.
            self._counts = self._counts._replace(failed=self._counts.failed + 1)
            sync.answer(errno.EIO)
        else:
            if sync.file_id is None:
                self.mirror.sync_all()
            else:
                self.mirror.sync(sync.file_id)
            self._state = self._state._replace(syncs=self._state.syncs + 1)
            sync.answer(0)

    # -- faults

    def set(self, setting: DiskSetting) -> None:
        """Set the active faults. A new delay also applies to the syncs in progress."""
        self.setting = setting
        for sync in self._syncs:
            self._loop.at(self._compute_end_ns(sync), self._finish_sync, sync)

    def lose_power(self, spared: Collection[str]) -> None:
        """Lose what is not durable, except in the `spared` files. The host's processes must have ended."""
        mirror, self.mirror = self.mirror, None
        assert mirror is not None, "disk faults need `begin_tracking`"
        losses: Mapping[str, object] = mirror.lose_power(
            self.setting.torn, self.setting.posix is True, self._random, spared
        )
        self._counts = self._counts._replace(held=self._counts.held + mirror.change_count)
        self._state = self._state._replace(damage_id=str(self._loop.now_ns), damage=losses)
        self._create_mirror()

    def wipe(self) -> None:
        """Remove all files. The host's processes must have ended."""
        is_tracked = self.mirror is not None
        self.close()
        shutil.rmtree(self._directory, ignore_errors=True)
        self._directory.mkdir()
        if is_tracked:
            self._create_mirror()

    def measure(self) -> tuple[DiskCounts, DiskLayerState]:
        if self.mirror is None:
            return self._counts, self._state
        self.mirror.update()
        return self._counts._replace(held=self._counts.held + self.mirror.change_count), self._state
