"""What exists on this machine and on its Docker engine, found by name and by label.

Does not use the project's own functions for that, because it checks them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from docker import DockerClient

T = TypeVar("T")
ENGINE_TIMEOUT_S = 300
"""To remove a container, the engine waits until all that was written to its disk is synced, by anybody."""


def pids_of(text: str) -> list[int]:
    """Return the processes whose command line contains the text."""
    return [pid for pid, command, _ in _processes() if text in command]


def processes_naming(text: str) -> list[str]:
    """Return the command lines of processes that contain the text there or in their working directory."""
    return [command for _, command, directory in _processes() if text in command or text in directory]


def _processes() -> Iterator[tuple[int, str, str]]:
    """Return the pid, the command line and the working directory of each process on this machine."""
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            command = file.read_bytes().replace(b"\0", b" ").decode(errors="replace")
            directory = str((file.parent / "cwd").readlink())
        except OSError:  # it has just exited, or belongs to another user
            continue
        yield int(file.parent.name), command, directory


def engine_client() -> closing[DockerClient]:
    import docker

    return closing(docker.from_env(timeout=ENGINE_TIMEOUT_S))


def on_engine(ask: Callable[[DockerClient], T]) -> T:
    """Return the engine's answer."""
    with engine_client() as client:
        return ask(client)


def things_labelled(labels: Mapping[str, str]) -> list[str]:
    """Return the names of the containers, networks and volumes that have all of the labels."""
    wanted = {"label": [f"{name}={value}" for name, value in labels.items()]}

    def find(client: DockerClient) -> list[str]:
        found = [thing["Names"][0] for thing in client.api.containers(all=True, filters=wanted)]
        found += [thing["Name"] for thing in client.api.networks(filters=wanted)]
        return found + [thing["Name"] for thing in client.api.volumes(filters=wanted)["Volumes"] or []]

    return on_engine(find)
