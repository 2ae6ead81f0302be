"""Replace name resolution. The only known names are the nodes' names and `localhost`."""

from __future__ import annotations

import _socket
import os
from _socket import AF_INET, SOCK_DGRAM, SOCK_STREAM
from typing import Any

from . import channel as channel
from .endpoints import LOOPBACK, Address
from .protocol import ANY_HOST

_own_name = "localhost"
_addresses = {"localhost": LOOPBACK, "": ANY_HOST, "<broadcast>": "255.255.255.255"}


def resolve(host: object) -> str:
    """Return the address of a host that is given by its name or its address."""
    channel.require_node()
    if not isinstance(host, str | bytes | bytearray):
        raise TypeError(f"str, bytes or bytearray expected, not {type(host).__name__}")
    name = str(host) if isinstance(host, str) else host.decode()
    try:
        return _addresses.get(name) or _socket.inet_ntoa(_socket.inet_aton(name))
    except OSError:
        raise _socket.gaierror(_socket.EAI_NONAME, "Name or service not known") from None


def _get_address_info(
    host: str | bytes | None,
    port: str | bytes | int | None,
    family: int = 0,
    type: int = 0,  # noqa: A002
    proto: int = 0,
    flags: int = 0,
) -> list[tuple[Any, ...]]:
    if family not in (0, AF_INET):
        raise _socket.gaierror(_socket.EAI_ADDRFAMILY, "Address family for hostname not supported")
    if (host is None and port is None) or (flags & _socket.AI_NUMERICHOST and host in _addresses):
        raise _socket.gaierror(_socket.EAI_NONAME, "Name or service not known")
    address = resolve(host or (ANY_HOST if flags & _socket.AI_PASSIVE else LOOPBACK)), _resolve_port(port)
    return [
        (AF_INET, kind, protocol, "", address)
        for kind, protocol in ((SOCK_STREAM, _socket.IPPROTO_TCP), (SOCK_DGRAM, _socket.IPPROTO_UDP))
        if type in (0, kind) and proto in (0, protocol)
    ]


def _resolve_port(port: str | bytes | int | None) -> int:
    try:
        return int(port or 0)
    except ValueError:
        raise _socket.gaierror(_socket.EAI_SERVICE, "Servname not supported for ai_socktype") from None


def _look_up_host(host: str) -> tuple[str, list[str], list[str]]:
    address = resolve(host)
    return next((name for name in _addresses if _addresses[name] == address and name), address), [], [address]


def _get_name_info(address: Address, flags: int) -> tuple[str, str]:
    return address[0] if flags & _socket.NI_NUMERICHOST else _look_up_host(address[0])[0], str(address[1])


def _get_own_name() -> str:
    channel.require_node()
    return _own_name


def install() -> None:
    vars(_socket).update(
        getaddrinfo=_get_address_info,
        getnameinfo=_get_name_info,
        gethostname=_get_own_name,
        gethostbyname=resolve,
        gethostbyname_ex=_look_up_host,
        gethostbyaddr=_look_up_host,
    )
    system, _, release, version, machine = os.uname()
    vars(os)["uname"] = lambda: os.uname_result((system, _own_name, release, version, machine))


def start(name: str, addresses: dict[str, str]) -> None:
    global _own_name
    _own_name = name
    _addresses.update(addresses)
