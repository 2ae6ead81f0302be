"""Refuse, or warn of, what lets a run reach the team's machine and data, or test something else than the team starts.

The warnings come when the project is loaded, which every command does, and before any refusal.
"""

from __future__ import annotations

import json
import os
import re
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.compose.model.expansion import count_replicas, is_unique
from splitbrain.harness.compose.model.files import find_bound_path, list_entries, list_mounted, read_texts
from splitbrain.harness.compose.model.network import HOST_GATEWAY, list_machine_names
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import shell

_DEFAULT_FILE = r"(docker-)?compose\.ya?ml"
_OVERRIDES = [f"{stem}.override.{suffix}" for stem in ("compose", "docker-compose") for suffix in ("yml", "yaml")]
"""Of these, Compose merges the first that exists."""
_FILE_SETTING = r"""(?m)^(?:export )?COMPOSE_FILE=["']?([^"'\s]+)"""
"""The value in a line of `.env` such as `export COMPOSE_FILE="compose.yaml:test.yaml"`."""
_UNSEALABLE = ("/", "/proc")
"""These directories lead to every socket of the machine, and can be neither overlaid nor copied (`running.sealing`)."""


def _warn(project: Project, message: str, advice: str) -> None:
    project.warnings.add("project", message, advice)


def warn_of_omitted_files(project: Project) -> None:
    """Name the files that a plain `docker compose up` would merge with the first one, but that were not given."""
    merged = _list_default_files(project.file)
    if project.file.resolve() not in {file.resolve() for file in merged}:
        return
    given = {file.resolve() for file in project.files}
    omitted = [os.path.relpath(file) for file in merged if file.resolve() not in given]
    if omitted:
        files = [*map(os.path.relpath, project.files), *omitted]
        flags = " ".join(f"--compose {shell(file)}" for file in files)
        problem = f"`docker compose up` would also merge {', '.join(omitted)}, which this test leaves out"
        _warn(project, problem, f"add it: {flags}")


def _list_default_files(file: Path) -> list[Path]:
    """Return the files that Compose would merge by itself in this file's directory; none if it would merge nothing."""
    directory = file.parent
    if setting := os.environ.get("COMPOSE_FILE") or _read_file_setting(directory):
        return [directory / name for name in setting.split(":")]
    if re.fullmatch(_DEFAULT_FILE, file.name):
        for name in _OVERRIDES:
            if (directory / name).is_file():
                return [file, directory / name]
    return []


def _read_file_setting(directory: Path) -> str | None:
    """Return the last value of COMPOSE_FILE in the directory's `.env`, if any."""
    texts = [text for _, text in read_texts([str(directory / ".env")])]
    if not texts:
        return None
    values: list[str] = re.findall(_FILE_SETTING, texts[-1])
    return values[-1] if values else None


def warn_of_unmounted(project: Project, copied: Collection[str]) -> None:
    """Name the entries of `copied` that have no effect."""
    sources = [path for service in project.services.values() for path in list_mounted(project.model, service)]
    volumes = project.model.get("volumes", {}).values()
    sources += [volume.get("driver_opts", {}).get("device", "") for volume in volumes]
    for name in copied:
        path = Path(os.path.normpath(project.file.parent / name))
        if not any(path.is_relative_to(source) for source in sources):
            _warn(project, f"`copied` has {name}, which no service mounts", "give the path as it is in `volumes`")


def leave_out_refused(project: Project, optional: Collection[str]) -> Project:
    """Return the project without those of the `optional` helpers that would be refused."""
    refused = []
    for name in sorted(optional):
        if problem := next(_find_problems(project.model, project.services[name]), None):
            message = f"the service {name} is in a profile of the nodes, but is left out, because it {problem}"
            _warn(project, message, "if the test needs the service, change that in an override file")
            refused.append(name)
    return project.without(refused)


def require_isolable(project: Project, nodes: Collection[str], jobs: Collection[str]) -> None:
    """Raise `UsageError` for the first setting with which a run could reach something that is not its own."""
    for name, service in project.services.items():
        _warn_of_service(project, name, service)

    for name, service in project.services.items():
        problems = list(_find_problems(project.model, service))
        if name in nodes:
            problems += _find_node_problems(service)
        if problems:
            hint = "remove that" if name in nodes else "remove that, or give the service a profile to leave it out"
            raise UsageError(f"{project}: the service {name} {problems[0]}; {hint}")

    for name in (*nodes, *jobs):
        if detours := _find_detours(project, name, nodes):
            problem = f"reaches nodes through the ports of your own running project, at {', '.join(detours)}"
            raise UsageError(f"{project}: the service {name} {problem}; instead, use {', '.join(detours.values())}")


def _warn_of_service(project: Project, name: str, service: Model) -> None:
    if service.get("privileged"):
        message = f"the service {name} has `privileged: true`, through which it could change what is outside the test"
        _warn(project, message, "if the test does not need that, remove it in an override file")
    # No safety depends on this search. It only explains why the service may fail to connect.
    for directory in filter(os.path.isdir, _list_paths(project.model, service)):
        sockets = filter(_is_socket, list_entries(directory))
        if socket := next(sockets, None):
            message = f"the service {name} mounts a directory with the socket {socket}, which leads nowhere in a run"
            _warn(project, message, "if the test needs the program behind it, add that program as a service")


def _list_paths(model: Model, service: Model) -> list[str]:
    """Return the paths on this machine that the service mounts in any way."""
    bound = [find_bound_path(model, mount) for mount in service.get("volumes", ())]
    return [*list_mounted(model, service), *filter(None, bound)]


def _is_socket(path: Path) -> bool:
    return _read_type(path) == stat.S_IFSOCK


def _read_type(path: Path) -> int | None:
    with suppress(OSError):
        return stat.S_IFMT(path.stat().st_mode)
    return None


def _find_problems(model: Model, service: Model) -> Iterator[str]:
    """Yield the reasons to refuse a service. Each completes the sentence "the service NAME ..."."""
    shared = [(key, str(service.get(key))) for key in ("network_mode", "pid", "ipc")]
    shared += [("volumes_from", source) for source in service.get("volumes_from", ())]
    for key, value in shared:
        if value == "host" or value.startswith("container:"):
            yield f"has `{key}: {value}`, which it would share with what runs outside the test"
    for key in ("provider", "use_api_socket"):
        if service.get(key):
            yield f"has `{key}`, with which it could change what runs outside the test"

    paths = _list_paths(model, service)
    for device in service.get("devices", ()):  # either `/dev/sda:/dev/xvda` or a mapping
        paths.append(device.split(":")[0] if isinstance(device, str) else device["source"])
    for path in paths:
        is_channel = _read_type(Path(path)) in (stat.S_IFSOCK, stat.S_IFIFO, stat.S_IFBLK)
        if is_channel or os.path.realpath(path) in _UNSEALABLE:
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


def _find_detours(project: Project, name: str, nodes: Collection[str]) -> dict[str, str]:
    """Return the endpoints on this machine at which the service reaches other nodes, each with the direct one.

    An example is `{"host.docker.internal:7002": "kv2:7000"}`.
    """
    services = project.services
    service = services[name]
    settings = json.dumps(service)
    texts = [settings]
    if HOST_GATEWAY in settings:
        # A mount of the whole project is skipped, because most of its files are not this service's configuration.
        mounted = [path for path in list_mounted(project.model, service) if not project.file.is_relative_to(path)]
        texts += [text for _, text in read_texts(mounted)]

    other_nodes = [node for node in nodes if node != name]
    detours = {}
    for host in sorted(list_machine_names(service, services)):
        used_ports = {port for text in texts for port in re.findall(rf"{re.escape(host)}:(\d+)", text)}
        for node in other_nodes:
            for port in services[node].get("ports", ()):
                if str(port.get("published")) in used_ports:
                    detours[f"{host}:{port['published']}"] = f"{node}:{port['target']}"
    return detours
