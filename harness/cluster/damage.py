"""The nodes that `wipe` or `damage` has hit: start them again, and follow whether they catch up.

Such a node may refuse to work, at once or at any later start, so it stays damaged until a new member replaces it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from splitbrain.harness.cluster.membership import Members
from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.environments.base import Capability, Node, NodeObservation
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import NodeStatus, System
from splitbrain.harness.systems.support import find_lacking

PATIENCE_S = 10.0
"""How long a damaged node that keeps running gets to catch up, before it counts as refusing to work."""

_EXCUSE = "damaged data"
_POLL_S = 0.1


class DamagedNodes:
    """The damaged nodes of one cluster."""

    def __init__(self, cluster: LiveNodes, members: Members) -> None:
        self._cluster, self._environment, self._system = cluster, cluster.environment, cluster.system
        self._members, members.on_replaced = members, self._forget
        self._targets: dict[Node, int | None] = {}
        """The index that each node's log must reach. It is known once all other nodes have reported theirs."""
        self._caught_up: set[Node] = set()
        self._starting: set[Node] = set()
        self._repairs = 0
        self.absent: Collection[Node] = ()
        self.failure: EnvironmentFailure | None = None

    @property
    def nodes(self) -> Collection[Node]:
        return self._targets.keys()

    @property
    def unrecovered_nodes(self) -> frozenset[Node]:
        return frozenset(self._targets.keys() - self._caught_up)

    @property
    def unverified_nodes(self) -> frozenset[Node]:
        system = type(self._system)
        is_blind = system.status is System.status and system.ask_status is System.ask_status
        is_told = self._system.client_process_pool is not None and self._system.has_leader
        return frozenset(self._targets if is_blind and not is_told else ())

    def restart(self, node: Node, is_empty: bool) -> None:
        self._targets[node] = None
        self._caught_up.discard(node)
        self._starting.add(node)
        self._environment.spawn(self._start(node, is_empty))

    async def _start(self, node: Node, is_empty: bool) -> None:
        environment = self._environment
        while node in self._starting:
            try:
                await self._cluster.excuses.begin(node, _EXCUSE)
                if is_empty:
                    await self._cluster.programs.clear(node)  # of what an earlier attempt has left
                    await self._cluster.programs.prepare(node)
                await environment.start(node)
            except EnvironmentFailure as failure:
                self.failure = failure
                await environment.sleep(10 * _POLL_S)
            else:
                self._starting.remove(node)
        self.failure = self.failure if self._starting else None

    async def _forget(self, node: Node) -> None:
        self._targets.pop(node, None)
        await self._cluster.excuses.end(node, _EXCUSE)

    def observe(self, nodes: Mapping[Node, NodeObservation], statuses: Mapping[Node, NodeStatus]) -> None:
        intact = [node for node in nodes if node not in self.unrecovered_nodes]
        for node, target in self._targets.items():
            # An update that the node has lost may be on just one other node.
            if target is None and all(other in statuses for other in intact):
                target = self._targets[node] = max((statuses[other].last for other in intact), default=0)
            if node in self._starting or nodes[node].pid is None:
                self._caught_up.discard(node)
            elif target is not None and self._is_serving(statuses.get(node), target):
                self._caught_up.add(node)

    def _is_serving(self, status: NodeStatus | None, target: int) -> bool:
        return status is not None and status.last >= target and bool(status.leader or not self._system.has_leader)

    def find_behind(self, statuses: Mapping[Node, NodeStatus]) -> list[Node]:
        last = max((status.last for status in statuses.values()), default=0)
        return sorted(node for node in self.nodes if not self._is_serving(statuses.get(node), last))

    # -- replacement

    def repair(self, nodes: Collection[Node]) -> None:
        self._repairs += 1
        self._environment.spawn(self._repair(nodes))

    def find_unfinished_repair(self) -> str | None:
        if self._starting:
            return f"{', '.join(sorted(self._starting))} has not been started yet"
        change = self._members.find_unfinished_change()
        return (change or "a damaged node has neither caught up nor been replaced") if self._repairs else None

    async def _repair(self, nodes: Collection[Node]) -> None:
        environment = self._environment
        while self._starting:
            await environment.sleep(_POLL_S)
        if Capability.MEMBERSHIP in environment.capabilities - find_lacking(self._system):
            deadline_ns = environment.now_ns() + int(PATIENCE_S * 1e9)
            while environment.now_ns() < deadline_ns and await self._cluster.is_any_running(
                self.unrecovered_nodes & {*nodes}
            ):
                await environment.sleep(_POLL_S)
            if (refusing := sorted(self.unrecovered_nodes & {*nodes})) and self._leaves_majority(refusing):
                await environment.on_all(refusing, self._members.end)
                self._members.change(environment.nodes)
                while not self._members.is_complete:
                    await environment.sleep(_POLL_S)
        self._repairs -= 1

    def _leaves_majority(self, nodes: Collection[Node]) -> bool:
        return 2 * len(nodes) < len(self._environment.nodes)

    def find_obstacle(self) -> str | None:
        if not self.absent or (
            self._leaves_majority(self.absent) and self._system.has_failover_with(self._system.tuning)
        ):
            return None
        return f"{', '.join(self.absent)} may refuse to work with damaged data, and the others cannot serve alone"
