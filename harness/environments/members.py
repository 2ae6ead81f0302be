"""The members of a cluster: what they are called, and how one takes the place of another.

A node is a place: a machine with an address and files. The member of the cluster that runs there has a name of its own,
since a member that has lost its data must never come back under its old name. So `n3` is the first member at the node
n3, and `n3/2` the second.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import System

_CHANGE_S = 4.0
_TRANSFER_S = 1.0
_PAUSE_S = 0.1


def node_of(member: str) -> Node:
    """Return the node at which a member runs."""
    return member.partition("/")[0]


def successor(member: str) -> str:
    """Return the name of the next member at the same node."""
    node, _, number = member.partition("/")
    return f"{node}/{int(number or 1) + 1}"


class Members:
    """The members of one cluster; see `MemberActions`.

    Changes are carried out in the background. The nemesis must not wait for the majority that they need, because it may
    be its own partition that has to end first.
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
        self._steps = steps
        if not self._is_changing:
            self._is_changing = True
            self._environment.spawn(self._keep_changing())

    async def end(self, node: Node) -> None:
        self._vacant.add(node)  # first, or a strike that ends meanwhile would start the old member without its data
        await self._environment.wipe(node)

    def is_vacant(self, node: Node) -> bool:
        return node in self._vacant

    async def transfer(self, node: Node) -> bool:
        name, _ = self._environment.member(node)
        return await self._system.transfer(self._environment.operator, name, _TRANSFER_S)

    async def _keep_changing(self) -> None:
        while steps := self._steps:
            if not await self._change(steps[0]):
                await self._environment.sleep(_PAUSE_S)
            elif self._steps is steps:
                self._steps = steps[1:]
        self._is_changing = False

    async def _change(self, nodes: Collection[Node]) -> bool:
        """Return whether the cluster now consists of these nodes."""
        environment, self.failure = self._environment, None
        try:
            for node in sorted(self._vacant.intersection(nodes)):
                await environment.start(node)
                self._vacant.remove(node)
            self._attempts += 1  # ask another node each time, even one that wrongly believes to lead
            first = environment.nodes[self._attempts % len(environment.nodes)]
            members = dict(environment.member(node) for node in nodes)
            if not await self._system.change_members(environment.operator, first, members, _CHANGE_S):
                return False
            for node in sorted(set(environment.nodes).difference(nodes, self._vacant)):
                await self.end(node)
        except EnvironmentFailure as failure:
            self.failure = failure
            return False
        return True
