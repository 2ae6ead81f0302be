"""Keep the script's processes on loopback, and away from the reader's servers and processes, without namespaces.

An address is replaced in the caller's memory before the kernel reads it, so a server is never exposed, even briefly.
"""

from __future__ import annotations

import errno
import os
import re
import socket
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import NamedTuple

from .loopback import AddressMap, Host
from .processes import inspecting, is_descendant, list_descendants
from .seccomp import Syscall
from .sockets import Listener, decode_address, list_listeners

FIRST_MARK = 7_000_000
"""node.sh marks the processes of a node with this number plus the node's index, as their limit on file locks.

Linux ignores that limit. Unlike a variable or a process group, it stays with every descendant.
"""

_IPV4_MAPPED = b"\0" * 10 + b"\xff\xff"
_ADDRESS_FIELDS: dict[int, slice] = {socket.AF_INET: slice(4, 8), socket.AF_INET6: slice(8, 24)}
"""Where `struct sockaddr_in` and `struct sockaddr_in6` have the address. Both begin with the family and the port."""
_MAX_SOCKET_ADDRESS_BYTES = 28
_MESSAGE_NAME = struct.Struct("PI")  # the start of struct msghdr: a pointer to the address, and its size
_MESSAGE_BYTES = 64  # struct mmsghdr
_MAX_MESSAGES = 1024
_PROTOCOLS = {b"TCP": "tcp", b"MPTCP": "tcp", b"UDP": "udp"}


class PortTakenError(Exception):
    """An error for a port on which a program of the reader's listens at all addresses, including the stand-ins."""

    def __init__(self, listener: Listener) -> None:
        super().__init__(listener)
        self.listener = listener


class _Endpoint(NamedTuple):
    """An argument of a call. `pointer` is where the caller's memory has the `size` bytes of the address."""

    address: IPv4Address | IPv6Address
    port: int
    pointer: int
    size: int


class Confinement:
    """The rules for the calls of `seccomp`. The owner keeps `foreign` up to date with the reader's listeners."""

    def __init__(self, addresses: AddressMap) -> None:
        self._addresses = addresses
        self._ipv6_only: set[int] = set()
        """The inodes of the sockets that have asked for IPV6_V6ONLY."""
        self.foreign: Sequence[Listener] = ()
        self.has_peer_traffic = False

    def decide(self, call: Syscall) -> int | None:
        """Change the call if necessary, and return the argument for its `finish`. Raises `PortTakenError`, OSError."""
        if call.name == "kill":
            return _check_signal(call.read_integer(0))
        try:
            with inspecting(call.thread):
                return self._decide_on_socket(call)
        except FileNotFoundError:
            return errno.EBADF

    def _decide_on_socket(self, call: Syscall) -> int | None:
        if call.name == "setsockopt":
            return self._set_option(call)
        if call.name == "listen":
            _bind_unless_bound(call, self._find_host(call).public)
            return None
        for endpoint in _read_endpoints(call):
            redirect = self._redirect_source if call.name == "bind" else self._redirect_destination
            if error := redirect(call, endpoint):
                return error
        return None

    def _set_option(self, call: Syscall) -> int | None:
        """Only pretend to set IPV6_V6ONLY. IPv6 has a single loopback address, so all stand-ins are of IPv4."""
        if (call.read_integer(1), call.read_integer(2)) != (socket.IPPROTO_IPV6, socket.IPV6_V6ONLY):
            return None
        inode = call.locate_descriptor().stat().st_ino
        if any(call.read(call.arguments[3], struct.calcsize("i"))):
            self._ipv6_only.add(inode)
            return 0
        self._ipv6_only.discard(inode)
        return None

    def _redirect_source(self, call: Syscall, endpoint: _Endpoint) -> int | None:
        is_ipv6_only = call.locate_descriptor().stat().st_ino in self._ipv6_only
        stand_in = self._addresses.map_source(self._find_host(call), endpoint.address, is_ipv6_only)
        if stand_in is None:
            return errno.EADDRNOTAVAIL
        self._require_free(_find_protocol(call), endpoint.port)
        _replace_address(call, endpoint, stand_in)
        return None

    def _redirect_destination(self, call: Syscall, endpoint: _Endpoint) -> int | None:
        host = self._find_host(call)
        protocol = _find_protocol(call)

        def is_bound(address: IPv4Address) -> bool:
            listeners = list_listeners([protocol] if protocol else [])
            return any((each.address, each.port) == (address, endpoint.port) for each in listeners)

        stand_in = self._addresses.map_destination(host, endpoint.address, is_bound)
        if stand_in is None:
            return errno.ENETUNREACH
        self._require_free(protocol, endpoint.port)
        _replace_address(call, endpoint, stand_in)

        is_remote = stand_in not in host
        self.has_peer_traffic |= is_remote and host != self._addresses.clients
        # By itself, `connect` would take 127.0.0.1 as the source, and `sendto` would listen on all addresses.
        if is_remote or call.name != "connect":
            _bind_unless_bound(call, host.public)
        return None

    def _require_free(self, protocol: str | None, port: int) -> None:
        for listener in self.foreign:
            if listener.address.is_unspecified and (listener.protocol, listener.port) == (protocol, port):
                raise PortTakenError(listener)

    def _find_host(self, call: Syscall) -> Host:
        limits = Path(f"/proc/{call.thread}/limits").read_text(encoding="ascii")
        mark = re.search(r"Max file locks +(\d+)", limits)
        nodes = dict(enumerate(self._addresses.nodes, FIRST_MARK))
        return nodes.get(int(mark[1]) if mark else 0, self._addresses.clients)


def _check_signal(target: int) -> int | None:
    """Hide the reader's processes from `kill`. Saved data may have a stale process ID, and a set-up may run `pkill`."""
    if target == 0:  # the caller's own group
        return None
    is_ours = is_descendant(target) if target > 0 else any(each.group == -target for each in list_descendants())
    return None if is_ours else errno.ESRCH


def _read_endpoints(call: Syscall) -> Iterator[_Endpoint]:
    """Yield the call's addresses of IPv4 and IPv6."""
    for pointer, size in _locate_addresses(call):
        content = call.read(pointer, min(size, _MAX_SOCKET_ADDRESS_BYTES)) if pointer and size > 0 else b""
        field = _ADDRESS_FIELDS.get(int.from_bytes(content[:2], "little"))
        if field is not None and len(content) >= field.stop:
            port = int.from_bytes(content[2:4], "big")
            yield _Endpoint(decode_address(content[field]), port, pointer + field.start, field.stop - field.start)


def _locate_addresses(call: Syscall) -> list[tuple[int, int]]:
    """Return the pointer to each `struct sockaddr` of the call, with its size."""
    if call.name in ("bind", "connect"):
        return [(call.arguments[1], call.read_integer(2))]
    if call.name == "sendto":
        return [(call.arguments[4], call.read_integer(5))]
    count = min(call.read_integer(2), _MAX_MESSAGES) if call.name == "sendmmsg" else 1
    headers = (call.read(call.arguments[1] + index * _MESSAGE_BYTES, _MESSAGE_NAME.size) for index in range(count))
    return [_MESSAGE_NAME.unpack(header) for header in headers]


def _replace_address(call: Syscall, endpoint: _Endpoint, address: IPv4Address) -> None:
    call.write(endpoint.pointer, (_IPV4_MAPPED + address.packed)[-endpoint.size :])


def _find_protocol(call: Syscall) -> str | None:
    name = os.getxattr(call.locate_descriptor(), "system.sockprotoname")  # such as `TCPv6`, and a NUL
    return _PROTOCOLS.get(name.rstrip(b"v6\0"))


def _bind_unless_bound(call: Syscall, address: IPv4Address) -> None:
    """Give a socket without an address this one. Where that is forbidden, the supervisor notices an exposed socket."""
    with suppress(OSError), call.copy_socket() as copy:
        if copy.family in _ADDRESS_FIELDS and copy.getsockname()[1] == 0:
            copy.bind((str(address) if copy.family == socket.AF_INET else f"::ffff:{address}", 0))
