"""Detect and describe how a program has tried to leave the simulation, or keeps state in files outside the run."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short

Stack = Iterable[tuple[str, int]]
"""The files and lines of a Python stack, innermost first."""

_STANDARD_LIBRARY = r"^<frozen |/lib(64)?/python3\.\d+/(?!(site|dist)-packages/)"
"""Such as `<frozen os>` or `/usr/lib/python3.11/socket.py`."""
_DIRECTORY_PREFIX = r"^.*/(site|dist)-packages/|^/proc/self/fd/\d+/"
"""What messages leave out of a path, such as `/venv/site-packages/` or `/proc/self/fd/7/`."""

_NOT_STATE: Final = r"/proc/|/sys/|/dev/(?!shm/)"


class EscapeError(Exception):
    """An error for a program that has done something that the simulator cannot repeat. The message says what."""

    def __init__(self, reason: str, stack: Stack = ()) -> None:
        super().__init__(f"{reason}{_format_place(stack)}")


class CannotSimulate(UsageError):  # noqa: N818 - it reads as a sentence
    """A run ends, because a node or a part of the adapter needs a real process."""


def build_refusal(subject: str, reason: object) -> UsageError:
    """Return the error that ends a run in which a node or a part of the adapter cannot be simulated."""
    return CannotSimulate(f"--env sim: {subject} cannot be simulated: {short(str(reason), 400)}; use --env local")


def parse_traceback(text: str) -> Stack:
    """Return the stack in the output of `faulthandler`."""
    return [(file, int(line)) for file, line in re.findall(r'File "(.*)", line (\d+)', text)]


def _format_place(stack: Stack) -> str:
    """Return ` (file:line)` for the innermost frame that is neither in the standard library nor in the harness."""
    harness = str(Path(__file__).parents[3])
    for file, line in stack:
        if not re.search(_STANDARD_LIBRARY, file) and not file.startswith(harness):
            return f" ({re.sub(_DIRECTORY_PREFIX, '', file)}:{line})"
    return ""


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
        readers = self._readers.setdefault(path, {})
        writers = self._writers.setdefault(path, {})
        if flags & os.O_ACCMODE != os.O_WRONLY:
            readers[node] = None
        if flags & os.O_ACCMODE != os.O_RDONLY:
            writers[node] = None
        if readers and writers and (others := [other for other in readers | writers if other != node]):
            raise EscapeError(f"it shares {path} with {others[0]}, instead of keeping it under node.directory")

    def list_written(self, node: Node) -> list[str]:
        """Return the paths that the node has opened for writing."""
        return [path for path, writers in self._writers.items() if node in writers]

    def find_outside_state(self, directories: Iterable[Path]) -> str | None:
        """Return a file outside the nodes' real directories that a node both reads and writes, if there is one."""
        inside = tuple(f"{directory}/" for directory in directories)  # SQLite, for one, opens files by their real paths
        shared = (path for path, writers in self._writers.items() if writers and self._readers[path])
        return next((path for path in shared if not path.startswith(inside)), None)
