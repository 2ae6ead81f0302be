"""Find the TCP sockets on which a container listens, in the table of the kernel."""

from __future__ import annotations

import re
import struct
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple

READ_SOCKETS = ("sh", "-c", "cat /proc/net/tcp*")
"""Prints the table for `parse_sockets`. A kernel without IPv6 has no tcp6."""
_LISTENING = r"(?m)^ *\d+: (\w+):(\w+) \S+ 0A "
"""The address and the port in `  0: 0100007F:1F90 00000000:0000 0A `, which is a listener on 127.0.0.1:8080."""
_DOCKER_RESOLVER = IPv4Address("127.0.0.11")


class Socket(NamedTuple):
    address: IPv4Address | IPv6Address
    port: int

    def __str__(self) -> str:
        host = f"[{self.address}]" if self.address.version == 6 else self.address
        return f"{host}:{self.port}"


def parse_sockets(table: str) -> set[Socket]:
    """Return the listening sockets in the output of `READ_SOCKETS`, except that of Docker's resolver."""
    sockets = set()
    for hex_address, hex_port in re.findall(_LISTENING, table):
        words = [int(word, 16) for word in re.findall(".{8}", hex_address)]
        address = ip_address(struct.pack(f"={len(words)}L", *words))
        if isinstance(address, IPv6Address) and address.ipv4_mapped:
            address = address.ipv4_mapped
        if address != _DOCKER_RESOLVER:
            sockets.add(Socket(address, int(hex_port, 16)))
    return sockets
