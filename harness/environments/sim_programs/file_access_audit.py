"""What the files that simulated programs open reveal: the versions of their libraries, and state outside the run."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.sim_programs.escape_errors import EscapeError

_PACKAGE: Final = r"(.*/(?:site|dist)-packages)/(?:__pycache__/)?(\w+)"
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


def find_library_versions(paths: Iterable[str]) -> dict[str, str]:
    """Return the versions of the installed distributions that these files belong to, by name."""
    packages = {match.groups() for path in paths if (match := re.match(_PACKAGE, path))}
    versions = [_map_distributions(directory, os.stat(directory).st_mtime_ns).get(name) for directory, name in packages]
    return dict(sorted(filter(None, versions)))


@lru_cache(maxsize=8)
def _map_distributions(directory: str, modified_ns: int) -> Mapping[str, tuple[str, str]]:
    """Return the name and version of the distribution that provides each top-level module of a directory."""
    distributions = {}
    for record in sorted(Path(directory).glob("*.dist-info/RECORD")):
        name, _, version = record.parent.name.removesuffix(".dist-info").partition("-")
        for module in set(re.findall(r"(?m)^(\w+)(?:/|\.py,|\.[\w.-]*so,)", record.read_text(errors="replace"))):
            distributions[module] = name.lower().replace("_", "-"), version
    return distributions
