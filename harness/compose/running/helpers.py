"""The helpers of a project, and which of them the nodes and the clients depend on, by the file and by their traffic.

Only such a helper can prove a fault or excuse a failure. Adding a metrics scraper must not change a verdict.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.running.containers import ServiceContainers
from splitbrain.harness.environments.base import Dependency, HelperProcess, Node
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.helpers import HelperContainer
from splitbrain.harness.environments.real.filters import NodeFilters
from splitbrain.harness.environments.real.helpers import FilteredHelpers
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.safety.escape import short


class ProjectHelpers(FilteredHelpers):
    """The helpers as faults see them. `exited` has the helpers that have exited while the cluster formed."""

    def __init__(
        self,
        engine: DockerEngine,
        containers: ServiceContainers,
        dependencies: HelperDependencies,
        exited: Collection[str],
    ) -> None:
        super().__init__(dependencies.filters, dependencies.get_addresses)
        self._engine = engine
        self._containers = containers
        self._dependencies = dependencies
        self._exited = exited

    def list_separable(self) -> tuple[str, ...]:
        running = self._containers.helpers.keys() - self._exited
        return tuple(name for name in self._dependencies.list_separable() if name in running)

    async def list_dependencies(self, node: Node) -> Sequence[Dependency]:
        return await self._dependencies.list_of_node(node)

    async def list_unused(self) -> Collection[str]:
        return await self._dependencies.list_unused_by_nodes()

    def find_process(self, helper: str) -> HelperProcess:
        if helper not in self._containers.helpers:
            raise EnvironmentFailure(f"the project has no helper {short(helper)}")
        return _Service(helper, self._engine, self._containers)


class _Service(HelperContainer):
    def __init__(self, name: str, engine: DockerEngine, containers: ServiceContainers) -> None:
        super().__init__(name, engine, containers.find(name))
        self._containers = containers

    async def is_ready(self) -> bool:
        """Only a health check can tell that a running service is not ready."""
        state = await self._containers.inspect(self.name)
        return state.exit_code is None and state.is_healthy is not False


@dataclass
class HelperDependencies:
    """The dependencies in one run. Filters act on addresses, so services that share an address count as one."""

    services: Mapping[str, Model]
    nodes: Sequence[Node]
    reachable: Sequence[str]
    client_service: str | None
    filters: NodeFilters
    get_addresses: Callable[[], Mapping[str, str]]
    """Returns the address of each service that has a network."""
    list_neighbours: Callable[[str], Awaitable[Collection[str]]]
    """Returns the addresses with which a service has exchanged packets lately."""
    _is_watching: bool = field(default=False, init=False)
    _client_neighbours: set[str] = field(default_factory=set, init=False)

    def list_addresses(self) -> list[str]:
        """Return the addresses of the helpers, except for those that they share with a node."""
        return sorted(self._find_addresses(self.services) - self._find_addresses(self.nodes))

    def list_separable(self) -> list[str]:
        """Return the helpers that a partition may cut off."""
        spared = self._find_addresses([*self.nodes, *self._list_beside_clients()])
        return sorted(name for name, address in self.get_addresses().items() if address not in spared)

    # -- of the nodes

    async def watch_nodes(self) -> None:
        """Notice which helpers the nodes connect to. A node may do that only once, as soon as it starts."""
        if addresses := self.list_addresses():
            await self.filters.watch_contacts(addresses)
        self._is_watching = True

    async def list_of_node(self, node: Node) -> list[Dependency]:
        traffic = await self.filters.measure_helpers(node)
        declared = self._list_declared([node])
        return [
            Dependency(name, name in declared, traffic.dropped.get(address, 0))
            for name, address in self.get_addresses().items()
            if name in declared or address in traffic.contacted
        ]

    async def list_unused_by_nodes(self) -> list[str]:
        """Return the helpers to which no node has connected, and which no contacted helper declares as a dependency."""
        if not self._is_watching:
            return []
        traffic = await gather_all(map(self.filters.measure_helpers, self.nodes))
        contacted = {address for of_node in traffic for address in of_node.contacted}
        separable = self.list_separable()
        # A helper that is not separable may be in use without a trace, for example through a node's loopback.
        used = [
            name
            for name, address in self.get_addresses().items()
            if name not in self.nodes and (address in contacted or name not in separable)
        ]
        used += self._list_declared(used)
        return [name for name in separable if name not in used]

    async def count_dropped_of_node(self, node: Node) -> int:
        """Return how many packets between the node and its dependencies the current partition has dropped."""
        addresses = self.get_addresses()
        by_address = {addresses[dependency.helper]: dependency.dropped for dependency in await self.list_of_node(node)}
        return sum(by_address.values())

    async def may_be_needed(self, helper: str) -> bool:
        """Return whether a node or the clients may have depended on the helper at any time of the run."""
        is_beside_node = self.get_addresses().get(helper) in self._find_addresses(self.nodes)
        if is_beside_node or self.client_service is not None or not self._is_watching:
            return True
        used = list(self.reachable)
        for dependencies in await gather_all(map(self.list_of_node, self.nodes)):
            used += [dependency.helper for dependency in dependencies]
        return helper in used or helper in self._list_declared([*self.nodes, *used])

    # -- of the clients

    async def find_unused_by_clients(self) -> set[str]:
        """Return the addresses of the helpers that neither run the clients nor may be their proxy."""
        if self.client_service is not None and self._list_unused_by_clients():
            self._client_neighbours.update(await self.list_neighbours(self.client_service))
        return self._list_unused_by_clients()

    async def count_dropped_of_clients(self, node: Node) -> int:
        """Return how many packets of the clients and their proxies the node has dropped since they were cut off."""
        dropped = await self.filters.measure_clients(node)
        unused = self._list_unused_by_clients()
        if dropped and unused.issuperset(dropped):  # looking for a proxy is slow, so that is the last resort
            unused = await self.find_unused_by_clients()
        return sum(count for address, count in dropped.items() if address not in unused)

    def _list_unused_by_clients(self) -> set[str]:
        of_helpers = set(self.list_addresses())
        contacted = of_helpers & self._client_neighbours
        used = self._list_beside_clients()
        used += [name for name, address in self.get_addresses().items() if address in contacted]
        return of_helpers - self._find_addresses([*used, *self._list_declared(used)])

    def _list_beside_clients(self) -> list[str]:
        """Return the helpers that, like the clients, stay connected to all nodes in a partition."""
        return [*self.reachable] if self.client_service is None else [*self.reachable, self.client_service]

    # -- the Compose file

    def _list_declared(self, names: Iterable[str]) -> set[str]:
        """Return the helpers that these services declare as dependencies, directly or through other helpers."""
        declared = set[str]()
        pending = list(names)
        while pending:
            service = self.services[pending.pop()]
            linked = [link.partition(":")[0] for link in service.get("links", ())]
            for other in (*service.get("depends_on", ()), *linked):
                if other in self.services and other not in self.nodes and other not in declared:
                    declared.add(other)
                    pending.append(other)
        return declared

    def _find_addresses(self, names: Iterable[str]) -> set[str]:
        addresses = self.get_addresses()
        return {addresses[name] for name in names if name in addresses}
