"""The adapter of a Compose project. A file with the section `x-splitbrain` needs no other."""

from __future__ import annotations

import difflib
import os
import posixpath
import re
from collections.abc import Mapping, Sequence
from functools import cache
from inspect import getfile
from pathlib import Path
from typing import Any, ClassVar, get_args, get_origin, get_type_hints

import msgspec

from splitbrain.harness.clients.base import ClientCommand, split_command
from splitbrain.harness.compose import guard
from splitbrain.harness.compose.expansion import name_replicas
from splitbrain.harness.compose.project import SECTION, Project
from splitbrain.harness.compose.startup import guess_jobs
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.timeouts import Timeouts
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import WORD
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.names import join_compose_files, split_compose_files
from splitbrain.harness.systems.support import declares, find_client_command
from splitbrain.harness.workloads import WORKLOADS

_ATTRIBUTES = (
    *("nodes", "port", "workloads", "data", "copied", "jobs", "reachable", "upgrade_image"),
    *("has_leader", "has_failover", "followers_may_read", "buffers_updates", "versions"),
    *("promised_consistency", "convergence_s", "include_faults", "exclude_faults", "tolerated_faults"),
    *("logs", "fatal_log_patterns", "node_exit_is_failure", "expected_exits", "redelivers", "session_scans"),
    *(f"{name}_s" for name in Timeouts._fields),
)
"""The attributes that the section may set, under the same names."""
_TEXTS = ("election", "isolation", "version")


class _ServiceClient(msgspec.Struct, forbid_unknown_fields=True):
    service: str
    command: str | list[str | int]


class ComposeSystem(System):
    """The base class of adapters whose nodes are services of a Compose file.

    The file's section `x-splitbrain` supplies the attributes that the class does not set. The methods `command` and
    `variables` override what the file says about a node.
    """

    compose: ClassVar[str | os.PathLike[str] | Sequence[str | os.PathLike[str]]]
    """The Compose file, relative to the adapter's file, or a list of files to merge."""
    nodes: ClassVar[Sequence[str]] = ()
    """The services that get faults. Each of their replicas is a node. All other services are helpers."""
    port: ClassVar[int | Mapping[str, int]]  # type: ignore[assignment]
    """The port at which the nodes serve clients, or the port of each service in `nodes`."""
    jobs: ClassVar[Sequence[str] | None] = None
    """The helpers that must finish successfully before clients and faults begin. By default, they are guessed."""
    reachable: ClassVar[Sequence[str]] = ()
    """The helpers that no partition separates from a node."""
    data: ClassVar[Sequence[str]] = ()
    """Directories in each node's container that hold its data, in addition to its volumes."""
    copied: ClassVar[Sequence[str]] = ()
    """Bind-mounted directories, relative to the Compose file, that a run gets as copies instead of empty."""
    project: ClassVar[Project | None] = None
    """The resolved file. The harness sets this attribute."""
    _from_section: ClassVar[set[str]]

    def __init_subclass__(cls) -> None:
        if "compose" in vars(cls):
            files = split_compose_files(join_compose_files(cls.compose))
            cls.project = Project.load(*(Path(getfile(cls)).parent / file for file in files))
            guard.warn_of_omitted_files(cls.project)
            _apply_section(cls, cls.project)
        if cls.project is not None:
            _validate(cls, cls.project)
            cls.project = _select_services(cls, cls.project)
            guard.warn_of_unmounted(cls.project, cls.copied)
            guard.require_isolable(cls.project, cls.nodes, list_jobs(cls))
        super().__init_subclass__()

    @classmethod
    def list_fixed_nodes(cls, count: int | None = None) -> tuple[Node, ...]:
        if cls.project is None:
            raise UsageError(f"--system {cls.name}: set its attribute `compose` to the path of a Compose file")
        replicas = name_replicas(cls.project.services, cls.nodes, count)
        return tuple(node for service in cls.nodes for node in replicas[service])

    @classmethod
    def describe_deployment(cls) -> str:
        return repr((*map(Path.read_bytes, cls.project.files), cls.project.find_variables())) if cls.project else ""

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Sequence[str]:
        """Return what replaces the service's `command`; an empty list to keep it."""
        return []


def load_system(name: str) -> type[ComposeSystem]:
    """Return the adapter that the section in these files describes. Raises `UsageError`."""
    return _create_class(*(Path(os.path.abspath(file)) for file in split_compose_files(name)))


@cache
def _create_class(*files: Path) -> type[ComposeSystem]:
    attributes = {"__module__": __name__, "name": files[0].name, "compose": files}
    return type("ComposeFile", (ComposeSystem,), attributes)


def list_jobs(cls: type[ComposeSystem]) -> Sequence[str]:
    """Return the services that are listed as jobs, or else those that seem to be."""
    assert cls.project is not None
    return guess_jobs(cls.project.services, cls.nodes, _list_client_services(cls)) if cls.jobs is None else cls.jobs


def _list_client_services(cls: type[ComposeSystem]) -> list[str]:
    command = find_client_command(cls)
    return [command.service] if command is not None and command.service else []


def _select_services(cls: type[ComposeSystem], project: Project) -> Project:
    """Return the project with the services that the adapter names, and with the nodes' profiles active."""
    named = project.with_services([*cls.nodes, *_list_client_services(cls), *(cls.jobs or ())])
    named.with_services(cls.reachable)  # only to find a misspelled name
    inactive = [named.services[node] for node in cls.nodes if node not in project.services]
    complete = named.with_profiles({profile for node in inactive for profile in node.get("profiles", ())})
    replicas = name_replicas(complete.services, cls.nodes)
    for name in [name for names in replicas.values() if len(names) > 1 for name in names if name in replicas]:
        raise UsageError(f"{project}: the service {name} has the name of another one's replica; rename it")
    return guard.leave_out_refused(complete, complete.services.keys() - named.services.keys())


def _apply_section(cls: type[ComposeSystem], project: Project) -> None:
    """Set the attributes that the section has, unless the class or one of its bases sets them. Raises `UsageError`."""
    section = project.model.get(SECTION) or {}
    hints = get_type_hints(ComposeSystem, localns={"ClientPool": object})
    known = [*_ATTRIBUTES, *_TEXTS, "client"]
    adapters = [vars(base) for base in cls.__mro__ if base not in ComposeSystem.__mro__]
    own = {name for names in adapters for name in names.keys() - names.get("_from_section", set())}
    if not isinstance(section, dict):
        raise UsageError(f"{project}: {SECTION} must be a mapping with the keys nodes, port and client")
    for key, value in section.items():
        if key not in known:
            similar = difflib.get_close_matches(key, known, 1)
            hint = f"did you mean `{similar[0]}`?" if similar else f"choose from {', '.join(known)}"
            raise UsageError(f"{project}: {SECTION}: unknown key `{short(key)}`; {hint}")
        try:
            attributes = _convert(key, value, hints, project.file.parent)
        except (msgspec.ValidationError, UsageError) as error:
            raise UsageError(f"{project}: {SECTION}: {key}: {error}") from None
        for name, attribute in attributes.items():
            if {key, name}.isdisjoint(own):
                setattr(cls, name, attribute)
                cls._from_section = {*vars(cls).get("_from_section", ()), name}


def _convert(key: str, value: object, hints: Mapping[str, Any], directory: Path) -> dict[str, object]:
    """Return the attributes for one key of the section. An interpolated variable is a string, even for a number."""
    if key == "client":
        client = msgspec.convert(value, str | list[str | int] | _ServiceClient)
        if isinstance(client, _ServiceClient):
            return {"client_command": ClientCommand(split_command(client.command), service=client.service)}
        return {"client_command": ClientCommand(split_command(client), str(directory))}
    if key in _TEXTS:
        text = str(msgspec.convert(value, str | int | float))
        if key == "isolation":  # `promised_isolation` takes the level from the setting of that name
            return {"settings": {key: [text]}}
        return {key: text.encode() if key == "election" else text}
    kind = get_args(hints[key])[0] if get_origin(hints[key]) is ClassVar else hints[key]
    return {key: msgspec.convert(value, kind, strict=False)}


def _validate(cls: type[ComposeSystem], project: Project) -> None:
    """Raise `UsageError` if an attribute is missing or wrong."""
    where = f"{project}: {SECTION}"
    if SECTION not in project.model and not cls.nodes:
        typos = difflib.get_close_matches(SECTION, project.model, 1)
        hint = f"correct `{typos[0]}`" if typos else "`splitbrain init --compose FILE` prints one"
        raise UsageError(f"{project} has no section {SECTION}; {hint}")
    if not cls.nodes or isinstance(cls.nodes, str) or len({*cls.nodes}) < len(cls.nodes):
        raise UsageError(f"{where}: `nodes` must list the services that get faults, each once")
    if name := next((name for name in cls.nodes if not re.match(WORD, name)), None):
        raise UsageError(f"{where}: nodes: {short(repr(name))} must be a service whose name begins with a letter")
    _validate_port(cls, project, where)
    for key, names in (("jobs", cls.jobs or ()), ("reachable", cls.reachable)):
        if isinstance(names, str) or {*names} & {*cls.nodes}:
            raise UsageError(f"{where}: `{key}` must list helpers, which are the services that are not in `nodes`")
    for name in {*(cls.jobs or ())}.intersection(_list_client_services(cls)):
        raise UsageError(f"{where}: jobs: {name} runs the clients, and so must keep running; remove it from `jobs`")
    if not all(posixpath.isabs(path) and path.strip("/") for path in cls.data):
        raise UsageError(f"{where}: `data` must list absolute paths in a node's container, such as /var/lib/kv")
    if not cls.workloads:
        raise UsageError(f"{where}: `workloads` is empty; leave it out to use what the client's operations allow")
    try:
        for workload in cls.workloads:
            WORKLOADS.require(workload)
    except UsageError as error:
        raise UsageError(f"{where}: workloads: {str(error).removeprefix('--workload ')}") from None
    if (command := find_client_command(cls)) is not None and command.service in cls.nodes:
        problem = f"the client cannot run in the node {command.service}, which faults kill"
        raise UsageError(f"{where}: {problem}; name a helper service, which may have the same image")
    if declares(cls, "role_commands"):
        raise UsageError(f"--system {cls.__name__}: a node of a Compose file is one container; remove `role_commands`")


def _validate_port(cls: type[ComposeSystem], project: Project, where: str) -> None:
    numbers = cls.port.values() if isinstance(cls.port, Mapping) else [cls.port]
    if not declares(cls, "port") or not all(isinstance(number, int) and 0 < number < 1 << 16 for number in numbers):
        raise UsageError(f"{where}: `port` must be the port at which a node serves clients, inside its container")
    if isinstance(cls.port, Mapping):
        if cls.port.keys() != {*cls.nodes}:
            raise UsageError(f"{where}: `port` must have a port for each of {', '.join(cls.nodes)}, and for no other")
        return
    ports = [port for node in cls.nodes for port in project.services.get(node, {}).get("ports", ())]
    targets = {port["target"] for port in ports if str(port.get("published")) == str(cls.port)}
    if targets and all(port["target"] != cls.port for port in ports):
        raise UsageError(
            f"{where}: port: {cls.port} is published on this machine; inside the container it is {min(targets)}"
        )
