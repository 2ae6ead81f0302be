"""The nodes of a live cluster, as far as its members, its damaged nodes and its custom faults all need them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from splitbrain.harness.cluster.exits import ExitMonitor
from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.cluster.ledger import PAUSED, DisruptionLedger
from splitbrain.harness.environments.base import Capability, Environment, Node, NodeObservation, Programs, Shutdown
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import NodeStatus, System

_POLL_S = 0.1

_MAX_TRAFFIC_SAMPLES = 4
"""Together they take longer than the default operation timeout, after which a blocked client sends again."""


class LiveNodes:
    """The nodes of an environment, and the system that runs on them.

    Faults stop and start nodes through this class, not through the environment, so that the ledger has their downtime.
    """

    def __init__(self, environment: Environment, system: System) -> None:
        self.environment = environment
        self.system = system
        self.on_all = environment.on_all
        self.leadership = Leadership()
        self.exits = ExitMonitor(environment)
        self.served_ns: dict[Node, int] = {}
        """When the latest operation was invoked that a client of each node got an answer to."""
        self.ledger = DisruptionLedger(environment, self.exits, self.served_ns)
        self.list_unreachable: Callable[[], Collection[Node]] = tuple
        """Returns the nodes to which a fault drops packets. Those of the harness must not count as its evidence."""
        self._paused: set[Node] = set()
        self._is_quiet = False

    @property
    def programs(self) -> Programs:
        """The environment, if its nodes are programs. Raises `EnvironmentFailure` otherwise."""
        if not isinstance(self.environment, Programs):
            raise EnvironmentFailure(f"the nodes of {self.environment.name} have no processes or files")
        return self.environment

    @property
    def has_status(self) -> bool:
        """Whether the system itself says when a node is ready. Otherwise an open port, or a health check, has to do."""
        system = type(self.system)
        is_told = self.system.client_process_pool is not None and self.system.has_leader
        return is_told or system.status is not System.status or system.ask_status is not System.ask_status

    async def start(self, node: Node) -> None:
        self._paused.discard(node)
        self.ledger.note_up(node)
        await self.environment.start(node)

    async def kill(self, node: Node) -> bool:
        was_running = await self.environment.kill(node)
        self.ledger.note_down(node, "killed")
        return was_running

    async def stop(self, node: Node, timeout_s: float) -> Shutdown:
        outcome = await self.environment.stop(node, timeout_s)
        self.ledger.note_down(node, "shut down")
        return outcome

    async def pause(self, node: Node) -> bool:
        """Threads stop some time after the signal, so the downtime begins only when `observe_node` sees that."""
        self._paused.add(node)
        return await self.environment.pause(node)

    async def resume(self, node: Node) -> None:
        self._paused.discard(node)
        self.ledger.note_up(node)
        await self.environment.resume(node)

    async def observe_node(self, node: Node) -> NodeObservation:
        observation = await self.environment.observe(node)
        if observation.paused and node in self._paused:
            self.ledger.note_down(node, PAUSED)
        return observation

    async def describe_missing_points(self) -> str | None:
        """Return why the nodes cannot be held at crash points; None if they can."""
        if self.environment.points is not None:
            return None
        return (await self.environment.find_obstacles()).get(Capability.DISK, "the nodes have no disk layer")

    async def is_any_running(self, nodes: Collection[Node]) -> bool:
        return any((await self.environment.on_all(sorted(nodes), self.environment.is_running)).values())

    async def find_nodes_with_clients(self) -> frozenset[Node]:
        """Return the nodes that clients are using; all nodes if clients send too little to tell.

        Requests for a status wait meanwhile, since their packets look like those of a client.
        """
        self._is_quiet = True
        try:
            for _ in range(_MAX_TRAFFIC_SAMPLES):
                if nodes := await self.environment.find_nodes_with_clients():
                    return nodes
            return frozenset(self.environment.nodes)
        finally:
            self._is_quiet = False

    async def statuses(self, nodes: Sequence[Node] | None = None) -> dict[Node, NodeStatus]:
        """Return the status of each node that answers, out of `nodes` or of all. They are asked concurrently."""

        async def ask(node: Node) -> NodeStatus | None:
            connections = self.environment.admin_connections
            system = self.system
            return await connections.call_adapter(system.ask_status, connections, node, system.status_timeout_s)

        while self._is_quiet:
            await self.environment.sleep(_POLL_S)
        answers = await self.environment.on_all(self.environment.nodes if nodes is None else nodes, ask)
        statuses = {node: status for node, status in answers.items() if isinstance(status, NodeStatus)}
        self.leadership.observe(statuses)
        return statuses
