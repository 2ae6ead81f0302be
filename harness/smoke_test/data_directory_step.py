"""The step of a trial that looks where nodes keep their data.

Local nodes share the disk of this machine. If they write to the same files, a program that copies nothing looks like a
cluster; and what one run leaves, the next one reads.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from splitbrain.harness.agent.measurements import PortUse
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.local import LocalEnvironment
from splitbrain.harness.smoke_test.fixture import Absent, Bench, Change

_ELSEWHERE = ("/dev/", "/proc/", "/sys/", "/run/", "/var/log/")
"""Where programs may write, since nobody takes that for data."""
_MOST_FILES = 1000


async def data(bench: Bench) -> str:
    """Look for files that nodes have written outside of their directories."""
    environment = bench.environment
    if environment.name != LocalEnvironment.name:
        raise Absent("each node has a disk of its own")
    for node in environment.nodes:
        listeners = (await environment.observe(node)).get(PortUse).listeners
        found = [path for one in listeners if one.pid for path in _open_files(one.pid)]
        for path in [*found, *_written_since(bench.began_s, _named(bench, node))]:
            if not path.startswith((environment.location(node).directory, *_ELSEWHERE)):
                raise Change(f"{node} writes to {path}, where other nodes and later runs find it: use `node.data`")
    return "nodes write to their own directories"


def _open_files(pid: int) -> Iterator[str]:
    """Yield the files that a process may write to."""
    with suppress(OSError):  # it has ended, or belongs to another user
        for number in os.listdir(f"/proc/{pid}/fd"):
            path = os.readlink(f"/proc/{pid}/fd/{number}")
            flags = re.search(r"^flags:\s*(\d+)", Path(f"/proc/{pid}/fdinfo/{number}").read_text(), re.MULTILINE)
            if flags and int(flags[1], 8) & os.O_ACCMODE and os.path.isfile(path):
                yield path


def _named(bench: Bench, node: Node) -> set[str]:
    """Return the paths in what the adapter gives a node: its command, its variables and its files."""
    nodes = [bench.environment.location(one) for one in bench.environment.nodes]
    place, system = bench.environment.location(node), bench.system
    texts = [
        *system.command(place, nodes),
        *system.variables(place, nodes).values(),
        *system.files(place, nodes).values(),
    ]
    return {path for text in texts for path in re.findall(r"(?<![\w./:])/(?:tmp|var|srv|opt|home|data)/[\w./-]+", text)}


def _written_since(began_s: float, paths: set[str]) -> Iterator[str]:
    """Yield the files there, or below, that were written after that time."""
    for path in sorted(paths):
        below = (os.path.join(folder, name) for folder, _, names in os.walk(path) for name in names)
        for file in [path] if os.path.isfile(path) else islice(below, _MOST_FILES):
            with suppress(OSError):  # it is gone
                if os.stat(file).st_mtime > began_s:
                    yield file
