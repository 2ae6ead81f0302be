"""Cut nodes off from the helper services of a deployment, and let them exit for that reason.

Many programs exit by design when they lose their coordination service, and rely on being started again. But a node
may also connect to a helper just to push metrics. So only a declared dependency excuses an exit, or even an abort or a
panic. Any other connection is a reason for doubt, and explains no crash.
"""

from __future__ import annotations

from collections.abc import Collection

from splitbrain.harness.cluster.ledger import DELIBERATE_SIGNALS, EXITS
from splitbrain.harness.cluster.membership import Members
from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.environments.base import Helpers, Node
from splitbrain.harness.errors import EnvironmentFailure

_HEALED = "the partition is healed"
_AFTERMATH_S = 2.0
"""How long after the heal a node may still exit, because a request times out or it learns of its expired session."""
_POLL_S = 0.2


class HelperLinks:
    """The links between the nodes and the helpers."""

    def __init__(self, nodes: LiveNodes, members: Members) -> None:
        self._nodes = nodes
        self._members = members
        self._exit_counts: dict[Node, int] = {}
        """How often each node that is cut off had exited before."""
        self._reasons: dict[Node, dict[str, str]] = {}
        """For each node that is cut off, the reason of its excuse or doubt about each helper."""
        self._revivals = 0

    @property
    def _deployment(self) -> Helpers | None:
        return self._nodes.environment.helpers

    @property
    def names(self) -> tuple[str, ...]:
        return self._deployment.list_separable() if self._deployment else ()

    async def cut(self, helpers: Collection[str], deaf: Collection[Node], mute: Collection[Node]) -> None:
        """See `Helpers.cut`."""
        deployment = self._deployment
        if deployment is None:
            raise EnvironmentFailure(f"the nodes of {self._nodes.environment.name} have no helpers")

        async def excuse(node: Node) -> None:
            declared = {each.helper for each in await deployment.list_dependencies(node) if each.is_declared}
            self._reasons[node] = {name: await self._excuse(node, name, name in declared) for name in helpers}
            self._exit_counts[node] = self._count_exits(node)

        await self._nodes.on_all(sorted({*deaf, *mute}), excuse)
        await deployment.cut(helpers, deaf, mute)

    async def _excuse(self, node: Node, helper: str, is_declared: bool) -> str:
        """Begin the node's excuse, or its doubt, for being cut off from the helper. Return the reason."""
        ledger = self._nodes.ledger
        reason = f"it was cut off from the helper {helper}"
        if is_declared:
            await ledger.excuse(node, (EXITS,), reason, _HEALED, signals=DELIBERATE_SIGNALS)
        else:
            reason += f"; if it needs {helper}, list that in its `depends_on`, and otherwise in `reachable`"
            await ledger.excuse(node, (EXITS,), reason, _HEALED, is_certain=False, signals=())
        return reason

    async def heal(self) -> None:
        """Restore the links. A node keeps an excuse or a doubt only if it has lost packets of that helper."""
        if self._deployment is None:
            return
        environment = self._nodes.environment
        ledger = self._nodes.ledger
        dependencies = await environment.on_all([*self._exit_counts], self._deployment.list_dependencies)
        await self._deployment.cut((), (), ())
        for node in dependencies:
            exit_count = self._exit_counts.pop(node)
            reasons = self._reasons.pop(node)
            missed = reasons.keys() & {dependency.helper for dependency in dependencies[node] if dependency.dropped}
            for helper in reasons.keys() - missed:
                ledger.retract(node, reasons[helper])
            if not missed:
                continue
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
