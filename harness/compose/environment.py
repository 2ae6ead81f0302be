"""The `docker` environment for a Compose project. Compose creates the services' containers from a changed model.

The network and the agents are those of any `docker` run, and everything has the run's labels. So teardown and
`splitbrain heal` need neither Compose nor the file.
"""

from __future__ import annotations

import asyncio
import dataclasses
import posixpath
import secrets
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from splitbrain.harness.agent.layers import DISK
from splitbrain.harness.agent.measurements import NO_ROLE
from splitbrain.harness.clients.pool import ClientPool
from splitbrain.harness.clients.process import Launch, build_variables
from splitbrain.harness.compose import calls, program
from splitbrain.harness.compose.images import ensure_images
from splitbrain.harness.compose.mounts import Storage
from splitbrain.harness.compose.network import Network, move_to_network
from splitbrain.harness.compose.ports import list_connections, list_published_ports
from splitbrain.harness.compose.program import Model
from splitbrain.harness.compose.services import describe_node, describe_service
from splitbrain.harness.compose.startup import (
    Dependencies,
    ServiceExited,
    ServiceState,
    describe_unhealthy,
    is_restarted,
)
from splitbrain.harness.compose.system import ComposeSystem
from splitbrain.harness.environments.base import Capability, Node, Obstacle
from splitbrain.harness.environments.docker import containers, resources
from splitbrain.harness.environments.docker.base_image import require_image
from splitbrain.harness.environments.docker.execution import MARK_VARIABLE, kill_commands
from splitbrain.harness.environments.docker.system_image import PodEnvironment
from splitbrain.harness.environments.docker.whole_containers import ENGINE_DEADLINE_S
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.nodes.runtime import Connections
from splitbrain.harness.store import HELPER_LOGS
from splitbrain.harness.systems.commands import ask_adapter
from splitbrain.harness.timeouts import describe_setting

_INITIAL_DATA = f"{resources.VOLUME}/.initial"
_COMPOSE_TIMEOUT_S = 300.0
_GRACE_S = 30.0
"""How long Compose may continue after a signal. Otherwise the engine may create a container after the teardown."""
_POLL_S = 0.1
_MAX_RESTARTS, _FIRST_RESTART_NS = 6, 500_000_000


class ComposeEnvironment(PodEnvironment):
    """Nodes and helpers that are the services of a Compose project."""

    _system: ComposeSystem

    def __init__(self, *arguments: Any, **options: Any) -> None:  # noqa: ANN401  # passed to the base classes
        super().__init__(*arguments, **options)
        assert self._system.project is not None
        self._project = self._system.project
        self._dependencies = Dependencies(self._project.services, self.nodes)
        self._labels = resources.run_labels(self._run_name)
        self._model: Model = {}
        self._templates: dict[Node, Model] = {}
        """The service of each node, without what differs between its containers."""
        self._image_details: dict[str, Model] = {}
        self._data: Mapping[Node, Mapping[str, str]] = {}
        self._has_copies = False
        self._restarts: dict[Node, tuple[int, int]] = {}
        """How often in a row each node has been restarted after an exit, and when it may be again."""
        self._unstarted: dict[str, str] = {}
        """The service of each node's container that Compose has yet to start, and to give its secrets."""
        self._started: set[str] = set()
        self._helpers: dict[str, str] = {}
        """The container of each helper service."""
        self._failed_helpers: set[str] = set()
        pool = self._system.client_process_pool
        self._client_service = pool.command.service if pool else None
        if pool is not None and self._client_service is not None:
            pool.plan_launch = partial(self._plan_client, self._client_service, pool.command.words)

    # -- setup

    async def _require_images(self) -> dict[str, str]:
        images = await ensure_images(self._engine, self.say, self._project)
        if (upgrade := self._system.upgrade_image) is not None:
            images[upgrade] = await require_image(self._engine, self.say, upgrade)
        for image in {*images.values()}:
            self._image_details[image] = await self._call_container("look at an image", image, calls.inspect_image)
        return images

    def _image(self, node: Node) -> str:
        return self.images[(node in self._upgraded and self._system.upgrade_image) or node]

    def _plan_network(self) -> Network:
        addresses = {node: location.address for node, location in self._locations.items()}
        agents = {node: self._agent_container(node) for node in self.nodes}
        return move_to_network(self._project.model, self._run_name, self._used_subnet, addresses, agents)

    def _describe_agent(self, node: Node, image: str, published_on: str | None) -> resources.ContainerSpec:
        host, spec = self._plan_network().hosts[node], super()._describe_agent(node, image, published_on)
        return dataclasses.replace(spec, aliases=host.aliases, options=host.options)

    def _chain_prefix(self, node: Node) -> str:
        return super()._chain_prefix(str(self.nodes.index(node)))  # the name of a service may be too long for iptables

    async def _start_nodes(self) -> None:
        """Create all containers, and start services until every node has started. `continue_startup` does the rest."""
        await gather_all(self._call_agent(node, "share") for node in self.nodes)
        network = self._plan_network()
        self._model = network.model
        storage = await self._prepare_storage()
        for notice in (*network.notices, *storage.notices):
            self.say(notice)
        if variables := self._project.find_variables():
            self.say(f"variables from the environment: {', '.join(variables)}")
        if (reason := self._find_data_obstacle()) is not None and DISK in self._layers.wanted:
            self._layers.rule_out(DISK, reason)
        await self._layers.rule_out_impossible()
        if not self._layers.wanted:  # then the agents do not see the nodes' processes
            self.stray_data = None
        await self._create_services()
        deadline_ns = self.now_ns() + int(self._system.startup_timeout_s * 1e9)
        while (wait := await self._start_due_services()) and not self._started.issuperset(self.nodes):
            if self.now_ns() > deadline_ns:
                hint = f"if it needs longer, raise {describe_setting('startup_timeout')}"
                raise EnvironmentFailure(
                    f"the nodes did not start within {self._system.startup_timeout_s:g} s: {wait}; {hint}"
                )
            await self.sleep(_POLL_S)
        if self._system.client_process_pool is not None and self._client_service is None:
            self.spawn(self._watch_published_ports(self._system.client_process_pool))

    async def _prepare_storage(self) -> Storage:
        """Replace the mounts of the model, and create the directories and copies that the new ones show."""
        system, agents = self._system, {node: self._agent_container(node) for node in self.nodes}
        volumes = {
            node: await self._call_container("find a volume", agents[node], calls.find_volume) for node in self.nodes
        }
        directory, first = self._project.file.parent, self.nodes[0]
        storage = Storage(
            self._model,
            {node: f"{volume}/{node}/data" for node, volume in volumes.items()},
            f"{volumes[first]}/{calls.COPIES}",
            {name: self._list_data_paths(name) for name in self._model["services"]},
            [Path(posixpath.normpath(directory / path)) for path in (".", *system.copied)],
            self._labels,
        )
        storage.replace_mounts()
        self._data, self._has_copies = storage.data, bool(storage.copies)
        assert self.stray_data is not None
        for node, directories in storage.data.items():
            paths = [f"{self._locations[node].data}/{name}" for name in (".", *directories.values())]
            await self._run_beside(node, "mkdir", "-p", "-m", "777", *paths)
            self.stray_data.add_volumes(node, directories)
        if storage.copies:
            work = partial(calls.copy_paths, agent=agents[first], paths=storage.copies)
            await self._engine.call(
                "copy the bind mounts", work, calls.COPY_TIMEOUT_S + ENGINE_DEADLINE_S, creates=True
            )
        return storage

    def _list_data_paths(self, service: str) -> set[str]:
        """Return the directories that are known to hold the service's data, even if the file mounts nothing there."""
        declared = self._image_details[self.images[service]]["Config"].get("Volumes") or ()
        return {*map(posixpath.normpath, (*declared, *(self._system.data if service in self.nodes else ())))}

    async def _create_services(self) -> None:
        """Complete the model, and create a container for each service."""
        services = self._model["services"]
        for name in services.keys() - {*self.nodes}:
            services[name] = describe_service(services[name], self._image_details[self.images[name]], self._labels)
        for node in self.nodes:
            self._templates[node] = services[node]
            name = self._define_node(node, node, "program", self._read_commands(node)[NO_ROLE])
            self._current[node], self._created[node] = {NO_ROLE: name}, [name]
        await gather_all(map(self._write_files, self.nodes))
        await self._call_compose("up", "--no-start")
        created = await self._engine.call("list the services", partial(calls.list_services, run=self._run_name))
        self._helpers = {name: container for name, container in created.items() if name not in self.nodes}

    def _define_node(self, node: Node, name: str, suffix: str, command: list[str]) -> str:
        """Add a service with that name to the model, for a new container of the node. Return the container's name."""
        agent, image = self._agent_container(node), self._image_details[self._image(node)]
        variables = ask_adapter(self._system, "variables", *self._adapter_arguments(node))
        service = describe_service(self._templates[node], image, self._labels)
        service = describe_node(service, image, agent, self._find_launcher(node), command, variables)
        container = f"{agent}-{suffix}"
        self._model["services"][name], self._unstarted[container] = {**service, "container_name": container}, name
        return container

    async def _create_node_container(
        self, node: Node, suffix: str, command: list[str], is_command: bool = False
    ) -> str:
        if is_command:  # Compose cannot create a container whose input ends
            return await super()._create_node_container(node, suffix, command, is_command)
        name = self._define_node(node, f"{node}-{suffix}", suffix, command)
        await self._call_compose("up", "--no-start", "--no-deps", f"{node}-{suffix}")
        return name

    def _describe_container(
        self, node: Node, suffix: str, command: list[str], is_command: bool
    ) -> containers.NodeContainerSpec:
        spec, service = super()._describe_container(node, suffix, command, is_command), self._templates[node]
        variables = {name: value for name, value in service.get("environment", {}).items() if value is not None}
        return dataclasses.replace(
            spec,
            variables={**variables, **spec.variables},
            directory=service.get("working_dir"),
            user=service.get("user"),
            mounts_from=self._current[node][NO_ROLE],
        )

    async def _call_compose(self, *arguments: str) -> None:
        directory = self._project.file.parent
        await program.call(self._run_name, self._model, directory, arguments, _COMPOSE_TIMEOUT_S, _GRACE_S)

    async def _run_beside(self, node: Node, *command: str) -> None:
        """Run a command in the container of the node's agent, outside the launcher."""
        work = partial(calls.run_in_container, name=self._agent_container(node), command=command)
        await self._engine.call(f"run {command[0]} for {node}", work, calls.COPY_TIMEOUT_S)

    # -- starting services

    async def _start_due_services(self) -> str | None:
        """Start the services whose dependencies are met. Return what the others wait for; None if there are none."""
        states, pending = await self._inspect_services(), self._project.services.keys() - self._started
        try:
            waits = {name: self._dependencies.find_wait(name, states) for name in sorted(pending)}
        except ServiceExited as error:
            if error.service in self.nodes and await self.restart_exited(self.nodes, is_startup=True):
                return str(error)
            raise EnvironmentFailure(f"{error}, which {await self._describe_exit(error.service)}") from None
        due = [name for name, wait in waits.items() if wait is None]
        nodes, helpers = [name for name in due if name in self.nodes], [name for name in due if name not in self.nodes]
        if nodes and self._started.isdisjoint(self.nodes):
            await self._cover_data()
        self._started.update(due)
        await gather_all([*map(self._start_first_time, nodes), *([self._start_services(helpers)] if helpers else [])])
        return next(filter(None, waits.values()), None)

    async def _start_services(self, names: Sequence[str]) -> None:
        await self._call_compose("up", "--detach", "--no-deps", "--no-recreate", *names)

    async def _cover_data(self) -> None:
        """Save what images and init containers have put into the nodes' volumes, and then start the layers."""
        saves = (self._run_beside(node, "cp", "-aT", self._locations[node].data, _INITIAL_DATA) for node in self.nodes)
        await gather_all(saves)
        await self._layers.install(is_for_image=True, targets=self._data)

    async def _start_first_time(self, node: Node) -> None:
        await self._run_setup_commands(node)
        await self._layers.prepare_first_start(node)
        await self.start(node)

    async def start(self, node: Node) -> None:
        self._restarts.pop(node, None)
        if (service := self._unstarted.pop(self._current[node][NO_ROLE], None)) is not None:
            self._known_stopped.discard(self._current[node][NO_ROLE])
            await self._start_services([service])
        else:
            await super().start(node)

    async def restart_exited(self, nodes: Collection[Node], is_startup: bool = False) -> bool:
        """Apply the nodes' restart policies, with delays that grow as the engine's do."""
        is_restarting = False
        for node in [node for node in nodes if node in self._started]:
            state = await self._inspect(node)
            count, due_ns = self._restarts.get(node, (0, 0))
            is_held_down = self._find_container(node) in self._known_stopped
            if is_held_down or count == _MAX_RESTARTS or not is_restarted(self._templates[node], state):
                continue
            is_restarting = True
            if self.now_ns() >= due_ns:
                self.say(f"restarting {node}, which {await self._describe_exit(node)}")
                await self.start(node)
                self._restarts[node] = count + 1, self.now_ns() + (_FIRST_RESTART_NS << count)
                if is_startup and self.first_start_watch is None:  # many nodes exit until their peers are up
                    self._exits.pop(node, None)
        return is_restarting

    async def continue_startup(self) -> str | None:
        """Start the helpers that have waited for nodes, and wait for all health checks."""
        wait, states = await self._start_due_services(), await self._inspect_services()
        for name, state in states.items():
            if name == self._client_service and state.exit_code is not None:
                hint = "keep it running, as with `command: [sleep, infinity]`"
                raise UsageError(f"the client's service {name} {await self._describe_exit(name)}; {hint}")
            if state.exit_code and name in self._helpers.keys() - self._failed_helpers:
                self._failed_helpers.add(name)
                self.say(f"the service {name} {await self._describe_exit(name)}")
        starting = (name for name, state in states.items() if state.is_healthy is False and state.exit_code is None)
        return next((describe_unhealthy(name, states[name]) for name in starting), wait)

    def _find_container(self, service: str) -> str:
        return self._current[service][NO_ROLE] if service in self.nodes else self._helpers[service]

    async def _inspect(self, service: str) -> ServiceState:
        return await self._call_container(f"look at {service}", self._find_container(service), calls.inspect_service)

    async def _inspect_services(self) -> dict[str, ServiceState]:
        """Return the states of the started services. A helper with no replicas has none."""
        started = [name for name in (*self.nodes, *self._helpers) if name in self._started]
        return await self.on_all(started, self._inspect)

    async def _describe_exit(self, service: str) -> str:
        read = partial(containers.last_log_lines, names=[self._find_container(service)], count=1)
        lines = await self._engine.call(f"read the log of {service}", read, ENGINE_DEADLINE_S)
        printed = "".join(f", and last printed: {short(line, 300)}" for line in lines)
        return f"exited with status {(await self._inspect(service)).exit_code}{printed}"

    # -- during the run

    @property
    def may_have_old_data(self) -> bool:
        return self._has_copies

    async def is_healthy(self, node: Node) -> bool | None:
        return (await self._inspect(node)).is_healthy

    async def clear(self, node: Node) -> int:
        """Delete the node's data, and put back what its volumes held before its first start."""
        count = await super().clear(node)
        async with self._layers.maintenance(node):
            await self._run_beside(node, "cp", "-aT", _INITIAL_DATA, self._locations[node].data)
        return count

    def _find_data_obstacle(self) -> str | None:
        bare = [node for node, directories in self._data.items() if not directories]
        hint = "mount one, or list the directory of its data as `data` in x-splitbrain"
        return f"{bare[0]} has no volume that only it uses: {hint}" if bare else None

    async def find_obstacles(self) -> Mapping[str, str]:
        reason = self._find_data_obstacle()
        return {**await super().find_obstacles(), **({Capability.DATA: reason} if reason else {})}

    async def find_recovery_obstacle(self, served_ns: int) -> Obstacle | None:
        """A helper that has failed is one, unless the cluster has served without it."""
        for name, state in (await self._inspect_services()).items():
            if (
                state.exit_code
                and name in self._helpers
                and (exit_ns := state.exit_ns - self.origin.wall_ns) > served_ns
            ):
                return Obstacle(f"the helper service {name} {await self._describe_exit(name)}", exit_ns)
        return await super().find_recovery_obstacle(served_ns)

    async def fetch(self, directory: Path) -> None:
        await super().fetch(directory)
        for name, container in self._helpers.items():
            target = directory / HELPER_LOGS / f"{name}.log"
            save = partial(containers.save_log, names=[container], target=target, since=1, kept_patterns=())
            try:
                target.parent.mkdir(exist_ok=True)
                await self._engine.call(f"read the log of {name}", save, ENGINE_DEADLINE_S)
            except (EnvironmentFailure, OSError) as error:
                self.say(f"{name}: no log: {error}")

    # -- clients

    async def _watch_published_ports(self, pool: ClientPool) -> None:
        """Raise `UsageError` if a client is seen to use a published port. Looks less and less often."""
        ports, delay_s = list_published_ports(self._project), _POLL_S
        while ports:
            pids = pool.list_pids()
            for address, port in await asyncio.to_thread(list_connections, pids, ports) if pids else ():
                if IPv4Address(address) not in self._used_subnet:
                    problem = f"connects to the published port {port}, which belongs to your own running project"
                    raise UsageError(f"the client {pool.command} {problem}; use SPLITBRAIN_ADDRESS and SPLITBRAIN_PORT")
            delay_s *= 1.1 if pids else 1
            await self.sleep(delay_s)

    def _plan_client(
        self, service: str, command: Sequence[str], _: Connections, node: Node, timeout_s: float
    ) -> Launch:
        mark = f"{self._token}-{secrets.token_hex(8)}"
        variables = {**build_variables(*self._adapter_arguments(node), timeout_s), MARK_VARIABLE: mark}
        options = [word for pair in variables.items() for word in ("--env", "=".join(pair))]
        words = [*program.find_program(), "--project-name", self._run_name, "exec", "-T", *options, service, *command]
        return Launch(words, {}, on_kill=lambda: self.spawn(self._kill_client(service, mark)))

    async def _kill_client(self, service: str, mark: str) -> None:
        kill = partial(kill_commands, agent=self._agent_container(self.nodes[0]), mark=mark)
        with suppress(EnvironmentFailure):  # the teardown removes its container
            await self._call_container("kill a client", self._helpers[service], kill)
