"""Record the disk of a node whenever it is about to start again: after a kill, a power failure, damage or an exit.

`agent.crash_data` and `agent.disk_layer.operations` are the other side. No error here fails a run.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.safety.untrusted import Count

_DETAILED_CRASHES = 200
"""How many of a node's last crashes keep their file operations. An earlier crash may still be the one to keep."""

NO_DATA_WANTED = "the test has --drop-data, or its adapter turns off `keep_data`"


class FileOperation(msgspec.Struct, frozen=True):
    """A call with which a node changed its disk."""

    time: float
    """When the node made the call, in seconds on the history's clock."""
    call: str
    """The name of the call, such as `write`."""
    path: str
    """The file or directory that the call changed."""
    detail: str
    """Further arguments of the call, formatted for people."""
    outcome: str
    """`durable` if the saved data reflects the call, `lost` or `torn` if a power failure undid all or part of it, and
    `failed` if the call returned an error.
    """

    def __str__(self) -> str:
        return f"{self.call} {self.path}" + (f", {self.detail}" if self.detail else "")


class Crash(msgspec.Struct, frozen=True, kw_only=True):
    """A node's disk at a crash. Times are in seconds on the history's clock."""

    node: str
    """The node that crashed."""
    number: Count
    """The number of the crash at this node, counted from 1. It is the N in the file's name."""
    began: float
    """When the node's process was started."""
    time: float
    """A time by which the process had ended."""
    has_exited: bool = False
    """True if the process exited by itself."""
    is_upgraded: bool = False
    """True if the node started its new version after this crash."""
    operations: Sequence[FileOperation] | None = None
    """The node's last file operations. None without the disk layer."""
    earlier_operations: Count = 0
    """How many earlier file operations are not listed."""
    no_data: str | None = None
    """Why there is no `crash-N.tar.gz`. None if that archive was saved."""
    left_out: Count = 0
    """How many other crashes of this node before the failure were not kept."""
    addresses: Mapping[str, str] = {}
    """The address of each node of the cluster, which the data may refer to."""


class NodeState(NamedTuple):
    """The state of a node's processes.

    `exits` counts the exits that the harness did not cause. A node `is_upgraded` if it next starts the new version.
    """

    is_running: bool
    exits: int
    is_upgraded: bool


class _Saved(msgspec.Struct, frozen=True):
    operations: Sequence[tuple[float, str, str, str, str]] | None = None
    earlier_operations: int = 0
    no_data: str | None = None


class CrashRecorder:
    """A recorder of the nodes' disks at each crash.

    `save(node, number, with_data)` copies the data and returns the operations; `fetch` writes a copy to a path.
    """

    def __init__(
        self,
        now_ns: Callable[[], int],
        inspect: Callable[[str], Awaitable[NodeState]],
        save: Callable[[str, int, bool], Awaitable[object]],
        fetch: Callable[[str, int, Path], Awaitable[None]],
    ) -> None:
        self._now_ns = now_ns
        self._inspect = inspect
        self._save = save
        self._fetch = fetch
        self.no_data: str | None = None
        """Set this to the reason if no data is to be copied."""
        self.crashes: defaultdict[str, list[Crash]] = defaultdict(list)
        self._starts: dict[str, tuple[float, int]] = {}
        """When each node was last started, and how many unexpected exits it had by then."""

    async def record(self, node: str) -> None:
        """Record a crash if the node is down, and has run before. Call this just before each start."""
        if node not in self._starts:
            self._starts[node] = self._now_ns() / 1e9, 0
            return
        state = await self._inspect(node)
        if state.is_running:
            return

        crashes = self.crashes[node]
        number = len(crashes) + 1
        began, exits = self._starts[node]
        now = self._now_ns() / 1e9
        self._starts[node] = now, state.exits
        try:
            saved = msgspec.convert(await self._save(node, number, self.no_data is None), _Saved)
        except (EnvironmentFailure, OSError) as error:
            saved = _Saved(no_data=str(error))
        operations = [FileOperation(round(now - age, 6), *fields) for age, *fields in saved.operations or ()]
        crashes.append(
            Crash(
                node=node,
                number=number,
                began=began,
                time=now,
                has_exited=state.exits > exits,
                is_upgraded=state.is_upgraded,
                operations=None if saved.operations is None else operations,
                earlier_operations=saved.earlier_operations,
                no_data=self.no_data or saved.no_data,
            )
        )
        if len(crashes) > _DETAILED_CRASHES:
            crashes[-_DETAILED_CRASHES - 1] = _forget_operations(crashes[-_DETAILED_CRASHES - 1])

    async def fetch(self, crash: Crash, archive: Path) -> Crash:
        """Write the crash's data to a file, or return the crash with the reason why there is none."""
        try:
            if crash.no_data is None:
                await self._fetch(crash.node, crash.number, archive)
        except (EnvironmentFailure, OSError) as error:
            archive.unlink(missing_ok=True)
            return replace(crash, no_data=str(error))
        return crash


def _forget_operations(crash: Crash) -> Crash:
    if not crash.operations:
        return crash
    return replace(crash, operations=(), earlier_operations=crash.earlier_operations + len(crash.operations))
