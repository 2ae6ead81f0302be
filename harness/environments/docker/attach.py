"""The `attach` environment: containers that are already running, for example in a Compose project.

Only the named containers are touched. Each gets a sidecar container that joins its network and runs the agent. A
container that was killed and restarted has a new network namespace without packet filters, so its sidecar must rejoin.
It may also have a new address.

Teardown and `splitbrain heal` remove the packet filters, resume paused containers, and start the containers that the
run has killed or stopped.

Only `restore`, which undoes the faults of a run, changes the user's container.

The peers of a container that has moved may not follow it to its new address, so a failure to recover is then unknown.
The containers keep the proxies that they were created with, and the run warns of these proxies.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, TypeVar

import msgspec
from msgspec.structs import replace

from splitbrain.harness.agent.measurements import NO_ROLE, ProcessExit
from splitbrain.harness.agent.variables import is_proxy, select_variables
from splitbrain.harness.environments.base import Node, Obstacle, Shutdown
from splitbrain.harness.environments.docker import containers, engine, resources
from splitbrain.harness.environments.docker.base import agent_container
from splitbrain.harness.environments.docker.base_image import BASE_IMAGE_VARIABLE
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.execution import kill_commands
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from splitbrain.harness.environments.docker.resources import VOLUME, remove_container
from splitbrain.harness.environments.docker.variables import override_variables, read_variables
from splitbrain.harness.environments.docker.whole_containers import UnmodifiedImageEnvironment
from splitbrain.harness.environments.real.environment import CHAIN_PREFIX
from splitbrain.harness.environments.real.rpc import Channel
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.errors import HEAL_HINT, EnvironmentFailure, UsageError
from splitbrain.harness.nodes.capabilities import Capability
from splitbrain.harness.nodes.location import SHUTDOWN_TIMEOUT_S, NodeLocation
from splitbrain.harness.nodes.variables import PASS_VARIABLE, read_patterns
from splitbrain.harness.nodes.warnings import TEARDOWN
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.commands import ask_adapter

if TYPE_CHECKING:
    from docker import DockerClient

_BYPASSED_BY_PROXY = frozenset(
    {Capability.PARTITION, Capability.PACKET_LOSS, Capability.PACKET_QUEUE, Capability.PACKET_DUPLICATE}
)
"""These faults affect only the packets that nodes send to each other directly."""

_TARGET_LABEL = "splitbrain.beside"
"""The label of a sidecar that holds the id of the container whose network it has joined."""
_REMOVE_FILTERS_SCRIPT = """
import sys
from splitbrain.harness.agent.network.chains import Filters
filters = Filters(sys.argv[1])
for kind in filters.caught():
    filters.remove(kind)
"""

T = TypeVar("T")

LABEL = "splitbrain.attached"
"""Differs from the label of `docker` runs, whose containers any harness may remove: here the packet filters in the
user's containers must be removed first.
"""

_NO_FILES = "with --env attach, nodes have no `directory`: use `node.run` while the node is running"

_CONNECT_TIMEOUT_S = 5.0
_DEADLINE_S = 60.0


@dataclass(frozen=True, slots=True)
class ContainerNetworking:
    """Where a running container can be reached: its address in each network, and its published TCP ports."""

    addresses: Mapping[str, str]
    published: Mapping[int, tuple[str, int]]
    pid: int


def inspect_networking(client: DockerClient, name: str) -> ContainerNetworking:
    """Return the container's addresses and ports. Raises `UsageError` if it is not running or has no network of its
    own.
    """
    from docker.errors import NotFound

    try:
        details: dict[str, Any] = client.api.inspect_container(name)
    except NotFound as error:
        raise UsageError(f"--hosts: there is no container {name}") from error
    if not details["State"]["Running"] or details["State"]["Paused"]:
        raise UsageError(f"--hosts: the container {name} is not running: start it first")
    networks = details["NetworkSettings"]["Networks"] or {}
    addresses = {network: endpoint["IPAddress"] for network, endpoint in networks.items() if endpoint["IPAddress"]}
    if not addresses:
        mode = details["HostConfig"]["NetworkMode"]
        raise UsageError(f"--hosts: the container {name} has no network of its own, but the mode {mode}")
    ports = details["NetworkSettings"]["Ports"] or {}
    published = {
        int(port.partition("/")[0]): (bindings[0]["HostIp"], int(bindings[0]["HostPort"]))
        for port, bindings in ports.items()
        if bindings and port.endswith("/tcp")
    }
    return ContainerNetworking(addresses, published, details["State"]["Pid"])


def create_agent(client: DockerClient, name: str, image: str, target: str, labels: Mapping[str, str]) -> None:
    """Start an idle container for an agent in the network of the container `target`."""
    from docker.types import Mount

    client.containers.create(
        image,
        name=name,
        labels={**labels, _TARGET_LABEL: client.api.inspect_container(target)["Id"]},
        cap_drop=["ALL"],
        cap_add=["NET_ADMIN"],
        security_opt=["no-new-privileges"],
        network_mode=f"container:{target}",
        mounts=[Mount(target=VOLUME, source=None, labels=dict(labels))],
        use_config_proxy=False,
    ).start()


def list_other_agents(client: DockerClient, name: str, agent: str) -> list[str]:
    """Return the names of the agents beside the container, apart from `agent`."""
    from docker.errors import NotFound

    try:
        label = f"{_TARGET_LABEL}={client.api.inspect_container(name)['Id']}"
    except NotFound:
        return []
    sidecars = client.api.containers(all=True, filters={"label": label})
    return sorted({sidecar["Names"][0].lstrip("/") for sidecar in sidecars} - {agent})


def rejoin_network(client: DockerClient, name: str) -> None:
    """Restart a sidecar, so that it joins the new network namespace of its restarted target."""
    client.api.restart(name, timeout=1)


def restore(
    client: DockerClient, agent: str, prefix: str, name: str, mark: str | None, was_stopped: bool = False
) -> list[str]:
    """Undo the faults in container `name`, remove its sidecar `agent`, and return a line for each change.

    A paused container is resumed. One that `was_stopped` by the run is started, and so is one that SIGKILL ended,
    unless it ran out of memory. None of this happens while another run's agent is beside it, or if another container
    has taken the name. Raises OSError if the chains with `prefix` cannot be removed.

    Commands of `node.run` whose mark begins with `mark` are killed, unless it is None.
    """
    from docker.errors import APIError, NotFound

    changes: list[str] = []
    target_id = None
    with suppress(NotFound):  # it was never created, or has been removed before
        labels = client.api.inspect_container(agent)["Config"]["Labels"] or {}
        target_id = labels.get(_TARGET_LABEL)
        if target_id is None:  # the container only has the name of our sidecar
            return changes
        if containers.inspect_state(client, agent).pid:
            code, output = client.containers.get(agent).exec_run(
                ["python3", "-P", "-c", _REMOVE_FILTERS_SCRIPT, prefix]
            )
            if code:
                raise OSError(f"the packet filters of {name} cannot be removed: {output!r}")
        if mark is not None:
            with suppress(APIError):  # undoing the faults matters more, and the container may be gone
                kill_commands(client, name, agent, mark)
        remove_container(client, agent)
        changes.append(f"removed {agent}")
    try:
        details: dict[str, Any] = client.api.inspect_container(name)
    except NotFound:
        return changes
    if target_id not in (None, details["Id"]):
        return changes
    state = details["State"]
    if list_other_agents(client, name, agent):  # then the other run is responsible for its state
        return changes
    if state["Paused"]:
        client.api.unpause(name)
        changes.append(f"resumed {name}")
    elif was_stopped:
        client.api.restart(name, timeout=int(SHUTDOWN_TIMEOUT_S))  # it may still be shutting down
        changes.append(f"started {name}")
    elif not state["Running"] and state["ExitCode"] == containers.SIGKILL_EXIT_CODE and not state["OOMKilled"]:
        client.api.start(name)
        changes.append(f"started {name}")
    return changes


def _list_undeclared_proxies(details: Mapping[str, Any]) -> list[str]:
    """Return the container's variables that name a proxy, except those that the user lets nodes have."""
    variables = read_variables(details)
    proxies = {name for name, value in variables.items() if value and is_proxy(name) and "no_" not in name.lower()}
    return sorted(proxies - select_variables(variables, read_patterns()).keys())


class AttachEnvironment(UnmodifiedImageEnvironment):
    """A cluster that the harness did not create. `hosts` maps each node to the name of its container."""

    name: ClassVar[str] = "attach"
    is_formed = True

    def __init__(
        self, hosts: Mapping[Node, str], say: Callable[[str], None], system: System, layers: Collection[str] = ()
    ) -> None:
        super().__init__(tuple(hosts), say, system, layers=layers)
        self._hosts = hosts
        self._has_agents = False
        self._network = ""
        self._moves: list[str] = []
        """A sentence for each time that a container came back at another address."""
        self._joined_pids: dict[Node, int | None] = {}
        """The process of each container in whose network namespace the agent is."""
        self._polled_pids: dict[Node, int | None] = {}
        self._filters.lock = asyncio.Lock()
        self._stopped: set[Node] = set()
        self._details: dict[Node, Mapping[str, Any]] = {}
        self._proxy_obstacles: Mapping[str, str] = {}
        """The engine's description of each container at the beginning of the run."""

    @classmethod
    def why_no_layers(cls, service: str | None) -> str:
        return (
            "it needs a program that splitbrain starts, but the containers are already running: "
            "set `image` and use --env docker"
        )

    @classmethod
    def why_no_data(cls, service: str | None) -> str:
        return "this run did not create the data of these containers: set `image` and use --env docker"

    def _role_containers(self, node: Node) -> Mapping[str, str]:
        return {NO_ROLE: self._hosts[node]}

    async def _call_engine(self, action: str, node: Node, work: Callable[[DockerClient, str], T]) -> T:
        """Call `work(client, container)` for the node's container. `action` describes the call in errors."""
        return await self._call_container(f"{action} {node}", self._hosts[node], work)

    def _find_upgrade_obstacle(self) -> str | None:
        return "--env attach does not create containers: upgrade them with a custom fault, or use --env docker"

    # -- setup and teardown

    async def setup(self) -> None:
        """Find where each running container is reached, and start a sidecar with an agent. No node is started.

        Raises `UsageError` if a container is unreachable or in use by another run.
        """
        if (reason := await asyncio.to_thread(self.why_unavailable)) is not None:
            raise UsageError(reason)
        await gather_all(map(self._require_unused, self.nodes))
        inspections = await gather_all(self._call_engine("look at", node, inspect_networking) for node in self.nodes)
        networking_by_node = dict(zip(self.nodes, inspections, strict=True))
        self._network = _find_shared_network(networking_by_node)
        for node, networking in networking_by_node.items():
            address = networking.addresses[self._network]
            self._joined_pids[node] = networking.pid
            self._locations[node] = NodeLocation(node, address, self._system.port, f"{resources.VOLUME}/{node}")
        await gather_all(self._find_endpoint(node, networking_by_node[node]) for node in self.nodes)
        await self._read_details()
        image = await ensure_node_image(self._engine, self.say, os.environ.get(BASE_IMAGE_VARIABLE))
        self._has_agents = True
        await gather_all(self._create_agent(node, image) for node in self.nodes)
        await gather_all(map(self._require_unused, self.nodes))  # another run may have begun at the same time
        await self._connect_agents()
        await gather_all(map(self._require_open_port, self.nodes))

    async def _read_details(self) -> None:
        """Fill `_details`. A proxy cannot be taken from a running container, so it rules out faults of the network."""
        for node in self.nodes:
            details = await self._call_engine("look at", node, lambda client, name: client.api.inspect_container(name))
            self._details[node] = details
            self.images = {**self.images, node: details["Image"]}
            if proxies := ", ".join(_list_undeclared_proxies(details)):
                problem = f"the container {self._hosts[node]} could bypass the fault through its proxy"
                advice = f"create it without {proxies}, or allow these in {PASS_VARIABLE}"
                self._proxy_obstacles = dict.fromkeys(_BYPASSED_BY_PROXY, f"{problem}: {advice}")
                self.capabilities -= _BYPASSED_BY_PROXY

    async def find_obstacles(self) -> Mapping[str, str]:
        return {**await super().find_obstacles(), **self._proxy_obstacles}

    def _override_command_variables(self, node: Node) -> Mapping[str, str | None]:
        chosen = ask_adapter(self._system, "variables", *self._adapter_arguments(node))
        return override_variables(self._details[node], chosen)

    async def _require_unused(self, node: Node) -> None:
        """Raise `UsageError` if another run uses the container: each would see, and undo, the faults of the other."""
        if others := await self._call_engine(
            "look at", node, partial(list_other_agents, agent=self._agent_container(node))
        ):
            raise UsageError(
                f"--hosts: the container {self._hosts[node]} is in use by another run, whose agent is {others[0]}: "
                "wait for its end, or run `splitbrain heal` if it was killed"
            )

    async def _find_endpoint(self, node: Node, networking: ContainerNetworking) -> None:
        """Store in `_endpoints` where the harness reaches the service: at the container's address or a published port.

        Raises `UsageError` if it answers at neither.
        """
        direct = (self._locations[node].address, self._system.port)
        machine = await asyncio.to_thread(engine.machine_address)
        endpoints = [direct] if machine == engine.LOOPBACK or resources.is_routed(direct[0]) else []
        if (published := networking.published.get(self._system.port)) is not None:
            host, port = published
            endpoints.append((machine if host in ("", "0.0.0.0", "::", engine.LOOPBACK) else host, port))
        if not endpoints:
            raise UsageError(
                f"--hosts: the container {self._hosts[node]} is on {machine}: publish its port {direct[1]}"
            )
        for endpoint in endpoints:
            if await asyncio.to_thread(_is_listening, endpoint):
                self._endpoints[node] = endpoint
                return
        tried = " or ".join(f"{host}:{port}" for host, port in endpoints)
        raise UsageError(f"--hosts: the container {self._hosts[node]} does not answer at {tried}")

    async def _require_open_port(self, node: Node) -> None:
        """Raise `UsageError` if only the engine has answered at the container's published port."""
        if await self.is_forwarded_in_vain(node):
            own = self._locations[node]
            raise UsageError(f"--hosts: the container {self._hosts[node]} does not answer at {own.address}:{own.port}")

    async def _create_agent(self, node: Node, image: str) -> None:
        """Create the sidecar container for the node's agent, in the network of the node's container."""
        create = partial(
            create_agent,
            name=self._agent_container(node),
            image=image,
            target=self._hosts[node],
            labels={LABEL: self._token},
        )
        await self._engine.call(f"create the agent of {node}", create, _DEADLINE_S, creates=True)

    async def teardown(self) -> bool:
        """Undo the faults and remove the sidecars. Return False if that fails, or a creation is still unconfirmed."""
        if not self._has_agents:  # this run has not paused or killed any container
            return True
        await self._begin_teardown()
        self._disconnect_agents()
        try:
            await _restore_containers(
                self._engine, self._token, self._hosts, self._nodes_with_commands, self._stopped, lambda line: None
            )
        except EnvironmentFailure as error:
            self.warnings.add(TEARDOWN, f"teardown: {error}", HEAL_HINT)
            return False
        if self._engine.unconfirmed_calls:  # a container may still be created, and would then be left behind
            self.warnings.add(
                TEARDOWN, f"teardown: the engine has not confirmed: {self._engine.unconfirmed_calls}", HEAL_HINT
            )
            return False
        return True

    def cleanup_record(self) -> Mapping[str, object]:
        identity = engine.engine_identity()
        host = os.environ.get("DOCKER_HOST")
        return {"token": self._token, "hosts": dict(self._hosts), "engine": identity, "host": host}

    @classmethod
    async def reclaim(cls, record: Mapping[str, object], say: Callable[[str], None]) -> None:
        run = msgspec.convert(record, _CleanupRecord)
        await engine.require_engine(run.engine, run.host)
        await _restore_containers(DockerEngine(), run.token, run.hosts, run.hosts, run.stopped, say)

    # -- nodes

    async def start(self, node: Node) -> None:
        """Start the container unless it is running, and follow it to its new network."""
        if (await self._call_engine("look at", node, containers.inspect_state)).pid is None:
            await super().start(node)
        self._stopped.discard(node)
        await self._follow_restart(node)

    async def stop(self, node: Node, timeout_s: float = SHUTDOWN_TIMEOUT_S) -> Shutdown:
        self._stopped.add(node)
        return await super().stop(node, timeout_s)

    async def read_file(self, node: Node, name: str) -> bytes:
        raise EnvironmentFailure(_NO_FILES)

    async def write_file(self, node: Node, name: str, data: bytes) -> None:
        raise EnvironmentFailure(_NO_FILES)

    async def unexpected_exits(self, node: Node) -> Sequence[ProcessExit]:
        """Also follow a container that something else has restarted, unless it seems to exit again and again."""
        pid = (await self._call_engine("look at", node, containers.inspect_state)).pid
        if pid == self._polled_pids.get(node) and pid not in (None, self._joined_pids.get(node)):
            await self._follow_restart(node)
        self._polled_pids[node] = pid
        return await super().unexpected_exits(node)

    async def _follow_restart(self, node: Node) -> None:
        """If the container runs in a new network namespace, move its agent and filters there, and use its address."""
        async with self._filters.lock:
            try:
                networking = await self._call_engine("look at", node, inspect_networking)
            except UsageError:  # it has exited again, or is paused
                return
            if networking.pid == self._joined_pids[node]:
                return
            renamed = self._relocate(node, networking)
            join = partial(rejoin_network, name=self._agent_container(node))
            await self._engine.call(f"move the agent of {node}", join, _DEADLINE_S)
            self._joined_pids[node] = networking.pid
            await self._filters.reinstall(node, renamed)
        await self._connectivity.refresh_addresses()
        grudge = None
        while grudge is not self._grudge:  # its other addresses may be new, and the nemesis may heal meanwhile
            grudge = self._grudge
            await self.cut(grudge)

    def _relocate(self, node: Node, networking: ContainerNetworking) -> Mapping[str, str]:
        """Store where a restarted container is reached, and return the addresses that have changed, old to new.

        If it took the address of a node that is down, that node gets its old one, so that the two are never confused.
        """
        old = self._locations[node].address
        new = networking.addresses.get(self._network)
        if new is None:
            raise EnvironmentFailure(f"{node}: it has no address in the network {self._network} any more")
        renamed = {old: new, new: old}
        before = (dict(self._locations), dict(self._endpoints))
        for name, location in before[0].items():
            self._locations[name] = replace(location, address=renamed.get(location.address, location.address))
            host, port = self._endpoints[name]
            if host == location.address:
                self._endpoints[name] = self._locations[name].address, port
            elif name == node:  # the engine may have published another port
                self._endpoints[name] = host, networking.published.get(location.port, (host, port))[1]
        self.address_changes += before != (self._locations, self._endpoints)
        if new != old:
            self._moves.append(f"{node} came back at the address {new} instead of {old}")
            self.warnings.add("addresses", self._moves[-1], "give the container a fixed address")
        return renamed

    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        return await super()._open_channel(node, self._agent_command(node))  # with the current address

    async def find_recovery_obstacle(self, served_ns: int) -> Obstacle | None:
        if not self._moves:
            return await super().find_recovery_obstacle(served_ns)
        hint = "give each container a fixed address"
        return Obstacle(f"{self._moves[0]}, and the cluster may still use the old address: {hint}")


class _CleanupRecord(msgspec.Struct, frozen=True):
    token: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{8}\Z")]
    hosts: Mapping[Node, str]
    engine: str | None = None
    host: str | None = None
    stopped: Sequence[Node] = ()


async def _restore_containers(
    engine: DockerEngine,
    token: str,
    hosts: Mapping[Node, str],
    nodes_with_commands: Collection[Node],
    stopped: Collection[Node],
    say: Callable[[str], None],
) -> None:
    """Undo everything that was done to the containers. Raises the first failure after trying all."""

    async def restore_node(node: Node) -> None:
        work = partial(
            restore,
            agent=agent_container(token, node),
            prefix=f"{CHAIN_PREFIX}-{token}-{node}",
            name=hosts[node],
            mark=token if node in nodes_with_commands else None,
            was_stopped=node in stopped,
        )
        for line in await engine.call(f"restore {hosts[node]}", work, _DEADLINE_S):
            say(line)

    await gather_all(map(restore_node, hosts))


def _find_shared_network(networking_by_node: Mapping[Node, ContainerNetworking]) -> str:
    """Return the network in which all containers have an address, each its own. Raises `UsageError`."""
    for network in sorted(next(iter(networking_by_node.values())).addresses):
        addresses = [networking.addresses.get(network) for networking in networking_by_node.values()]
        if None not in addresses and len(set(addresses)) == len(addresses):
            return network
    raise UsageError("--hosts: the containers have no network in common in which each has an address of its own")


def _is_listening(address: tuple[str, int]) -> bool:
    try:
        socket.create_connection(address, _CONNECT_TIMEOUT_S).close()
    except OSError:
        return False
    return True
