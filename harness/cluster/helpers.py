"""Cut nodes off from the helper services of a deployment, and let them exit for that reason.

Many programs exit by design when they lose their coordination service, and rely on being started again.
"""

from __future__ import annotations

from collections.abc import Collection

from splitbrain.harness.cluster.ledger import DELIBERATE_SIGNALS, EXITS
from splitbrain.harness.cluster.membership import Members
from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.environments.base import Deployment, Node
from splitbrain.harness.errors import EnvironmentFailure

_REASON = "it was cut off from a helper"
_HEALED = "the partition is healed"
_AFTERMATH_S = 2.0
"""How long after the heal a node may still exit, because a request times out or it learns of its expired session."""
_POLL_S = 0.2


class HelperLinks:
    """The links between the nodes and the helpers. Only a `Deployment` has any."""

    def __init__(self, nodes: LiveNodes, members: Members) -> None:
        self._nodes = nodes
        self._members = members
        self._deployment = nodes.environment if isinstance(nodes.environment, Deployment) else None
        self._exit_counts: dict[Node, int] = {}
        """How often each node that is cut off had exited before."""
        self._revivals = 0

    @property
    def names(self) -> tuple[str, ...]:
        return self._deployment.list_helpers() if self._deployment else ()

    async def cut(self, helpers: Collection[str], deaf: Collection[Node], mute: Collection[Node]) -> None:
        """See `Deployment.cut_helpers`."""
        if self._deployment is None:
            raise EnvironmentFailure(f"the nodes of {self._nodes.environment.name} have no helpers")

        async def excuse(node: Node) -> None:
            await self._nodes.ledger.excuse(node, (EXITS,), _REASON, _HEALED, signals=DELIBERATE_SIGNALS)
            self._exit_counts[node] = self._count_exits(node)

        await self._nodes.on_all(sorted({*deaf, *mute}), excuse)
        await self._deployment.cut_helpers(helpers, deaf, mute)

    async def heal(self) -> None:
        """Restore the links. A node keeps its excuse only if it has lost packets of a helper on which it depends."""
        if self._deployment is None:
            return
        environment = self._nodes.environment
        ledger = self._nodes.ledger
        dependencies = await environment.on_all([*self._exit_counts], self._deployment.list_dependencies)
        await self._deployment.cut_helpers((), (), ())
        for node in dependencies:
            exit_count = self._exit_counts.pop(node)
            missed = [dependency for dependency in dependencies[node] if dependency.dropped]
            if not missed:
                ledger.retract(node, _HEALED)
                continue
            if not any(dependency.is_declared for dependency in missed):
                ledger.retract_signals(node, _HEALED)  # it may merely push metrics
            await ledger.withdraw(node, _HEALED, _AFTERMATH_S)
            self._revivals += 1
            environment.spawn(self._revive(node, exit_count))

    async def finish(self) -> None:
        """Wait until no node can exit because of a healed partition, and all that have done so run again."""
        while self._revivals:
            await self._nodes.environment.sleep(_POLL_S)

    async def _revive(self, node: Node, exit_count: int) -> None:
        """Start the node after each new exit in the aftermath, unless another fault keeps it down."""
        nodes = self._nodes
        environment = self._nodes.environment
        end_ns = environment.now_ns() + int(_AFTERMATH_S * 1e9)
        is_last = False
        try:
            while not is_last:
                is_last = environment.now_ns() >= end_ns
                await nodes.exits.poll_node(node)
                previous = exit_count
                exit_count = self._count_exits(node)
                if exit_count > previous and not nodes.ledger.is_down(node) and not self._members.is_vacant(node):
                    await nodes.start(node)
                await environment.sleep(_POLL_S)
        finally:
            self._revivals -= 1

    def _count_exits(self, node: Node) -> int:
        return sum(node_exit.node == node for node_exit in self._nodes.exits.seen)
