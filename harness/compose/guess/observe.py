"""Observe a running project, to find what its section has to state: the ports, the jobs and the data."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from splitbrain.harness.compose.guess import written
from splitbrain.harness.compose.guess.data_advice import DataAdvice, advise_on_missing_volume, advise_on_stray_files
from splitbrain.harness.compose.guess.draft import Draft
from splitbrain.harness.compose.guess.ports import list_declared, parse_exposed, sort_ports
from splitbrain.harness.compose.model.jobs import never_finishes
from splitbrain.harness.compose.model.startup import describe_unhealthy
from splitbrain.harness.compose.running.data import OWN_VOLUME_HINT
from splitbrain.harness.compose.running.environment import ComposeEnvironment
from splitbrain.harness.compose.running.sockets import READ_SOCKETS, Socket, parse_sockets
from splitbrain.harness.compose.system import ComposeSystem
from splitbrain.harness.environments.base import Node, StartNode
from splitbrain.harness.environments.stray_data import WrittenFiles
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short

_CONNECT = (
    "import socket, sys; s = socket.socket(); s.settimeout(2); print(s.connect_ex((sys.argv[1], int(sys.argv[2]))))"
)
"""Prints 0 if an address and a port accept a connection."""


class Ports(NamedTuple):
    """The ports of a service in `nodes`."""

    reachable: list[int]
    """The ports at which clients reach all of its replicas, beginning with the most likely one."""
    unreachable: list[str]
    """Its other listeners, such as `127.0.0.1:7000`."""
    expected: list[int]
    """The ports that are still closed, although the file or the image suggests that they will open."""


class Helpers(NamedTuple):
    """The helper services, by what has become of them."""

    finished: list[str]
    failed: dict[str, str]
    """How each has exited."""
    lasting: list[str]
    idle_after_work: list[str]
    """The lasting helpers that worked before they became idle."""
    undecided: list[str]


class ProjectObserver:
    """An observer of the project that an environment has set up. It needs neither the nodes' ports nor a client."""

    def __init__(self, environment: ComposeEnvironment, system: ComposeSystem) -> None:
        self.draft = Draft()
        """What the smoke test has found that the section lacks."""
        self._environment = environment
        self._containers = environment.containers
        self._system = system
        self._dual_stack_ports: set[tuple[Node, int]] = set()

    async def start_services(self, restart: StartNode) -> str | None:
        """Start what is due, and return what is not ready. Raises `UsageError` if a node has exited for good."""
        dependency = await self._environment.start_due_services(restart)
        states = await self._containers.inspect_started()
        exited = [node for node in self._environment.nodes if states[node].exit_code is not None]
        if exited:
            problem = f"{exited[0]} {await self._containers.describe_exit(exited[0])}"
            if not await self._environment.restart_exited(exited, restart, is_startup=True):
                raise UsageError(problem)
            return problem
        for name, state in states.items():
            if state.is_healthy is False and state.exit_code is None:
                return describe_unhealthy(name, state)
        return dependency

    # -- ports

    async def observe_ports(self) -> dict[str, Ports]:
        """Return the ports of each service in `nodes`."""
        sockets = await self._environment.on_all(self._environment.nodes, self._list_sockets)
        assert self._system.project is not None
        services = self._system.project.services
        # Often only one node publishes the port that all of them have.
        in_file = [port for service in self._system.nodes for port in list_declared(services[service])]

        ports = {}
        for service in self._system.nodes:
            replicas = self._environment.replicas[service]
            of_replicas = [await self._select_reachable(node, sockets[node]) for node in replicas]
            reachable = set.intersection(*of_replicas)
            unreachable = sorted(str(socket) for socket in sockets[replicas[0]] if socket.port not in of_replicas[0])

            image = self._environment.get_image_details(replicas[0])
            in_image = parse_exposed(image["Config"].get("ExposedPorts") or ())
            own = list_declared(services[service])
            declared = [*own, *in_file, *in_image]
            # Images expose many optional ports, so only one that would be chosen is worth waiting for.
            awaited = own if in_file else sort_ports(reachable.union(in_image), declared)[:1]
            expected = [port for port in awaited if port not in reachable]
            ports[service] = Ports(sort_ports(reachable, declared), unreachable, expected)
        return ports

    async def _list_sockets(self, node: Node) -> set[Socket]:
        return parse_sockets(await self._run_in_network_of(node, READ_SOCKETS))

    async def _select_reachable(self, node: Node, sockets: set[Socket]) -> set[int]:
        """Return the ports that accept connections to the node's IPv4 address."""
        address = self._environment.location(node).address
        ports = {socket.port for socket in sockets if str(socket.address) in (address, "0.0.0.0")}
        # The table does not show whether a listener on all IPv6 addresses also accepts IPv4.
        for port in {socket.port for socket in sockets if str(socket.address) == "::"} - ports:
            if (node, port) not in self._dual_stack_ports:
                error = await self._run_in_network_of(node, ["python3", "-c", _CONNECT, address, str(port)])
                if error.strip() != "0":
                    continue
                self._dual_stack_ports.add((node, port))
            ports.add(port)
        return ports

    async def _run_in_network_of(self, node: Node, command: Sequence[str]) -> str:
        return await self._containers.run_beside(node, command, f"look at the ports of {node}")

    # -- helpers

    async def observe_helpers(self) -> Helpers:
        states = await self._containers.inspect_started()
        helpers = Helpers([], {}, [], [], [])
        for service, replicas in self._environment.replicas.items():
            if service in self._system.nodes or not replicas:
                continue
            codes = {name: states[name].exit_code if name in states else None for name in replicas}
            failed = [name for name, code in codes.items() if code]
            if failed:
                helpers.failed[service] = await self._containers.describe_exit(failed[0])
            elif None not in codes.values():
                helpers.finished.append(service)
            elif await self._is_lasting(replicas[0]):
                helpers.lasting.append(service)
                if self._environment.lasting.is_idle_after_work(replicas[0]):
                    helpers.idle_after_work.append(service)
            else:
                helpers.undecided.append(service)
        return helpers

    async def _is_lasting(self, helper: str) -> bool:
        if helper == self._environment.client_service or never_finishes(self._environment.services[helper]):
            return True
        return await self._environment.lasting.look_at(helper) is not None

    # -- data

    @property
    def has_volume_everywhere(self) -> bool:
        return self._environment.data.find_obstacle() is None

    async def complete_data(self, stray: Mapping[Node, Sequence[str]] | None = None) -> DataAdvice | None:
        """Add to the draft what disk faults need to reach these files, or else the files that seem to be data."""
        storage = self._environment.storage
        assert storage is not None
        seen = await self._environment.on_all(self._environment.nodes, self._list_written)
        empty: dict[Node, list[str]] = {}
        if stray is None:
            stray = {node: written.select_data(node, seen[node], storage) for node in self._environment.nodes}
            empty = {node: written.select_directories(node, seen[node], storage) for node in self._environment.nodes}

        opened = {node: files.open for node, files in seen.items()}
        if file := written.find_common_file(stray, opened, storage):
            problem = f"several nodes write {short(file)} in a mount that they share"
            return DataAdvice(f"{problem}; {OWN_VOLUME_HINT}; otherwise leave out disk faults", is_problem=True)

        if not any(stray.values()):  # then the files are expected in the directories that are still empty
            stray = {node: [f"{directory}/*" for directory in directories] for node, directories in empty.items()}
        advice = await self._advise({node: files for node, files in stray.items() if files})
        if advice and advice.data:
            self.draft.add("data", advice.data, "where the nodes keep data outside their own volumes")
        if advice and advice.copied:
            self.draft.add("copied", advice.copied, "remove this if the nodes do not need the files that are there")
        return advice

    async def _advise(self, stray: Mapping[Node, Sequence[str]]) -> DataAdvice | None:
        """Return the advice for the nodes that keep these files outside their volumes; None if none is needed."""
        storage = self._environment.storage
        assert storage is not None
        if stray:
            added = {node: await self._containers.list_added(node) for node in stray}
            return advise_on_stray_files(stray, added, storage)
        if bare_node := self._environment.data.find_node_without_data():
            return advise_on_missing_volume(bare_node, storage)
        return None

    async def _list_written(self, node: Node) -> WrittenFiles:
        assert self._environment.stray_data is not None
        named = written.list_named_paths(self._environment.services[node], self._environment.get_image_details(node))
        added = await self._containers.list_added(node)
        return await self._environment.stray_data.list_written(node, [*named, *added])
