"""The nodes of a live cluster, as far as its members, its damaged nodes and its custom faults all need them."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from splitbrain.harness.cluster.excuses import Excuses
from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.environments.base import Capability, Environment, Node, Programs
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import NodeStatus, System

_POLL_S = 0.1

_MAX_TRAFFIC_SAMPLES = 4
"""Together they take longer than the default operation timeout, after which a blocked client sends again."""


class LiveNodes:
    """The nodes of an environment, and the system that runs on them."""

    def __init__(self, environment: Environment, system: System) -> None:
        self.environment, self.system = environment, system
        self.on_all = environment.on_all
        self.leadership = Leadership()
        self.excuses = Excuses(environment)
        self._is_quiet = False

    @property
    def programs(self) -> Programs:
        """The environment, if its nodes are programs. Raises `EnvironmentFailure` otherwise."""
        if not isinstance(self.environment, Programs):
            raise EnvironmentFailure(f"the nodes of {self.environment.name} have no processes or files")
        return self.environment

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
            connections, system = self.environment.admin_connections, self.system
            return await connections.call_adapter(system.ask_status, connections, node, system.status_timeout_s)

        while self._is_quiet:
            await self.environment.sleep(_POLL_S)
        answers = await self.environment.on_all(self.environment.nodes if nodes is None else nodes, ask)
        statuses = {node: status for node, status in answers.items() if isinstance(status, NodeStatus)}
        self.leadership.observe(statuses)
        return statuses
