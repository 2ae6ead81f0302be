"""Map IP addresses to nodes. A partition must block every address of a node, or packets take another route."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from splitbrain.harness.agent.local_addresses import Addresses
from splitbrain.harness.environments.base import Node


class AddressBook:
    """The `primary` address of each node, and the addresses `discovered` on its machine.

    An address that several machines have, such as that of Docker's bridge, identifies none of them.
    """

    def __init__(self, primary: Mapping[Node, str], discovered: Mapping[Node, Addresses]) -> None:
        self._primary, self._discovered = primary, discovered
        machine_counts = Counter(address for addresses in discovered.values() for address in addresses.every)
        self._owners = {
            address: node
            for node, addresses in discovered.items()
            for address in addresses.every
            if machine_counts[address] == 1
        }
        self._owners |= {address: node for node, address in primary.items()}

    def source_addresses(self, nodes: Collection[Node]) -> list[str]:
        """Return every address from which packets of these nodes may come."""
        secondary = (address for address, owner in self._owners.items() if owner in nodes)
        return sorted({*(self._primary[node] for node in nodes), *secondary})

    def probe_addresses(self, node: Node) -> list[str]:
        """Return the addresses to which probes for the node are sent."""
        dual_stack = self._discovered.get(node, Addresses()).dual_stack
        return [self._primary[node], *(address for address in dual_stack if address in self._owners)]

    def owners(self, addresses: Collection[str]) -> set[Node]:
        """Return the nodes that have any of these addresses."""
        return {self._owners[address] for address in addresses if address in self._owners}
