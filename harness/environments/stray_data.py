"""Find data that nodes keep outside `node.data`, where no power failure reaches it. `agent.stray_data` says how."""

from __future__ import annotations

import posixpath
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

import msgspec

from splitbrain.harness.safety.escape import short

_MAX_DIRECTORIES = 3
_MAX_PATH_LENGTH = 300


class StrayFiles(NamedTuple):
    """The files outside `node.data` that a node has changed while it served, and read back after a restart."""

    node: str
    paths: Sequence[str]
    home: str = "node.data"

    def __str__(self) -> str:
        directories = sorted({posixpath.dirname(path) for path in self.paths})[:_MAX_DIRECTORIES]
        return (
            f"{self.node} keeps data in {short(', '.join(directories), _MAX_PATH_LENGTH)}, which no power failure "
            f"reaches: after a restart it read back {short(posixpath.basename(self.paths[0]))}; move that under "
            f"{self.home}, or list it in `logs` if it is only a log"
        )


class WrittenFiles(msgspec.Struct, frozen=True):
    """What a running node has outside `node.data`."""

    changed: list[str]
    """The files that were created or changed since before its first start."""
    open: frozenset[str]
    """Those of them that it has open for writing."""
    directories: list[str]
    """Those of the candidates that are directories."""


class StrayDataSearch:
    """The search on all nodes. `call` calls a method of a node's `StrayData`, and `list_paths` is its `named`."""

    def __init__(
        self,
        call: Callable[[str, str, Mapping[str, object]], Awaitable[object]],
        list_paths: Callable[[str], Iterable[str]],
        logs: Sequence[str],
        private: str | None = None,
    ) -> None:
        self._call = call
        self._list_paths = list_paths
        self._logs = logs
        self._private = private
        self._watched: set[str] = set()
        self._volumes: dict[str, list[str]] = {}
        self.home = "node.data"
        """Where data belongs, as the user knows it."""

    def add_volumes(self, node: str, directories: Iterable[str]) -> None:
        """Leave out these directories, at which the node sees `node.data`."""
        self._volumes[node] = list(directories)
        self.home = "a volume of the node"

    async def mark(self, node: str) -> None:
        """Begin a period in which the running node serves updates."""
        named = sorted(self._list_paths(node))
        ignored = [*self._logs, *self._volumes.get(node, ())]
        await self._call(node, "mark", {"named": named, "private": self._private, "logs": ignored})

    async def watch(self, node: str, is_up: bool = False) -> bool:
        """End that period, before the node restarts. Return whether it has changed any file that could be data."""
        if has_changes := bool(await self._call(node, "watch", {"is_up": True} if is_up else {})):
            self._watched.add(node)
        return has_changes

    async def list_files(self, node: str) -> list[str]:
        """Return the watched files that the node has read back."""
        return msgspec.convert(await self._call(node, "find", {}), list[str]) if node in self._watched else []

    async def list_written(self, node: str, candidates: Sequence[str]) -> WrittenFiles:
        """Return what the running node has written so far. This begins a new period, as `mark` does."""
        await self.mark(node)
        return msgspec.convert(await self._call(node, "list_written", {"candidates": candidates}), WrittenFiles)

    async def find(self) -> StrayFiles | None:
        """Return the files of the first node that has read some of them back."""
        for node in sorted(self._watched):
            if paths := await self.list_files(node):
                return StrayFiles(node, paths, self.home)
        return None
