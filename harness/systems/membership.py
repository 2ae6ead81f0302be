"""The members of a cluster: their names, and how they are replaced.

A node is a machine with an address and files. The cluster member that runs there has its own name, because a member
that has lost its data must never rejoin under its old name. So `n3` is the first member on node n3, and `n3/2` the
second.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import System

_CHANGE_TIMEOUT_S = 4.0
_TRANSFER_TIMEOUT_S = 1.0
_RETRY_DELAY_S = 0.1


def member_node(member: str) -> Node:
    """Return the node at which a member runs."""
    return member.partition("/")[0]


def next_member_name(member: str) -> str:
    """Return the name of the next member at the same node."""
    node, _, number = member.partition("/")
    return f"{node}/{int(number or 1) + 1}"


class Members:
    """The members of one cluster; see `MemberActions`.

    Changes run in the background. They need a majority, and the nemesis must not wait for it, because the nemesis may
    first have to heal its own partition.
    """

    def __init__(self, environment: Environment, system: System) -> None:
        self._environment = environment
        self._system = system
        self._steps: Sequence[Collection[Node]] = ()
        self._vacant: set[Node] = set()
        self._attempts = 0
        self._is_changing = False
        self.failure: EnvironmentFailure | None = None

    def change(self, *steps: Collection[Node]) -> None:
        """Start changing the membership to each set of nodes in turn, in the background. Replaces earlier steps."""
        self._steps = steps
        if not self._is_changing:
            self._is_changing = True
            self._environment.spawn(self._run_steps())

    async def end(self, node: Node) -> None:
        """Kill the node's member, delete its data, and mark the node vacant, without reconfiguring the cluster."""
        # Mark the node first, or a triggered fault that ends meanwhile would restart the old member without its data.
        self._vacant.add(node)
        await self._environment.wipe(node)

    @property
    def is_complete(self) -> bool:
        """Whether every node has a member, and no change is in progress."""
        return not (self._is_changing or self._vacant)

    def is_vacant(self, node: Node) -> bool:
        """Return whether the node's member has been destroyed and has no replacement yet."""
        return node in self._vacant

    async def transfer(self, node: Node) -> bool:
        """Ask the leader to transfer leadership to the node's member, and return whether it agreed."""
        name, _ = self._environment.member(node)
        connections = self._environment.admin_connections
        return await connections.call_adapter(self._system.transfer, connections, name, _TRANSFER_TIMEOUT_S)

    async def _run_steps(self) -> None:
        """Apply the pending membership steps in order, retrying each until it succeeds or is replaced."""
        while steps := self._steps:
            if not await self._try_change(steps[0]):
                await self._environment.sleep(_RETRY_DELAY_S)
            elif self._steps is steps:
                self._steps = steps[1:]
        self._is_changing = False

    async def _try_change(self, nodes: Collection[Node]) -> bool:
        """Make one attempt to change the membership to these nodes, and return whether it succeeded.

        Vacant nodes among them are started first. After the change, the nodes that have left are wiped. An
        `EnvironmentFailure` is stored in `failure`, not raised.
        """
        environment, self.failure = self._environment, None
        try:
            for node in sorted(self._vacant.intersection(nodes)):
                await environment.start(node)
                self._vacant.remove(node)
            self._attempts += 1  # start at another node each time: a node may wrongly believe that it is the leader
            first = environment.nodes[self._attempts % len(environment.nodes)]
            members = dict(environment.member(node) for node in nodes)
            connections, change = environment.admin_connections, self._system.change_members
            if not await connections.call_adapter(change, connections, first, members, _CHANGE_TIMEOUT_S):
                return False
            for node in sorted(set(environment.nodes).difference(nodes, self._vacant)):
                await self.end(node)
        except EnvironmentFailure as failure:
            self.failure = failure
            return False
        return True
