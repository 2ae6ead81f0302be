"""Refuse, or warn of, what lets a run reach the team's machine and data, or test something else than the team starts.

The warnings come when the project is loaded, which every command does, and before any refusal.
"""

from __future__ import annotations

import json
import os
import re
import stat
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from splitbrain.harness.compose.expansion import count_replicas, is_unique
from splitbrain.harness.compose.files import list_entries, list_mounted, read_texts
from splitbrain.harness.compose.network import HOST_GATEWAY, list_machine_names
from splitbrain.harness.compose.program import Model
from splitbrain.harness.compose.project import Project
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import shell, terminal

_DEFAULT_FILE = r"(docker-)?compose\.ya?ml"
_OVERRIDES = [f"{stem}.override.{suffix}" for stem in ("compose", "docker-compose") for suffix in ("yml", "yaml")]
"""Of these, Compose merges the first that exists."""


@cache  # an adapter and its base class have the same project
def _warn(text: str) -> None:
    print(terminal(f"warning: {text}"), file=sys.stderr)


def warn_of_omitted_files(project: Project) -> None:
    """Name the files that a plain `docker compose up` would merge with the first one, but that were not given."""
    directory = project.file.parent
    setting = os.environ.get("COMPOSE_FILE")
    for _, text in () if setting else read_texts([str(directory / ".env")]):
        setting = next(reversed(re.findall(r"""(?m)^(?:export )?COMPOSE_FILE=["']?([^"'\s]+)""", text)), None)
    merged = [directory / name for name in (setting or "").split(":")]
    if not setting and re.fullmatch(_DEFAULT_FILE, project.file.name):
        merged = [project.file, *[directory / name for name in _OVERRIDES if (directory / name).is_file()][:1]]
    given = {file.resolve() for file in project.files}
    omitted = [os.path.relpath(file) for file in merged if file.resolve() not in given]
    if omitted and project.file.resolve() in {file.resolve() for file in merged}:
        flags = " ".join(f"--compose {shell(file)}" for file in (*map(os.path.relpath, project.files), *omitted))
        _warn(f"`docker compose up` would also merge {', '.join(omitted)}, which this test leaves out; add it: {flags}")


def warn_of_unmounted(project: Project, copied: Collection[str]) -> None:
    """Name the entries of `copied` that have no effect."""
    sources = [Path(path) for service in project.services.values() for path in list_mounted(project.model, service)]
    sources += [
        Path(volume.get("driver_opts", {}).get("device", "")) for volume in project.model.get("volumes", {}).values()
    ]
    for name in copied:
        if not any(map(Path(os.path.normpath(project.file.parent / name)).is_relative_to, sources)):
            _warn(f"`copied` has {name}, which no service mounts; give the path as it is in `volumes`")


def leave_out_refused(project: Project, optional: Collection[str]) -> Project:
    """Return the project without those of the `optional` helpers that would be refused."""
    problems = {name: next(_find_problems(project.services[name]), None) for name in sorted(optional)}
    for name in (refused := [name for name, problem in problems.items() if problem]):
        _warn(f"the service {name} is in a profile of the nodes, but is left out, because it {problems[name]}")
    return project.without(refused)


def require_isolable(project: Project, nodes: Collection[str], jobs: Collection[str]) -> None:
    """Raise `UsageError` for the first setting with which a run could reach something that is not its own."""
    for name, service in project.services.items():
        for risk in _find_risks(service):
            _warn(f"the service {name} {risk}, through which it could change what is outside the test")
    for name, service in project.services.items():
        for problem in (*_find_problems(service), *(_find_node_problems(service) if name in nodes else ())):
            hint = "remove that" if name in nodes else "remove that, or give the service a profile to leave it out"
            raise UsageError(f"{project}: the service {name} {problem}; {hint}")
    for name in (*nodes, *jobs):
        if detours := dict(_find_detours(project, name, nodes)):
            problem = f"reaches nodes through the ports of your own running project, at {', '.join(detours)}"
            raise UsageError(f"{project}: the service {name} {problem}; instead, use {', '.join(detours.values())}")


def _find_risks(service: Model) -> Iterator[str]:
    if service.get("privileged"):
        yield "has `privileged: true`"
    for source in [mount["source"] for mount in service.get("volumes", ()) if mount["type"] == "bind"]:
        if os.path.isdir(source) and (socket := next(filter(_is_socket, list_entries(source)), None)):
            yield f"mounts a directory with the socket {socket}"


def _is_socket(path: Path) -> bool:
    return _read_type(path) == stat.S_IFSOCK


def _read_type(path: Path) -> int | None:
    with suppress(OSError):
        return stat.S_IFMT(path.stat().st_mode)
    return None


def _find_problems(service: Model) -> Iterator[str]:
    shared = [(key, str(service.get(key))) for key in ("network_mode", "pid", "ipc")]
    for key, value in [*shared, *(("volumes_from", source) for source in service.get("volumes_from", ()))]:
        if value == "host" or value.startswith("container:"):
            yield f"has `{key}: {value}`, which it would share with what runs outside the test"
    for key in ("provider", "use_api_socket"):
        if service.get(key):
            yield f"has `{key}`, with which it could change what runs outside the test"
    paths = [mount["source"] for mount in service.get("volumes", ()) if mount["type"] == "bind"]
    paths += [item.split(":")[0] if isinstance(item, str) else item["source"] for item in service.get("devices", ())]
    for path in paths:
        if _read_type(Path(path)) in (stat.S_IFSOCK, stat.S_IFBLK):
            yield f"mounts {path}, through which it could change what is outside the test"
    if service.get("per_replica"):
        yield "has `per_replica`, which Compose does not support"
    if (count_replicas(service) or 0) > 1 and is_unique(service):
        yield "has a `container_name` or an address, which its replicas cannot share"


def _find_node_problems(service: Model) -> Iterator[str]:
    if (mode := service.get("network_mode", "bridge")) != "bridge":
        yield f"has `network_mode: {mode}`, but a node needs an address"
    if count_replicas(service) == 0:
        yield "has 0 replicas, but is a node"


def _find_detours(project: Project, name: str, nodes: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield each endpoint on this machine at which the service reaches another node, and the endpoint of that node."""
    service = project.services[name]
    services = project.services
    texts = [json.dumps(service)]
    if HOST_GATEWAY in texts[0]:
        mounted = [path for path in list_mounted(project.model, service) if not project.file.is_relative_to(path)]
        texts += [text for _, text in read_texts(mounted)]
    for host in sorted(list_machine_names(service, services)):
        used = {port for text in texts for port in re.findall(rf"{re.escape(host)}:(\d+)", text)}
        for node in [node for node in nodes if node != name]:
            for port in [port for port in services[node].get("ports", ()) if str(port.get("published")) in used]:
                yield f"{host}:{port['published']}", f"{node}:{port['target']}"
