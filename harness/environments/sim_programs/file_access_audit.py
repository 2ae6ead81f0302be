"""Track the files that simulated programs open, and detect those that hold state outside the run."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.sim_programs.escape_errors import EscapeError

_NOT_STATE: Final = r"/proc/|/sys/|/dev/(?!shm/)"


class OpenedFiles:
    """The absolute paths that the programs of one run have opened."""

    def __init__(self) -> None:
        self.paths: set[str] = set()
        self._readers: dict[str, dict[Node, None]] = {}
        self._writers: dict[str, dict[Node, None]] = {}

    def add(self, node: Node | None, path: str, flags: int) -> None:
        """Note a file that a node, or else the adapter, opens. Raises `EscapeError` if nodes share state through it.

        Real nodes have their own machines, or at least their own /tmp, so sharing could cause a false alarm.
        """
        if not path.startswith("/") or re.match(_NOT_STATE, path):
            return
        self.paths.add(path)
        if node is None:
            return
        readers, writers = self._readers.setdefault(path, {}), self._writers.setdefault(path, {})
        if flags & os.O_ACCMODE != os.O_WRONLY:
            readers[node] = None
        if flags & os.O_ACCMODE != os.O_RDONLY:
            writers[node] = None
        if readers and writers and (others := [other for other in readers | writers if other != node]):
            raise EscapeError(f"it shares {path} with {others[0]}, instead of keeping it under node.directory")

    def find_outside_state(self, directories: Iterable[Path]) -> str | None:
        """Return a file outside the nodes' real directories that a node both reads and writes, if there is one."""
        inside = tuple(f"{directory}/" for directory in directories)  # SQLite, for one, opens files by their real paths
        shared = (path for path, writers in self._writers.items() if writers and self._readers[path])
        return next((path for path in shared if not path.startswith(inside)), None)
