"""Find free subnets for a run's network, avoiding those that this machine already routes."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv4Network
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from docker import DockerClient

_SUBNET_ATTEMPTS = 8
_SUBNET_POOLS = tuple(map(IPv4Network, ("10.213.0.0/16", "172.28.0.0/14", "192.168.128.0/17")))
_SUBNET_BITS = 24


def candidate_subnets(client: DockerClient) -> list[IPv4Network]:
    """Return several candidates, since another harness may take the first."""
    taken = _read_routed_networks()
    for network in client.networks.list():
        for pool in (network.attrs["IPAM"] or {}).get("Config") or []:
            if ":" not in pool.get("Subnet", ":"):
                taken.append(IPv4Network(pool["Subnet"]))
    return list(islice(free_subnets(taken), _SUBNET_ATTEMPTS))


def free_subnets(taken: Iterable[IPv4Network]) -> Iterator[IPv4Network]:
    """Return the private /24 networks that overlap none of `taken`, in a fixed order."""
    used = tuple(taken)
    for pool in _SUBNET_POOLS:
        for subnet in pool.subnets(new_prefix=_SUBNET_BITS):
            if not any(subnet.overlaps(network) for network in used):
                yield subnet


def is_routed(address: str) -> bool:
    """Return whether this machine has a specific route to the address. The default route could lead to any host."""
    return any(IPv4Address(address) in network for network in _read_routed_networks())


def _read_routed_networks() -> list[IPv4Network]:
    return parse_routed_networks(Path("/proc/net/route").read_text(encoding="ascii"))


def parse_routed_networks(table: str) -> list[IPv4Network]:
    """Return the networks in the text of /proc/net/route, without the default route."""
    networks = []
    for line in table.splitlines()[1:]:
        fields = line.split()
        network = IPv4Network((_parse_hex_address(fields[1]), _parse_hex_address(fields[7])), strict=False)
        if network.prefixlen > 0:
            networks.append(network)
    return networks


def _parse_hex_address(hexadecimal: str) -> str:
    """Return the dotted form of an address that the kernel printed as a number in host byte order."""
    return socket.inet_ntoa(struct.pack("=L", int(hexadecimal, 16)))
