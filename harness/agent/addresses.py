"""The IP addresses of this machine. A node may talk to its peers from any of them, not only from the one they know."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple

from .netlink import DUMP, attributes, dumped, message

_RTM_GETADDR = 22
_IFADDRMSG = struct.Struct("=4xI")  # struct ifaddrmsg; at its end the index of the device
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_ANSWER_TIMEOUT_S = 5.0


class Addresses(NamedTuple):
    """All addresses but those of loopback, and the routable IPv6 ones on the device by which peers know the node."""

    every: tuple[str, ...] = ()
    dual_stack: tuple[str, ...] = ()


def own_addresses(known_as: str) -> Addresses:
    """Return the addresses in this network namespace. Raises OSError."""
    devices = {str(address): device for device, address in _assigned() if not address.is_loopback}
    beside = [address for address, device in devices.items() if device == devices.get(known_as)]
    return Addresses(tuple(devices), tuple(filter(is_routable_ipv6, beside)))


def is_ipv6(address: str) -> bool:
    return ":" in address


def is_routable_ipv6(address: str) -> bool:
    """Return whether somebody has configured this IPv6 address. Every device gets a link-local one unasked."""
    return is_ipv6(address) and not IPv6Address(address).is_link_local


def _assigned() -> Iterator[tuple[int, IPv4Address | IPv6Address]]:
    """Yield each address with the index of its device (rtnetlink(7))."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.settimeout(_ANSWER_TIMEOUT_S)
        kernel.sendto(message(_RTM_GETADDR, DUMP, _IFADDRMSG.pack(0)), (0, 0))
        for reply in dumped(kernel):
            if reply[0] in (socket.AF_INET, socket.AF_INET6):
                found = {kind: reply[start:end] for kind, start, end in attributes(reply, _IFADDRMSG.size)}
                # On a point-to-point link, IFA_ADDRESS is the other end.
                yield _IFADDRMSG.unpack_from(reply)[0], ip_address(found.get(_IFA_LOCAL) or found[_IFA_ADDRESS])
