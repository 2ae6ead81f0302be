"""Decide which loopback address stands in for each address that the nodes and their clients use.

The nodes keep the commands, files and data of the test. A server that binds `0.0.0.0`, or its old address `10.0.0.2`,
gets an address such as `127.84.12.1` instead, and a connection to `10.0.0.2` is led there. Each node also has its
own `localhost`, so that a server of the reader's at `127.0.0.1` is out of reach.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from typing import NamedTuple

_BLOCK_PREFIX_LENGTH = 22
_BLOCK_SIZE = 1 << (32 - _BLOCK_PREFIX_LENGTH)
_MAX_HOSTS = _BLOCK_SIZE // 4
_FIRST_BLOCK = IPv4Address("127.2.0.0")
_LAST_BLOCK = IPv4Address("127.254.0.0")


class Host(NamedTuple):
    """The loopback addresses of a node, or of the clients.

    `public` stands for the node's address and for `0.0.0.0`, `local` for `127.0.0.1`, and `ipv6` for `::1`. A server
    may bind all three with the same port.
    """

    public: IPv4Address
    local: IPv4Address
    ipv6: IPv4Address


def choose_block(used: Collection[IPv4Address | IPv6Address]) -> IPv4Network:
    """Return a range of loopback addresses without a `used` one. It is random, since two scripts may start at once."""
    while True:
        first = random.randrange(int(_FIRST_BLOCK), int(_LAST_BLOCK), _BLOCK_SIZE)
        block = IPv4Network((first, _BLOCK_PREFIX_LENGTH))
        if not any(address in block for address in used):
            return block


class AddressMap:
    """The stand-ins in `block` for nodes that had the `addresses`. `nodes` has a host for each, in the same order."""

    def __init__(self, block: IPv4Network, addresses: Sequence[IPv4Address]) -> None:
        self.block = block
        *self.nodes, clients = (
            Host(block[number], block[_MAX_HOSTS + number], block[2 * _MAX_HOSTS + number])
            for number in range(1, len(addresses) + 2)
        )
        # The address of a lone node may be 127.0.0.1, and its clients must find it there.
        self.clients = self.nodes[0] if len(self.nodes) == 1 else clients
        self._public: dict[IPv4Address | IPv6Address, IPv4Address] = {
            address: self.nodes[index].public for index, address in enumerate(addresses) if not address.is_loopback
        }

    def map_source(self, host: Host, address: IPv4Address | IPv6Address, is_ipv6_only: bool) -> IPv4Address | None:
        """Return what the host binds in place of the address, or None if the address is another node's."""
        if is_ipv6_only:
            return host.ipv6
        if address in self.block or address in self._public:
            stand_in = self._public.get(address, address)
            return next((own for own in host if own == stand_in), None)
        if address.is_loopback:
            return host.local if address.version == 4 else host.ipv6
        return host.public

    def map_destination(
        self, host: Host, address: IPv4Address | IPv6Address, is_bound: Callable[[IPv4Address], bool]
    ) -> IPv4Address | None:
        """Return what the host connects to in place of the address, or None if that is outside of the cluster.

        `is_bound` says whether a server has the port in question at a stand-in.
        """
        if address in self._public:
            return self._public[address]
        if address.is_unspecified:
            return host.public
        if not address.is_loopback:
            return None
        if isinstance(address, IPv4Address) and address in self.block and address not in (host.local, host.ipv6):
            return address

        local = host.ipv6 if address.version == 6 or address == host.ipv6 else host.local
        # A server that has asked for all addresses also answers at `localhost`.
        return host.public if is_bound(host.public) and not is_bound(local) else local
