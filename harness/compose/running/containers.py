"""The containers of a running project, by the names of their services: their states, logs and networks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from splitbrain.harness.compose.model.startup import ServiceState
from splitbrain.harness.compose.running import calls
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.environments.docker.containers import last_log_lines
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.logs import save_log
from splitbrain.harness.environments.docker.whole_containers import ENGINE_DEADLINE_S
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.warnings import EVIDENCE, EVIDENCE_ADVICE
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import HELPER_LOGS


class ServiceContainers:
    """The containers of one run's nodes and helpers. Methods that ask the engine raise `EnvironmentFailure`."""

    def __init__(
        self,
        environment: Environment,
        engine: DockerEngine,
        find_node: Callable[[Node], str],
        find_agent: Callable[[Node], str],
    ) -> None:
        """`find_node` returns the current container of a node, and `find_agent` the container of its agent."""
        self.helpers: dict[str, str] = {}
        """The container of each helper service, once Compose has created it."""
        self.started: set[str] = set()
        """The services that have had their first start."""
        self._environment = environment
        self._engine = engine
        self._find_node = find_node
        self._find_agent = find_agent

    async def discover_helpers(self, run: str) -> None:
        """Fill `helpers` with the containers that Compose has created for the run."""
        created = await self._engine.call("list the services", partial(calls.list_services, run=run))
        self.helpers = {name: container for name, container in created.items() if name not in self._environment.nodes}

    def find(self, service: str) -> str:
        """Return the current container of a node or a helper."""
        return self._find_node(service) if service in self._environment.nodes else self.helpers[service]

    @property
    def any_agent(self) -> str:
        """The container of an agent, whose image has the tools to look into the network of another container."""
        return self._find_agent(self._environment.nodes[0])

    async def inspect(self, service: str) -> ServiceState:
        inspect = partial(calls.inspect_service, container=self.find(service))
        return await self._engine.call(f"look at {service}", inspect, ENGINE_DEADLINE_S)

    async def inspect_started(self) -> dict[str, ServiceState]:
        started = [name for name in (*self._environment.nodes, *self.helpers) if name in self.started]
        return await self._environment.on_all(started, self.inspect)

    async def describe_exit(self, service: str) -> str:
        """Return how the service has exited, in words that can follow its name."""
        read = partial(last_log_lines, names=[self.find(service)], count=1)
        lines = await self._engine.call(f"read the log of {service}", read, ENGINE_DEADLINE_S)
        printed = "".join(f", and last printed: {short(line, 300)}" for line in lines)
        state = await self.inspect(service)
        return f"exited with status {state.exit_code}{printed}"

    async def warn_of_exit(self, helper: str) -> None:
        message = f"the service {helper} {await self.describe_exit(helper)}"
        advice = f"look for the cause in {HELPER_LOGS}"
        self._environment.warnings.add(f"service {helper}", message, advice, may_be_damage=True)

    async def list_neighbours(self, service: str) -> list[str]:
        """Return the addresses with which the service has exchanged packets lately."""
        read = partial(calls.list_neighbours, name=self.find(service), agent=self.any_agent)
        return await self._engine.call(f"look at the network of {service}", read, ENGINE_DEADLINE_S)

    async def list_added(self, service: str) -> list[str]:
        """Return the paths that the service's container has and its image lacks."""
        compare = partial(calls.list_added, name=self.find(service))
        return await self._engine.call("compare a container", compare, ENGINE_DEADLINE_S)

    async def run_beside(self, node: Node, command: Sequence[str], action: str) -> str:
        """Return the output of a command in the container of the node's agent. `action` describes it in errors."""
        run = partial(calls.run_in_container, name=self._find_agent(node), command=command)
        return await self._engine.call(action, run, ENGINE_DEADLINE_S)

    async def save_helper_logs(self, directory: Path) -> None:
        """Save the logs in the run's directory, and warn of each log that cannot be saved."""
        for name, container in self.helpers.items():
            target = directory / HELPER_LOGS / f"{name}.log"
            save = partial(save_log, names=[container], target=target, since=1)
            try:
                target.parent.mkdir(exist_ok=True)
                await self._engine.call(f"read the log of {name}", save, ENGINE_DEADLINE_S)
            except (EnvironmentFailure, OSError) as error:
                self._environment.warnings.add(EVIDENCE, f"{name}: no log: {error}", EVIDENCE_ADVICE)
