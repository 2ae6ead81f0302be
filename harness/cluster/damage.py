"""The nodes that `wipe` or `damage` has hit: start them again, and follow whether they catch up.

A node may refuse damaged files at any later start, so it is excused until they are replaced. A wiped node has no such
files, and is excused only until it has caught up.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from splitbrain.harness.cluster.ledger import DATA_REPLACED, EXITS, LOGS, RECOVERY
from splitbrain.harness.cluster.membership import Members
from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.environments.base import Capability, Node, NodeObservation
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import NodeStatus
from splitbrain.harness.systems.support import find_lacking

PATIENCE_S = 10.0
"""How long a damaged node that keeps running gets to catch up, before it counts as refusing to work."""

_CATCH_UP_POLL_S = 0.25
_POLL_S = 0.1


class DamagedNodes:
    """The damaged nodes of one cluster."""

    def __init__(self, cluster: LiveNodes, members: Members) -> None:
        self._cluster = cluster
        self._environment = cluster.environment
        self._system = cluster.system
        self._members = members
        members.on_replaced = self._forget
        self._targets: dict[Node, int | None] = {}
        """The index that each node's log must reach. It is known once all other nodes have reported theirs."""
        self._caught_up: set[Node] = set()
        self._starting: set[Node] = set()
        self._repairs = 0
        self._wipe_ends = "it has caught up" if cluster.has_status else "it has answered a client"
        self.unverified_nodes: frozenset[Node] = frozenset()
        """The nodes that may not have caught up, which the harness cannot tell if the adapter has no `status`."""
        self.absent: Collection[Node] = ()
        """The nodes without which the healed cluster had to do."""
        self.failure: EnvironmentFailure | None = None
        """Why the last attempt to start a node has failed."""

    @property
    def unrecovered_nodes(self) -> frozenset[Node]:
        """The nodes that have not caught up, or are down again."""
        return frozenset(self._targets.keys() - self._caught_up)

    def restart(self, node: Node, is_empty: bool, must_recover: bool = False) -> None:
        """Excuse the node, and start it in the background: its setup commands may need other nodes."""
        self._targets[node] = None
        self._caught_up.discard(node)
        self._starting.add(node)
        self.unverified_nodes |= set() if self._cluster.has_status else {node}
        self._environment.spawn(self._start(node, is_empty, (EXITS, LOGS) if must_recover else (EXITS, LOGS, RECOVERY)))

    async def _start(self, node: Node, is_empty: bool, checks: Sequence[str]) -> None:
        cluster = self._cluster
        while node in self._starting:
            try:
                if is_empty:
                    await cluster.ledger.withdraw(node, DATA_REPLACED)
                    await cluster.ledger.excuse(node, checks, "its data was wiped", until=self._wipe_ends)
                    if not cluster.ledger.is_down(node):  # an earlier attempt has failed halfway
                        await cluster.kill(node)
                    await cluster.programs.clear(node)  # of what an earlier attempt has left
                    await cluster.programs.prepare(node)
                else:
                    await cluster.ledger.excuse(node, checks, "its data was damaged", until=DATA_REPLACED)
                await cluster.start(node)
            except EnvironmentFailure as failure:
                self.failure = failure
                await self._environment.sleep(10 * _POLL_S)
            else:
                self._starting.remove(node)
        self.failure = self.failure if self._starting else None
        if is_empty:
            await self._wait_until_caught_up(node)

    async def _wait_until_caught_up(self, node: Node) -> None:
        """End the excuse of a wiped node then. An open port proves nothing, so without `status` it must also answer."""
        cluster = self._cluster
        environment = self._environment
        started_ns = self._environment.now_ns()
        while node in self._targets and node not in self._starting:
            with suppress(EnvironmentFailure):  # the next fault, or the final phase, reports it
                nodes = await cluster.on_all(environment.nodes, cluster.observe_node)
                running = [name for name, seen in nodes.items() if seen.pid is not None and not seen.paused]
                asked = [name for name in running if node in running and name not in cluster.list_unreachable()]
                statuses = await cluster.statuses(asked)
                self.observe(nodes, statuses)
                # If nodes report no log index, there is no need to hear from those that are down.
                has_no_index = len(statuses) > 1 and not any(status.last for status in statuses.values())
                is_ready = node in self._caught_up or (has_no_index and self._is_serving(statuses.get(node), 0))
                if is_ready and (cluster.has_status or cluster.served_ns.get(node, 0) > started_ns):
                    await cluster.ledger.withdraw(node, self._wipe_ends)
                    if node in self._caught_up:
                        if node not in cluster.ledger.list_excused(EXITS):  # it may have been damaged meanwhile
                            self._targets.pop(node, None)
                        return
            await environment.sleep(_CATCH_UP_POLL_S if cluster.has_status else _POLL_S)

    async def _forget(self, node: Node) -> None:
        self._targets.pop(node, None)
        self.unverified_nodes -= {node}
        for until in (DATA_REPLACED, self._wipe_ends):
            await self._cluster.ledger.withdraw(node, until)

    def observe(self, nodes: Mapping[Node, NodeObservation], statuses: Mapping[Node, NodeStatus]) -> None:
        """Take note of the nodes that have caught up."""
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
        """Return the nodes that need not recover, and do not answer, know no leader, or have a shorter log."""
        last = max((status.last for status in statuses.values()), default=0)
        return sorted(
            node
            for node in self._cluster.ledger.list_excused(RECOVERY)
            if not self._is_serving(statuses.get(node), last)
        )

    # -- replacement

    def repair(self, nodes: Collection[Node]) -> None:
        """Replace those of the nodes that do not catch up, in the background, if the system's members can change."""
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
        """Return why the cluster need not serve without its `absent` nodes; None if it must."""
        if not self.absent or (
            self._leaves_majority(self.absent) and self._system.has_failover_with(self._system.tuning)
        ):
            return None
        return (
            f"{', '.join(self.absent)} may refuse to work after a loss of data, and the other nodes cannot serve alone"
        )
