"""The IP addresses of this machine. A node may send to its peers from any of them, not only its primary address."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple

from .netlink import DUMP, encode_message, parse_attributes, receive_dump

_RTM_GETADDR = 22
_IFADDRMSG = struct.Struct("=4xI")  # struct ifaddrmsg; at its end the index of the device
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_REPLY_TIMEOUT_S = 5.0


class Addresses(NamedTuple):
    """The addresses of a machine.

    `every` lists all non-loopback addresses. `dual_stack` lists the routable IPv6 addresses on the device that has the
    node's primary address.
    """

    every: tuple[str, ...] = ()
    dual_stack: tuple[str, ...] = ()


def find_local_addresses(primary_address: str) -> Addresses:
    """Return the addresses in this network namespace. Raises OSError."""
    devices = {str(address): device for device, address in _list_assigned_addresses() if not address.is_loopback}
    same_device = [address for address, device in devices.items() if device == devices.get(primary_address)]
    return Addresses(tuple(devices), tuple(filter(is_routable_ipv6, same_device)))


def is_ipv6(address: str) -> bool:
    return ":" in address


def is_routable_ipv6(address: str) -> bool:
    """Return whether this is an IPv6 address other than a link-local one, which every device gets automatically."""
    return is_ipv6(address) and not IPv6Address(address).is_link_local


def _list_assigned_addresses() -> Iterator[tuple[int, IPv4Address | IPv6Address]]:
    """Yield each address with the index of its device (rtnetlink(7))."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.settimeout(_REPLY_TIMEOUT_S)
        kernel.sendto(encode_message(_RTM_GETADDR, DUMP, _IFADDRMSG.pack(0)), (0, 0))
        for reply in receive_dump(kernel):
            if reply[0] in (socket.AF_INET, socket.AF_INET6):
                values = {kind: reply[start:end] for kind, start, end in parse_attributes(reply, _IFADDRMSG.size)}
                # On a point-to-point link, IFA_ADDRESS is the other end.
                yield _IFADDRMSG.unpack_from(reply)[0], ip_address(values.get(_IFA_LOCAL) or values[_IFA_ADDRESS])
