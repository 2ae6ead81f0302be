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
from splitbrain.harness.compose.project import SECTION, Project
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.support import declares, find_client_command
from splitbrain.harness.timeouts import Timeouts
from splitbrain.harness.untrusted import WORD
from splitbrain.harness.workloads import WORKLOADS

_ATTRIBUTES = (
    *("nodes", "port", "workloads", "data", "copied", "upgrade_image"),
    *("has_leader", "has_failover", "followers_may_read", "buffers_updates", "versions"),
    *("promised_consistency", "convergence_s", "include_faults", "exclude_faults", "tolerated_faults"),
    *("logs", "fatal_log_patterns", "node_exit_is_failure", "expected_exits"),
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

    compose: ClassVar[str | os.PathLike[str]]
    """The Compose file, relative to the adapter's file."""
    nodes: ClassVar[Sequence[str]] = ()
    """The services that get faults. All others are helpers."""
    data: ClassVar[Sequence[str]] = ()
    """Directories in each node's container that hold its data, in addition to its volumes."""
    copied: ClassVar[Sequence[str]] = ()
    """Bind-mounted directories, relative to the Compose file, that a run gets as copies instead of empty."""
    project: ClassVar[Project | None] = None
    """The resolved file. The harness sets this attribute."""
    _from_section: ClassVar[set[str]]

    def __init_subclass__(cls) -> None:
        if "compose" in vars(cls):
            cls.project = Project.load(Path(getfile(cls)).parent / cls.compose)
            _apply_section(cls, cls.project)
        if cls.project is not None:
            _validate(cls, cls.project)
            command = find_client_command(cls)
            hosts = [command.service] if command is not None and command.service else []
            cls.project = cls.project.with_services([*cls.nodes, *hosts])
            cls.project.require_isolable(cls.nodes)
        super().__init_subclass__()

    @classmethod
    def list_fixed_nodes(cls) -> tuple[Node, ...]:
        if cls.project is None:
            raise UsageError(f"--system {cls.name}: set its attribute `compose` to the path of a Compose file")
        return tuple(cls.nodes)

    @classmethod
    def describe_deployment(cls) -> str:
        return repr((cls.project.file.read_bytes(), cls.project.find_variables())) if cls.project else ""

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Sequence[str]:
        """Return what replaces the service's `command`; an empty list to keep it."""
        return []


def load_system(name: str) -> type[ComposeSystem]:
    """Return the adapter that the section in this file describes. Raises `UsageError`."""
    return _create_class(Path(os.path.abspath(name)))


@cache
def _create_class(file: Path) -> type[ComposeSystem]:
    attributes = {"__module__": __name__, "name": file.name, "compose": file}
    return type("ComposeFile", (ComposeSystem,), attributes)


def _apply_section(cls: type[ComposeSystem], project: Project) -> None:
    """Set the attributes that the section has, unless the class or one of its bases sets them. Raises `UsageError`."""
    section, hints = project.model.get(SECTION) or {}, get_type_hints(ComposeSystem, localns={"ClientPool": object})
    known = [*_ATTRIBUTES, *_TEXTS, "client"]
    adapters = [vars(base) for base in cls.__mro__ if base not in ComposeSystem.__mro__]
    own = {name for names in adapters for name in names.keys() - names.get("_from_section", set())}
    if not isinstance(section, dict):
        raise UsageError(f"{project.file}: {SECTION} must be a mapping with the keys nodes, port and client")
    for key, value in section.items():
        if key not in known:
            similar = difflib.get_close_matches(key, known, 1)
            hint = f"did you mean `{similar[0]}`?" if similar else f"choose from {', '.join(known)}"
            raise UsageError(f"{project.file}: {SECTION}: unknown key `{short(key)}`; {hint}")
        try:
            attributes = _convert(key, value, hints, project.file.parent)
        except (msgspec.ValidationError, UsageError) as error:
            raise UsageError(f"{project.file}: {SECTION}: {key}: {error}") from None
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
    where = f"{project.file}: {SECTION}"
    if SECTION not in project.model and not cls.nodes:
        typos = difflib.get_close_matches(SECTION, project.model, 1)
        hint = f"correct `{typos[0]}`" if typos else "`splitbrain init --compose FILE` prints one"
        raise UsageError(f"{project.file} has no section {SECTION}; {hint}")
    if not cls.nodes or isinstance(cls.nodes, str) or len({*cls.nodes}) < len(cls.nodes):
        raise UsageError(f"{where}: `nodes` must list the services that get faults, each once")
    if name := next((name for name in cls.nodes if not re.match(WORD, name)), None):
        raise UsageError(f"{where}: nodes: {short(repr(name))} must be a service whose name begins with a letter")
    if not declares(cls, "port") or not 0 < cls.port < 1 << 16:
        raise UsageError(f"{where}: `port` must be the port at which a node serves clients, inside its container")
    if not all(posixpath.isabs(path) and path.strip("/") for path in cls.data):
        raise UsageError(f"{where}: `data` must list absolute paths in a node's container, such as /var/lib/kv")
    if not cls.workloads:
        raise UsageError(f"{where}: `workloads` is empty; leave it out to use what the client's operations allow")
    try:
        for workload in cls.workloads:
            WORKLOADS.require(workload)
    except UsageError as error:
        raise UsageError(f"{where}: workloads: {str(error).removeprefix('--workload ')}") from None
    ports = [port for node in cls.nodes for port in project.services.get(node, {}).get("ports", ())]
    targets = {port["target"] for port in ports if str(port.get("published")) == str(cls.port)}
    if targets and all(port["target"] != cls.port for port in ports):
        raise UsageError(
            f"{where}: port: {cls.port} is published on this machine; inside the container it is {min(targets)}"
        )
    if (command := find_client_command(cls)) is not None and command.service in cls.nodes:
        problem = f"the client cannot run in the node {command.service}, which faults kill"
        raise UsageError(f"{where}: {problem}; name a helper service, which may have the same image")
    if declares(cls, "role_commands"):
        raise UsageError(f"--system {cls.__name__}: a node of a Compose file is one container; remove `role_commands`")
