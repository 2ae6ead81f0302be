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
from splitbrain.harness.compose.model import guard
from splitbrain.harness.compose.model.expansion import name_replicas
from splitbrain.harness.compose.model.jobs import guess_jobs
from splitbrain.harness.compose.model.placement import separate_host_volumes
from splitbrain.harness.compose.model.project import SECTION, Project
from splitbrain.harness.compose.model.values import add_project_values
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.timeouts import Timeouts
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.inventory import Inventory
from splitbrain.harness.safety.untrusted import WORD
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.helpers import find_helpers
from splitbrain.harness.systems.names import join_compose_files, split_compose_files
from splitbrain.harness.systems.support import declares, find_client_command
from splitbrain.harness.workloads import WORKLOADS

_ATTRIBUTES = (
    *("nodes", "port", "workloads", "data", "copied", "jobs", "reachable", "upgrade_image"),
    *("has_leader", "has_failover", "followers_may_read", "buffers_updates", "versions"),
    *("promised_consistency", "convergence_s", "include_faults", "exclude_faults", "tolerated_faults"),
    *("logs", "fatal_log_patterns", "node_exit_is_failure", "expected_exits", "redelivers", "session_scans"),
    *("max_value_bytes", "can_delete", "max_keys", "may_rejoin_as_standby", "lease_s", "lease_margin_s"),
    *("serves", "last_write_wins"),
    *(f"{name}_s" for name in Timeouts._fields),
)
"""The attributes that the section may set, under the same names."""
_TEXTS = ("election", "isolation", "version")
"""The keys whose values are text, even if YAML reads them as numbers."""
_KEYS = (*_ATTRIBUTES, *_TEXTS, "client")


class _ServiceClient(msgspec.Struct, forbid_unknown_fields=True):
    service: str
    command: str | list[str | int]


class ComposeSystem(System):
    """The base class of adapters whose nodes are services of a Compose file.

    The file's section `x-splitbrain` supplies the attributes that the class does not set. The methods `command` and
    `variables` override what the file says about a node. If several files are merged, Compose appends their lists,
    including the lists of the section.

    The section has the keys `client` and `isolation`, and a key for each of these attributes:

    - `nodes`, `port`, `jobs`, `reachable`, `data` and `copied`, which are described below
    - what to test: `workloads`, `version`, `upgrade_image`, `max_value_bytes`, `max_keys` and `can_delete`
    - the promises: `versions`, `promised_consistency`, `convergence_s`, `lease_s`, `lease_margin_s`, `redelivers`,
      `session_scans`, `buffers_updates`, `last_write_wins`, `serves` and `may_rejoin_as_standby`
    - the leader: `has_leader`, `has_failover`, `followers_may_read` and `election`
    - the faults: `include_faults`, `exclude_faults` and `tolerated_faults`
    - logs and exits: `logs`, `fatal_log_patterns`, `expected_exits` and `node_exit_is_failure`
    - the timeouts: `operation_timeout_s`, `startup_timeout_s`, `recovery_timeout_s`, `status_timeout_s` and
      `close_timeout_s`
    """

    compose: ClassVar[str | os.PathLike[str] | Sequence[str | os.PathLike[str]]]
    """The Compose file, relative to the adapter's file, or a list of files to merge."""
    nodes: ClassVar[Sequence[str]] = ()
    """The services that get faults, and to which clients connect. All other services are helpers. Include the member
    that founds the cluster, and leave out spares that start no server. Each replica of a service is a node, such as
    `kv-2`. `--nodes` changes the number of replicas, if there is only one service here or only one has
    `deploy.replicas` or `scale`.
    """
    port: ClassVar[int | Mapping[str, int]]  # type: ignore[assignment]
    """The port at which the nodes serve clients, or the port of each service in `nodes`."""
    jobs: ClassVar[Sequence[str] | None] = None
    """The helpers that must finish successfully before clients and faults begin. If such a job fails or outlasts the
    startup timeout, the run stops. By default, a run guesses: it waits for a helper without ports that has a name such
    as `init` or `migrate`, or that depends on a node and has no health check or restart policy. If a guessed job fails,
    the run warns and continues.
    """
    reachable: ClassVar[Sequence[str]] = ()
    """The helpers that no partition separates from a node."""
    data: ClassVar[Sequence[str]] = ()
    """Directories in each node's container that hold its data, in addition to its volumes. If the nodes share such a
    mount, each node gets its own copy in runs with disk faults, `wipe` or `damage`. If two nodes write the same file
    there, the verdict is unknown.
    """
    copied: ClassVar[Sequence[str]] = ()
    """Bind-mounted directories, relative to the Compose file, that a run gets as copies instead of empty. List a node's
    data directory here to begin with what you have put into it. Otherwise a directory counts as data, and starts empty,
    if only one node writes to it or if the image declares a volume there, unless it seems to hold programs or
    configuration.
    """
    project: ClassVar[Project | None] = None
    """The resolved file. splitbrain sets this attribute."""
    _from_section: ClassVar[set[str]]
    """The attributes that this class got from its section. The section of a subclass may override them."""

    def __init_subclass__(cls) -> None:
        if "compose" in vars(cls):
            files = split_compose_files(join_compose_files(cls.compose))
            cls.project = Project.load(*(Path(getfile(cls)).parent / file for file in files))
            guard.warn_of_omitted_files(cls.project)
            _apply_section(cls, cls.project)
        if cls.project is not None:
            _validate(cls, cls.project)
            cls.project = separate_host_volumes(_select_services(cls, cls.project))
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
        if cls.project is None:
            return ""
        contents = [file.read_bytes() for file in cls.project.files]
        return repr((*contents, cls.project.find_variables()))

    @classmethod
    def _list_helper_services(cls, only_separable: bool) -> Sequence[str]:
        if cls.project is None:
            return []
        services = cls.project.services
        spared = {*cls.nodes, *list_jobs(cls), *_list_client_services(cls)}
        if only_separable:
            spared.update(cls.reachable, (name for name in services if "network_mode" in services[name]))
        replicas = name_replicas(services, cls.nodes)
        return [name for service in services if service not in spared for name in replicas[service]]

    def _add_deployed_values(self, inventory: Inventory) -> None:
        if self.project is not None:
            add_project_values(self.project, inventory)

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
    return guess_own_jobs(cls) if cls.jobs is None else cls.jobs


def guess_own_jobs(cls: type[ComposeSystem]) -> Sequence[str]:
    """Return the services that seem to be jobs, whatever is listed."""
    assert cls.project is not None
    return guess_jobs(cls.project.services, cls.nodes, _list_client_services(cls))


def _list_client_services(cls: type[ComposeSystem]) -> list[str]:
    command = find_client_command(cls)
    return [command.service] if command is not None and command.service else []


def _select_services(cls: type[ComposeSystem], project: Project) -> Project:
    """Return the project with the services that the adapter names, and with the nodes' profiles active."""
    named = project.with_services([*cls.nodes, *_list_client_services(cls), *(cls.jobs or ())])
    named.with_services(cls.reachable)  # only to find a misspelled name

    inactive_nodes = [named.services[node] for node in cls.nodes if node not in project.services]
    profiles = {profile for node in inactive_nodes for profile in node.get("profiles", ())}
    complete = named.with_profiles(profiles)

    for service, replicas in name_replicas(complete.services, cls.nodes).items():
        for name in replicas:
            if name != service and name in complete.services:
                raise UsageError(f"{project}: the service {name} has the name of another one's replica; rename it")
    return guard.leave_out_refused(complete, optional=complete.services.keys() - named.services.keys())


def _apply_section(cls: type[ComposeSystem], project: Project) -> None:
    """Set the attributes that the section has, unless the class or one of its bases sets them. Raises `UsageError`."""
    section = project.model.get(SECTION) or {}
    if not isinstance(section, dict):
        raise UsageError(f"{project}: {SECTION} must be a mapping with the keys nodes, port and client")

    types = get_type_hints(ComposeSystem, localns={"ClientPool": object})  # `System` imports that only for mypy
    set_in_code = _list_set_in_code(cls)
    cls._from_section = set()
    for key, value in section.items():
        if key not in _KEYS:
            similar = difflib.get_close_matches(key, _KEYS, 1)
            hint = f"did you mean `{similar[0]}`?" if similar else f"choose from {', '.join(_KEYS)}"
            raise UsageError(f"{project}: {SECTION}: unknown key `{short(key)}`; {hint}")
        try:
            attributes = _convert(key, value, types, project.file.parent)
        except (msgspec.ValidationError, UsageError) as error:
            raise UsageError(f"{project}: {SECTION}: {key}: {error}") from None
        for name, attribute in attributes.items():
            if key not in set_in_code and name not in set_in_code:
                setattr(cls, name, attribute)
                cls._from_section.add(name)


def _list_set_in_code(cls: type[ComposeSystem]) -> set[str]:
    """Return the attributes and methods that the user's classes define themselves."""
    names: set[str] = set()
    for base in cls.__mro__:
        if base not in ComposeSystem.__mro__:
            from_section = vars(base).get("_from_section", set())
            names |= vars(base).keys() - from_section
    return names


def _convert(key: str, value: object, types: Mapping[str, Any], directory: Path) -> dict[str, object]:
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
        if key == "election":
            return {key: text.encode()}
        return {key: text}

    kind = types[key]
    if get_origin(kind) is ClassVar:
        (kind,) = get_args(kind)
    return {key: msgspec.convert(value, kind, strict=False)}


def _validate(cls: type[ComposeSystem], project: Project) -> None:
    """Raise `UsageError` if an attribute is missing or wrong."""
    where = f"{project}: {SECTION}"
    if SECTION not in project.model and not cls.nodes:
        typos = difflib.get_close_matches(SECTION, project.model, 1)
        hint = f"correct `{typos[0]}`" if typos else "`splitbrain init --compose FILE` prints one"
        raise UsageError(f"{project} has no section {SECTION}; {hint}")

    _validate_nodes(cls, where)
    _validate_port(cls, project, where)
    _validate_helpers(cls, where)
    if not all(posixpath.isabs(path) and path.strip("/") for path in cls.data):
        raise UsageError(f"{where}: `data` must list absolute paths in a node's container, such as /var/lib/kv")
    _validate_workloads(cls, where)

    command = find_client_command(cls)
    if command is not None and command.service in cls.nodes:
        problem = f"the client cannot run in the node {command.service}, which faults kill"
        raise UsageError(f"{where}: {problem}; name a helper service, which may have the same image")
    if declares(cls, "role_commands"):
        raise UsageError(f"--system {cls.__name__}: a node of a Compose file is one container; remove `role_commands`")


def _validate_nodes(cls: type[ComposeSystem], where: str) -> None:
    if not cls.nodes or isinstance(cls.nodes, str) or len(set(cls.nodes)) < len(cls.nodes):
        raise UsageError(f"{where}: `nodes` must list the services that get faults, each once")
    invalid_names = (name for name in cls.nodes if not re.match(WORD, name))
    if name := next(invalid_names, None):
        raise UsageError(f"{where}: nodes: {short(repr(name))} must be a service whose name begins with a letter")


def _validate_helpers(cls: type[ComposeSystem], where: str) -> None:
    if find_helpers(cls):
        raise UsageError(f"--system {cls.name}: its helpers are services of the Compose file; remove `helpers`")
    jobs = cls.jobs or ()
    for key, names in (("jobs", jobs), ("reachable", cls.reachable)):
        if isinstance(names, str) or set(names) & set(cls.nodes):
            raise UsageError(f"{where}: `{key}` must list helpers, which are the services that are not in `nodes`")
    for name in _list_client_services(cls):
        if name in jobs:
            problem = f"{name} runs the clients, and so must keep running"
            raise UsageError(f"{where}: jobs: {problem}; remove it from `jobs`")


def _validate_workloads(cls: type[ComposeSystem], where: str) -> None:
    if not cls.workloads:
        raise UsageError(f"{where}: `workloads` is empty; leave it out to use what the client's operations allow")
    try:
        for workload in cls.workloads:
            WORKLOADS.require(workload)
    except UsageError as error:
        raise UsageError(f"{where}: workloads: {str(error).removeprefix('--workload ')}") from None


def _validate_port(cls: type[ComposeSystem], project: Project, where: str) -> None:
    if not declares(cls, "port"):  # `try` finds it, and a run requires it
        return
    numbers = cls.port.values() if isinstance(cls.port, Mapping) else [cls.port]
    are_ports = all(isinstance(number, int) and 0 < number <= 65_535 for number in numbers)
    if not are_ports:
        raise UsageError(f"{where}: `port` must be the port at which a node serves clients, inside its container")
    if isinstance(cls.port, Mapping):
        if cls.port.keys() != set(cls.nodes):
            raise UsageError(f"{where}: `port` must have a port for each of {', '.join(cls.nodes)}, and for no other")
        return

    # With `ports: ["8001:7000"]`, it is easy to give 8001 instead of 7000.
    mappings = [mapping for node in cls.nodes for mapping in project.services.get(node, {}).get("ports", ())]
    is_inside = any(mapping["target"] == cls.port for mapping in mappings)
    meant = {mapping["target"] for mapping in mappings if str(mapping.get("published")) == str(cls.port)}
    if meant and not is_inside:
        problem = f"{cls.port} is published on this machine"
        raise UsageError(f"{where}: port: {problem}; inside the container it is {min(meant)}")
