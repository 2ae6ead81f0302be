"""Make sure that the nodes' addresses lead to their containers, and to nothing else.

`subnet.py free SUBNET` fails if this machine has a route into the subnet, and otherwise prints a gateway for it.
`subnet.py local SUBNET` fails unless this machine has that gateway's address.
"""

from __future__ import annotations

import socket
import sys
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

_MIN_PREFIX_LENGTH = 8
"""A shorter one belongs to the default route, or to the halves with which a VPN replaces that."""


def _list_routes() -> list[IPv4Network]:
    routes = []
    for row in Path("/proc/net/route").read_text(encoding="utf-8").splitlines()[1:]:
        _interface, destination, _gateway, _flags, _references, _uses, _metric, mask, *_ = row.split()
        routes.append(IPv4Network(f"{_decode(destination)}/{_decode(mask)}"))
    return [route for route in routes if route.prefixlen >= _MIN_PREFIX_LENGTH]


def _decode(hexadecimal: str) -> IPv4Address:
    return IPv4Address(socket.ntohl(int(hexadecimal, 16)))


def _is_own(address: IPv4Address) -> bool:
    try:
        socket.create_server((str(address), 0)).close()
    except OSError:
        return False
    return True


def main(question: str, subnet: IPv4Network) -> None:
    gateway = subnet[1]
    if question == "local":
        sys.exit(0 if _is_own(gateway) else 1)
    if any(map(subnet.overlaps, _list_routes())):
        sys.exit(1)
    print(gateway)


if __name__ == "__main__":
    main(sys.argv[1], IPv4Network(sys.argv[2]))
