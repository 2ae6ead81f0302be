"""The `docker` environment for a Compose project. Compose creates the services' containers from a changed model.

The network and the agents are the same as in any `docker` run, and everything has the run's labels. So teardown and
`splitbrain heal` need neither Compose nor the file.
"""

from __future__ import annotations

import dataclasses
import os
import posixpath
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any, ClassVar

import msgspec

from splitbrain.harness.agent.layers import CLOCK, DISK
from splitbrain.harness.agent.measurements import NO_ROLE, PortUse, ProcessExit
from splitbrain.harness.compose.model import network, program
from splitbrain.harness.compose.model.expansion import expand_replicas, name_replicas
from splitbrain.harness.compose.model.files import list_mounted, read_texts
from splitbrain.harness.compose.model.mounts import Storage
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.services import describe_node, describe_service, prepend_launcher
from splitbrain.harness.compose.model.startup import Dependencies, ServiceExited, is_restarted
from splitbrain.harness.compose.model.values import read_variable
from splitbrain.harness.compose.running import calls, sealing
from splitbrain.harness.compose.running.clients import ServiceClients
from splitbrain.harness.compose.running.containers import ServiceContainers
from splitbrain.harness.compose.running.data import NodeData
from splitbrain.harness.compose.running.helpers import HelperDependencies, ProjectHelpers
from splitbrain.harness.compose.running.images import ensure_images, name_upgrade
from splitbrain.harness.compose.running.lasting import LastingHelpers
from splitbrain.harness.compose.running.ports import watch_published_ports
from splitbrain.harness.compose.running.readiness import Readiness
from splitbrain.harness.compose.running.subnet import FileSubnet
from splitbrain.harness.compose.running.view_monitor import ViewMonitor
from splitbrain.harness.compose.running.viewers import Viewers
from splitbrain.harness.compose.system import ComposeSystem, list_jobs
from splitbrain.harness.environments.base import (
    Capability,
    Deployment,
    Doubt,
    Node,
    NodeObservation,
    Obstacle,
    PacketFilter,
    StartNode,
)
from splitbrain.harness.environments.docker import containers, resources
from splitbrain.harness.environments.docker.base_image import require_image
from splitbrain.harness.environments.docker.logins import restrict_config
from splitbrain.harness.environments.docker.system_image import PodEnvironment
from splitbrain.harness.environments.docker.variables import override_variables
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.systems.commands import ask_adapter
from splitbrain.harness.systems.helpers import list_helper_names

_COMPOSE_TIMEOUT_S = 300.0
_GRACE_S = 30.0
"""How long Compose may continue after a signal. Otherwise the engine may create a container after the teardown."""
_POLL_S = 0.1
_MAX_RESTARTS = 6
_FIRST_RESTART_NS = 500_000_000
"""The least time between a node's first restart and its second. It doubles with each further restart."""


@dataclasses.dataclass(frozen=True)
class Purpose:
    """What a run wants of the project."""

    needs_data: bool
    """Whether a fault may change the nodes' data."""
    is_smoke_test: bool
    """In a smoke test, the layers must see what the nodes write even if the nodes have no volumes."""
    require_faults: Callable[[frozenset[Capability], Mapping[str, str]], object]
    """Raises `UsageError` if these capabilities and obstacles rule out something that the user has asked for."""


class ComposeEnvironment(PodEnvironment, Deployment):
    """An environment whose nodes and helpers are the services of a Compose project."""

    _system: ComposeSystem
    _linux_capabilities: ClassVar[Mapping[str, Collection[str]]] = {
        DISK: ("SYS_ADMIN", "SYS_CHROOT"),
        CLOCK: ("SYS_ADMIN", "SYS_CHROOT", "SYS_PTRACE"),  # the first two to mount /proc/1
    }

    def __init__(self, *arguments: Any, purpose: Purpose, **options: Any) -> None:  # noqa: ANN401  # for the base classes
        super().__init__(*arguments, **options)
        system = self._system
        self._purpose = purpose
        assert system.project is not None
        self._project = system.project
        self.warnings.include(self._project.warnings)
        self.replicas = name_replicas(self._project.services, system.nodes, len(self.nodes))
        """The replicas of each service in the file."""
        self._service_of = {name: service for service, names in self.replicas.items() for name in names}
        self._original = expand_replicas(self._project.model, self.replicas)
        self.services: Mapping[str, Model] = self._original["services"]
        """The service of each replica, before the run has changed it."""
        self._start_order = Dependencies(self.services, self.nodes)
        self._labels = resources.run_labels(self._run_name)
        self._model: Model = {}
        self._templates: dict[Node, Model] = {}
        """The service of each node, without what differs between its containers."""
        self._image_details: dict[str, Model] = {}
        self.storage: Storage | None = None
        """The changed mounts, once the setup has prepared them."""
        self._sealed: Mapping[sealing.Source, str] = {}
        self._covered: set[Node] = set()
        self._address_doubt: str | None = None
        self._restarts: dict[Node, tuple[int, int]] = {}
        """How often in a row each node has been restarted after an exit, and when it may be again."""
        self._startup_exits: list[tuple[Node, ProcessExit]] = []
        self._unstarted: dict[str, str] = {}
        """The service of each node's container that Compose has yet to start, and to give its secrets."""
        self.client_service = self._choose_client_service()
        self.containers = ServiceContainers(
            self, self._engine, lambda node: self._current[node][NO_ROLE], self._agent_container
        )
        self.lasting = LastingHelpers(self._engine, self.containers, self.services, self.now_ns)
        self._readiness = Readiness(
            environment=self,
            system=system,
            containers=self.containers,
            lasting=self.lasting,
            service_of=self._service_of,
            client_service=self.client_service,
            jobs=self._list_replicas(list_jobs(type(system))),
            get_port=lambda node: self._locations[node].port,
            find_port_use=self.find_port_use,
        )
        self._dependencies = HelperDependencies(
            services=self.services,
            nodes=self.nodes,
            reachable=self._list_replicas(system.reachable),
            client_service=self.client_service,
            filters=self._filters,
            get_addresses=lambda: self._addresses,
            list_neighbours=self.containers.list_neighbours,
        )
        self.helpers = ProjectHelpers(self._engine, self.containers, self._dependencies, self._readiness.exited_helpers)

    def _choose_client_service(self) -> str | None:
        """Return the replica in which the clients run; None if they run on this machine."""
        pool = self._system.client_process_pool
        if not pool or not pool.command.service:
            return None
        replicas = self._list_replicas([pool.command.service])
        return replicas[0] if replicas else None

    def _list_replicas(self, services: Sequence[str]) -> list[str]:
        return [name for service in services for name in self.replicas.get(service, ())]

    # -- setup

    async def _require_images(self) -> dict[str, str]:
        images = await ensure_images(self._engine, self.say, self._project)
        self.warnings.include(self._project.warnings)  # the builds may have added some
        if (upgrade := self._system.upgrade_image) is not None:
            images[name_upgrade(self._project, upgrade)] = await require_image(self._engine, self.say, upgrade)
        for image in {*images.values()}:
            self._image_details[image] = await self._call_container("look at an image", image, calls.inspect_image)
        return images

    def _image(self, node: Node) -> str:
        """Return the image of a node or a helper."""
        if node in self._upgraded and self._system.upgrade_image:
            return self.images[name_upgrade(self._project, self._system.upgrade_image)]
        return self.images[self._service_of[node]]

    def _name_image(self, node: Node) -> str:
        return self._image(node)  # the tag of a build would tell the user nothing

    def get_image_details(self, service: str) -> Model:
        """Return what the engine knows about the image of a node or a helper."""
        return self._image_details[self._image(service)]

    @property
    def _file_subnet(self) -> FileSubnet:
        return FileSubnet(self._engine, self._run_name, self._original, self.images, self.warnings)

    async def _create_network(self, is_internal: bool) -> IPv4Network:
        pool = network.choose_pool(self._original, self.nodes, self._subnet)
        if pool and await self._file_subnet.create_network(pool, is_internal, is_requested=bool(self._subnet)):
            return pool.subnet
        return await super()._create_network(is_internal)

    def _assign_endpoints(self, subnet: IPv4Network) -> dict[Node, tuple[str, int]]:
        if pool := network.choose_pool(self._original, self.nodes, subnet):
            addresses = network.place_nodes(self._original, pool, self.nodes)
        else:
            addresses = {node: address for node, (address, _) in super()._assign_endpoints(subnet).items()}
            addresses |= network.keep_last_numbers(self._original, subnet, self.nodes)
        ports = self._system.port
        endpoints = {}
        for node, address in addresses.items():
            port = ports if isinstance(ports, int) else ports[self._service_of[node]]
            endpoints[node] = address, port
        return endpoints

    def _plan_network(self) -> network.Network:
        agents = {node: self._agent_container(node) for node in self.nodes}
        return network.move_to_network(self._original, self._run_name, self._used_subnet, self._addresses, agents)

    @property
    def _addresses(self) -> Mapping[str, str]:
        nodes = {node: location.address for node, location in self._locations.items()}
        return network.add_helper_addresses(self._original, self._used_subnet, nodes)

    def _describe_agent(self, node: Node, image: str, published_on: str | None) -> resources.ContainerSpec:
        host = self._plan_network().hosts[node]
        spec = super()._describe_agent(node, image, published_on)
        return dataclasses.replace(spec, aliases=host.aliases, options=host.options)

    def _chain_prefix(self, node: Node) -> str:
        return super()._chain_prefix(str(self.nodes.index(node)))  # the name of a service may be too long for iptables

    async def _start_nodes(self) -> None:
        """Create all containers, and start services until every node has started. `continue_startup` does the rest."""
        await gather_all(self._call_agent(node, "share") for node in self.nodes)
        plan = self._plan_network()
        self._model = plan.model
        moved = network.map_addresses(self._original, self._used_subnet, self._addresses)
        self._address_doubt = await self._file_subnet.check_moved(moved, is_requested=bool(self._subnet))
        self.storage = await self._prepare_storage()
        self._announce([*plan.notices, *self.storage.notices])
        if not self._layers.wanted:  # then the agents do not see the nodes' processes
            self.stray_data = None

        await self._create_services()
        if Capability.PARTITION in self.capabilities:
            await self._dependencies.watch_nodes()
        await self._layers.install_proxies({name: self._addresses[name] for name in self._list_proxied_helpers()})
        self._prepare_clients()
        await self._start_until_nodes_run()

    def _list_proxied_helpers(self) -> list[str]:
        """Return the helpers that own their addresses, and that the fault `link` may hit."""
        listed = list_helper_names(type(self._system), only_separable=True)
        return [name for name in self._dependencies.list_separable() if name in listed]

    async def _require_faults(self) -> None:
        """Rule out the layers that cannot work. Raises `UsageError` if the user has asked for an impossible fault."""
        reason = self.data.find_obstacle()
        if reason is not None and DISK in self._layers.wanted and not self._purpose.is_smoke_test:
            self._layers.rule_out(DISK, reason)
        await self._layers.rule_out_impossible()
        self._purpose.require_faults(self.capabilities, await self.find_obstacles())

    def _announce(self, notices: Sequence[str]) -> None:
        """Tell the user what may be unexpected about the project that this run starts."""
        for notice in (*self._project.notices, *notices):
            self.say(notice)
        if variables := self._project.find_variables():
            self.say(f"variables from the environment: {', '.join(variables)}")
        if self._purpose.is_smoke_test and len(self.nodes) == 1:
            can_scale = len(self._system.list_fixed_nodes(3)) > 1
            if can_scale:
                self.say(f"the cluster has only one node; --nodes 3 starts three replicas of {self._system.nodes[0]}")

    async def _start_until_nodes_run(self) -> None:
        timeout_s = self._system.startup_timeout_s
        deadline_ns = self.now_ns() + int(timeout_s * 1e9)
        while True:
            wait = await self.start_due_services(self.start)
            if not wait or self.containers.started.issuperset(self.nodes):
                return
            if self.now_ns() > deadline_ns:
                hint = f"if it needs longer, raise {describe_setting('startup_timeout')}"
                raise EnvironmentFailure(f"the nodes did not start within {timeout_s:g} s: {wait}; {hint}")
            await self.sleep(_POLL_S)

    def _prepare_clients(self) -> None:
        """Let client processes start in their service. If they run on this machine, watch where they connect."""
        pool = self._system.client_process_pool
        if pool is None:
            return
        if self.client_service is None:
            self.spawn(watch_published_ports(pool, self._project, self._used_subnet))
            return

        _, locations = self._adapter_arguments(self.nodes[0])
        clients = ServiceClients(
            engine=self._engine,
            spawn=self.spawn,
            run=self._run_name,
            service=self.client_service,
            container=self.containers.helpers[self.client_service],
            agent=self._agent_container(self.nodes[0]),
            command=pool.command.words,
            locations=locations,
        )
        pool.plan_launch = clients.plan_launch

    async def _prepare_storage(self) -> Storage:
        """Replace the mounts of the model, and create the directories and copies that the new ones show."""
        agents = {node: self._agent_container(node) for node in self.nodes}
        volumes = {
            node: await self._call_container("find a volume", agents[node], calls.find_volume) for node in self.nodes
        }
        directory = self._project.file.parent
        first_node = self.nodes[0]
        edits = self._plan_edits()
        storage = Storage(
            model=self._model,
            roots={node: f"{volume}/{node}/data" for node, volume in volumes.items()},
            copy_root=f"{volumes[first_node]}/{calls.COPIES}",
            declared={name: self._list_data_paths(name) for name in self._model["services"]},
            copied=[Path(posixpath.normpath(directory / path)) for path in (".", *self._system.copied)],
            labels=self._labels,
            listed=[posixpath.normpath(path) for path in self._system.data],
            edited=edits,
            separates=self._purpose.needs_data,
        )
        storage.replace_mounts()
        await self._seal_mounts(storage)

        self.data = NodeData(self._engine, self._run_name, storage, agents)
        await self._require_faults()  # this decides whether the viewers need launchers
        filling_jobs = self._order_filling_jobs_first(storage)
        self._viewers = Viewers(storage, filling_jobs, DISK in self._layers.wanted, self.warnings)
        self._view_monitor = ViewMonitor(self._viewers, storage, self._dependencies, self._call_agent, self.containers)
        await self.data.create()
        copies = f"{resources.VOLUME}/{calls.COPIES}"
        for path, text in edits.items():
            if (copy := storage.locate_copy(path)) is not None:
                await self._transfer.write_bytes(first_node, f"{copies}/{copy}", text.encode())

        assert self.stray_data is not None
        for node, directories in storage.data.items():
            self.stray_data.add_volumes(node, [*directories, copies])
        return storage

    async def _seal_mounts(self, storage: Storage) -> None:
        """Create the volumes that `_call_compose` mounts in place of the user's read-only directories."""
        if sources := sealing.list_sources(storage.model, storage.copy_root):
            agent = self._agent_container(self.nodes[0])
            image = await self._call_container("look at an agent", agent, calls.find_image)
            self._sealed = await sealing.seal_all(self._engine, self._run_name, image, sources)

    def _order_filling_jobs_first(self, storage: Storage) -> set[str]:
        """Let each node wait for the jobs that write to its data, which is saved when it starts. Return those jobs."""
        if not self._system.jobs or not self._purpose.needs_data:
            return set()
        filling = [(node, job) for node in storage.data for job in self._readiness.jobs if storage.fills(job, node)]
        for node, job in filling:
            self._start_order.wait_for_job(node, job)
        return {job for _, job in filling}

    def _plan_edits(self) -> dict[str, str]:
        """Return the new content of each mounted file that mentions a fixed address."""
        renamed = network.map_addresses(self._original, self._used_subnet, self._addresses)
        if not renamed:
            return {}
        services = self.services.values()
        mounted = [path for service in services for path in list_mounted(self._original, service)]
        edits = {}
        for path, text in read_texts(mounted):
            edited = network.replace_addresses(text, renamed)
            if edited != text:
                edits[path] = edited
        return edits

    def _list_data_paths(self, service: str) -> set[str]:
        """Return the directories that are known to hold the service's data, even if the file mounts nothing there."""
        image = self.get_image_details(service)
        paths = list(image["Config"].get("Volumes") or ())
        if service in self.nodes:
            paths += self._system.data
        return {posixpath.normpath(path) for path in paths}

    async def _create_services(self) -> None:
        """Complete the model, and create a container for each service."""
        services = self._model["services"]
        for name in services.keys() - {*self.nodes}:
            services[name] = describe_service(services[name], self.get_image_details(name), self._labels)
            self._add_view_launchers(name, services[name])
        for node in self.nodes:
            self._templates[node] = services[node]
            container = self._define_node(node, node, "program", self._read_commands(node)[NO_ROLE])
            self._current[node] = {NO_ROLE: container}
            self._created[node] = [container]

        await gather_all(map(self._write_files, self.nodes))
        await self._call_compose("up", "--no-start")
        await self.containers.discover_helpers(self._run_name)

    def _add_view_launchers(self, name: str, service: Model) -> None:
        service["volumes"] += self._viewers.list_launcher_mounts(name)
        for launcher in reversed(self._viewers.list_launchers(name)):
            service.setdefault("command", None)
            prepend_launcher(service, self.get_image_details(name), launcher)

    def _define_node(self, node: Node, name: str, suffix: str, command: list[str]) -> str:
        """Add a service with that name to the model, for a new container of the node. Return the container's name."""
        agent = self._agent_container(node)
        image = self.get_image_details(node)
        variables = ask_adapter(self._system, "variables", *self._adapter_arguments(node))
        service = describe_service(self._templates[node], image, self._labels)
        service = describe_node(service, image, agent, self._find_launcher(node), command, variables)
        self._add_view_launchers(node, service)
        container = f"{agent}-{suffix}"
        self._model["services"][name] = {**service, "container_name": container}
        self._unstarted[container] = name
        return container

    async def _create_node_container(
        self, node: Node, suffix: str, command: list[str], is_command: bool = False
    ) -> str:
        if is_command:  # Compose cannot create a container whose input ends
            return await super()._create_node_container(node, suffix, command, is_command)
        service = f"{node}-{suffix}"
        container = self._define_node(node, service, suffix, command)
        await self._call_compose("up", "--no-start", "--no-deps", service)
        return container

    def _describe_container(
        self, node: Node, suffix: str, command: list[str], is_command: bool
    ) -> containers.NodeContainerSpec:
        spec = super()._describe_container(node, suffix, command, is_command)
        if spec.launcher is not None:  # the node's own must be the last, because its filter stays in use
            first, *others = [*self._viewers.list_launchers(node), spec.launcher]
            spec = dataclasses.replace(spec, launcher=first, command=[*others, *command])
        service = self._templates[node]
        variables = {name: value for name, value in service.get("environment", {}).items() if value is not None}
        return dataclasses.replace(
            spec,
            variables={**variables, **spec.variables},
            directory=service.get("working_dir"),
            user=service.get("user"),
            mounts_from=self._current[node][NO_ROLE],
        )

    async def _call_compose(self, *arguments: str) -> None:
        """Run a command that creates or starts services. It needs no login, since the engine has their images."""
        services = {name: self._complete_variables(service) for name, service in self._model["services"].items()}
        model = sealing.mount_sealed({**self._model, "services": services}, self._sealed)
        directory = self._project.file.parent
        with restrict_config(images=(), has_proxies=False) as config:
            variables = {**os.environ, "DOCKER_CONFIG": str(config)}
            await program.call(self._run_name, model, directory, arguments, variables, _COMPOSE_TIMEOUT_S, _GRACE_S)

    def _complete_variables(self, service: Model) -> Model:
        """Return the service with the variables that the user passes, and those that remove its image's proxies."""
        written = service.get("environment", {})
        chosen = {name: value for name, value in written.items() if value is not None}
        overrides = override_variables(self._image_details[service["image"]], chosen)
        for name, value in overrides.items():
            # Compose would fill in a variable without a value from the shell or from `.env`.
            if value is None and read_variable(self._project, name):
                overrides[name] = ""
        return {**service, "environment": {**written, **overrides}}

    # -- starting services

    async def start_due_services(self, restart: StartNode) -> str | None:
        """Start the services whose dependencies are met. Return what the others wait for; None if there are none."""
        states = await self.containers.inspect_started()
        pending = self._service_of.keys() - self.containers.started
        try:
            waits = {name: self._start_order.find_wait(name, states) for name in sorted(pending)}
        except ServiceExited as error:
            if error.service in self.nodes and await self.restart_exited(self.nodes, restart, is_startup=True):
                return str(error)
            raise EnvironmentFailure(f"{error}, which {await self.containers.describe_exit(error.service)}") from None

        waits = {name: wait or self._viewers.find_wait(name, states) for name, wait in waits.items()}
        due = [name for name, wait in waits.items() if wait is None]
        nodes = [name for name in due if name in self.nodes]
        helpers = [name for name in due if name not in self.nodes]
        viewed = {node for name in due for node in self._viewers.list_viewed(name)}
        await gather_all(map(self._cover_data, {*nodes, *(viewed - self._covered)}))
        await self._view_monitor.create_directories(due)
        self.containers.started.update(due)
        starts = [self._start_first_time(node) for node in nodes]
        if helpers:
            starts.append(self._start_services(helpers))
        await gather_all(starts)
        return next(filter(None, waits.values()), None)

    async def _start_services(self, names: Sequence[str]) -> None:
        await self._call_compose("up", "--detach", "--no-deps", "--no-recreate", *names)

    async def _cover_data(self, node: Node) -> None:
        """Start the node's layers, now that its image and its init containers have filled its volumes.

        If a viewer starts before the node, this happens twice, so that the saved data has what the viewer has written.
        """
        assert self.storage is not None
        await self.data.fill(node, self.containers.find(node))
        await self._layers.install(is_for_image=True, targets={node: self.storage.data[node]}, as_init=True)
        if views := self._viewers.describe_for_agent(node):
            await self._call_agent(node, "install_views", views=views)
        self._covered.add(node)

    async def _start_first_time(self, node: Node) -> None:
        await self._run_setup_commands(node)
        await self._layers.prepare_first_start(node, may_be_awaited=True)  # through `depends_on`
        await self.start(node)

    async def start(self, node: Node) -> None:
        self._restarts.pop(node, None)
        container = self._current[node][NO_ROLE]
        if container in self._unstarted:
            service = self._unstarted.pop(container)
            self._known_stopped.discard(container)
            await self.crashes.record(node)
            await self._log_search.prepare_start(node)
            await self._start_services([service])
            self._count(node, NO_ROLE, starts=1)
        else:
            await super().start(node)
        await self._view_monitor.note_start(node)

    async def restart_exited(self, nodes: Collection[Node], restart: StartNode, is_startup: bool = False) -> bool:
        """Apply the nodes' restart policies, with delays that grow as the engine's do."""
        is_restarting = False
        started = [node for node in nodes if node in self.containers.started]
        for node in started:
            state = await self.containers.inspect(node)
            count, due_ns = self._restarts.get(node, (0, 0))
            is_held_down = self.containers.find(node) in self._known_stopped
            if is_held_down or count == _MAX_RESTARTS or not is_restarted(self._templates[node], state):
                continue
            is_restarting = True
            has_early_faults = self.first_start_watch and self.first_start_watch.nodes
            if is_startup and not has_early_faults:
                await self._note_startup_exit(node)
            if self.now_ns() < due_ns:
                continue

            self.say(f"restarting {node}, which {await self.containers.describe_exit(node)}")
            await restart(node)
            delay_ns = _FIRST_RESTART_NS * 2**count
            self._restarts[node] = count + 1, self.now_ns() + delay_ns
        return is_restarting

    async def _note_startup_exit(self, node: Node) -> None:
        """Give the node's last exit a time, by which an excuse can tell it from the node's other exits."""
        await self.unexpected_exits(node)
        exits = self._exits.get(node)
        if exits and exits[-1].time_ns is None:
            exits[-1] = exits[-1]._replace(time_ns=self.now_ns())
            self._startup_exits.append((node, exits[-1]))

    def take_startup_exits(self) -> Sequence[tuple[Node, ProcessExit]]:
        taken = self._startup_exits
        self._startup_exits = []
        return taken

    async def unexpected_exits(self, node: Node) -> Sequence[ProcessExit]:
        """A setup that has failed may have left the node without a container."""
        return await super().unexpected_exits(node) if node in self.containers.started else ()

    async def continue_startup(self, restart: StartNode) -> str | None:
        """Start the helpers that have waited for nodes, and wait for all health checks, jobs and ports."""
        dependency = await self.start_due_services(restart)
        return await self._readiness.find_wait(dependency)

    def abandon_jobs(self) -> bool:
        return self._readiness.abandon_jobs()

    # -- during the run

    @property
    def may_have_old_data(self) -> bool:
        return bool(self.storage and self.storage.copies)

    async def is_healthy(self, node: Node) -> bool | None:
        return (await self.containers.inspect(node)).is_healthy

    async def find_port_use(self, node: Node) -> PortUse:
        use = await super().find_port_use(node)
        if use.listeners:
            return use
        endpoints = await self._call_agent(node, "list_other_endpoints")
        return PortUse((), msgspec.convert(endpoints, tuple[str, ...]))

    async def cut_clients(self, nodes: Iterable[Node]) -> None:
        await self._filters.cut_clients(nodes, self._dependencies.list_addresses())

    async def _list_non_clients(self) -> list[str]:
        return [*await super()._list_non_clients(), *await self._dependencies.find_unused_by_clients()]

    async def observe(self, node: Node) -> NodeObservation:
        """Do not count the dropped packets of unrelated helpers. Those of a metrics scraper prove nothing."""
        observation = await super().observe(node)
        caught = dict(observation.caught)
        if caught.get(PacketFilter.CUT_HELPERS):
            caught[PacketFilter.CUT_HELPERS] = await self._dependencies.count_dropped_of_node(node)
        if caught.get(PacketFilter.CUT_CLIENTS):
            caught[PacketFilter.CUT_CLIENTS] = await self._dependencies.count_dropped_of_clients(node)
        return msgspec.structs.replace(observation, caught=caught)

    async def clear(self, node: Node) -> int:
        """Delete the node's data, and put back what its volumes held before its first start."""
        assert self.storage is not None
        volumes = list(self.storage.data[node].values())  # a viewer's mount would not show a new directory
        async with self._layers.maintenance(node):
            count = await self._data_files.clear(node, kept=volumes)
            await self.data.restore(node)
        await self._view_monitor.note_wipe(node)
        return count

    async def describe_stray_data(self) -> str | None:
        description = await super().describe_stray_data()
        if not description:
            return description
        return f"{description}; or add the line `data` that `splitbrain try` prints"

    async def find_distortion(self) -> str | None:
        if self.storage is None:
            return None
        try:
            return await self.data.find_sharing()
        except EnvironmentFailure as failure:
            return f"the nodes' data could not be checked: {failure}"

    async def list_doubts(self) -> Sequence[Doubt]:
        doubts = []
        if self._address_doubt is not None:
            doubts.append(Doubt(self._address_doubt, reaches_nodes=True))
        if self.containers.started.issuperset(self.nodes):
            doubts += await self._view_monitor.list_doubts(
                lasting=self.containers.started - self._readiness.exited_helpers
            )
        return doubts

    async def find_obstacles(self) -> Mapping[str, str]:
        obstacles = dict(await super().find_obstacles())
        if reason := self.data.find_obstacle():
            obstacles[Capability.DATA] = reason
        return obstacles

    async def find_recovery_obstacle(self, served_ns: int) -> Obstacle | None:
        """Warn of helpers that have failed. One that may be needed is an obstacle, unless clients were served since."""
        states = await self.containers.inspect_started()
        failed = [name for name, state in states.items() if name in self.containers.helpers and state.exit_code]
        for name in failed:
            await self.containers.warn_of_exit(name)
        for name in failed:
            exit_ns = states[name].exit_ns - self.origin.wall_ns
            if exit_ns > served_ns and await self._dependencies.may_be_needed(name):
                return Obstacle(f"the helper service {name} {await self.containers.describe_exit(name)}", exit_ns)
        return await super().find_recovery_obstacle(served_ns)

    async def fetch(self, directory: Path) -> None:
        await super().fetch(directory)
        await self.containers.save_helper_logs(directory)
