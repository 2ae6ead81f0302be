"""The smoke test step that checks where nodes store their data.

Local and simulated nodes share this machine's disk. If they write to the same files, a program that replicates nothing
looks like a working cluster, and each run reads the data of the previous one.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from splitbrain.harness.agent.measurement_types import PortUse
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.local import LocalEnvironment
from splitbrain.harness.smoke_test.shared_cluster import Fixture
from splitbrain.harness.smoke_test.step_exceptions import NotApplicable, StepFailed

_NON_DATA_DIRECTORIES = ("/dev/", "/proc/", "/sys/", "/run/", "/var/log/")
"""Directories that nodes may write to, since they do not hold data."""
_MAX_FILES_PER_PATH = 1000
_SHARED = "shared with other nodes and later runs; use `node.data`"


async def check_data_directory(fixture: Fixture) -> str:
    """Fail if a node writes outside its directory, going by its open files and the paths in its configuration.

    Applies only to the environments `local` and `sim`.
    """
    environment = fixture.environment
    if environment.name != LocalEnvironment.name and not environment.is_simulated:
        raise NotApplicable("each node has its own disk")
    if path := environment.find_outside_state():
        raise StepFailed(f"a node writes to {path}, {_SHARED}")
    for node in environment.nodes:
        listeners = (await environment.observe(node)).get(PortUse).listeners
        open_files = [path for listener in listeners if listener.pid for path in _list_writable_files(listener.pid)]
        for path in [*open_files, *_find_files_written_since(fixture.began_s, _find_configured_paths(fixture, node))]:
            if not path.startswith((f"{environment.location(node).directory}/", *_NON_DATA_DIRECTORIES)):
                raise StepFailed(f"{node} writes to {path}, {_SHARED}")
    return "nodes write only to their own directories"


def _list_writable_files(pid: int) -> Iterator[str]:
    """Yield the files that a process has open for writing."""
    with suppress(OSError):  # it has ended, or belongs to another user
        for number in os.listdir(f"/proc/{pid}/fd"):
            path = os.readlink(f"/proc/{pid}/fd/{number}")
            flags = re.search(r"^flags:\s*(\d+)", Path(f"/proc/{pid}/fdinfo/{number}").read_text(), re.MULTILINE)
            if flags and int(flags[1], 8) & os.O_ACCMODE and os.path.isfile(path):
                yield path


def _find_configured_paths(fixture: Fixture, node: Node) -> set[str]:
    """Return the absolute paths mentioned in the node's commands, environment variables and generated files.

    Only paths below the usual places for data, such as /tmp and /var, are recognised.
    """
    nodes = [fixture.environment.location(name) for name in fixture.environment.nodes]
    location, system = fixture.environment.location(node), fixture.system
    commands = system.role_commands(location, nodes).values() or [system.command(location, nodes)]
    texts = [
        *(word for command in commands for word in command),
        *system.variables(location, nodes).values(),
        *system.files(location, nodes).values(),
    ]
    return {path for text in texts for path in re.findall(r"(?<![\w./:])/(?:tmp|var|srv|opt|home|data)/[\w./-]+", text)}


def _find_files_written_since(began_s: float, paths: set[str]) -> Iterator[str]:
    """Yield the files at or below these paths that were modified after `began_s`."""
    for path in sorted(paths):
        below = (os.path.join(folder, name) for folder, _, names in os.walk(path) for name in names)
        for file in [path] if os.path.isfile(path) else islice(below, _MAX_FILES_PER_PATH):
            with suppress(OSError):  # it is gone
                if os.stat(file).st_mtime > began_s:
                    yield file
