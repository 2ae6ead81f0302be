"""Which IP addresses belong to which node. A partition must cut all of them, or packets take another way."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from splitbrain.harness.agent.addresses import Addresses
from splitbrain.harness.environments.base import Node


class AddressBook:
    """The address by which each node is `known`, and those that were `found` on its machine.

    An address that several machines have, such as that of Docker's bridge, identifies none of them.
    """

    def __init__(self, known: Mapping[Node, str], found: Mapping[Node, Addresses]) -> None:
        self._known, self._found = known, found
        holders = Counter(address for own in found.values() for address in own.every)
        self._owners = {address: node for node, own in found.items() for address in own.every if holders[address] == 1}
        self._owners |= {address: node for node, address in known.items()}

    def of(self, nodes: Collection[Node]) -> list[str]:
        """Return every address from which packets of these nodes may come."""
        others = (address for address, owner in self._owners.items() if owner in nodes)
        return sorted({*(self._known[node] for node in nodes), *others})

    def probed(self, node: Node) -> list[str]:
        """Return the addresses to which probes for the node are sent."""
        dual_stack = self._found.get(node, Addresses()).dual_stack
        return [self._known[node], *(address for address in dual_stack if address in self._owners)]

    def owners(self, addresses: Collection[str]) -> set[Node]:
        return {self._owners[address] for address in addresses if address in self._owners}
