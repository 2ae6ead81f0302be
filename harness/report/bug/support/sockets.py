"""List the sockets on which anything listens in this network namespace, and find out which are the script's."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple

from .processes import Process, inspecting, list_descendants

_TCP_LISTEN = "0A"


class Listener(NamedTuple):
    """A TCP socket that accepts connections, or a UDP socket that has a port. `protocol` is `tcp` or `udp`."""

    protocol: str
    address: IPv4Address | IPv6Address
    port: int
    inode: int

    def __str__(self) -> str:
        host = f"[{self.address}]" if self.address.version == 6 else self.address
        return f"{host}:{self.port} ({self.protocol.upper()})"


def decode_address(packed: bytes) -> IPv4Address | IPv6Address:
    """Return the address with these bytes, and `::ffff:127.0.0.1` as `127.0.0.1`."""
    address = ip_address(packed)
    return getattr(address, "ipv4_mapped", None) or address


def list_listeners(protocols: Sequence[str] = ("tcp", "udp")) -> list[Listener]:
    """Return the listeners of IPv4 and IPv6. Raises OSError."""
    listeners: list[Listener] = []
    for protocol in protocols:
        listeners += _read_table(protocol, protocol)
        with suppress(FileNotFoundError):  # the kernel has no IPv6
            listeners += _read_table(protocol, f"{protocol}6")
    return listeners


def _read_table(protocol: str, name: str) -> Iterator[Listener]:
    for row in Path("/proc/net", name).read_text(encoding="ascii").splitlines()[1:]:
        _slot, local, _remote, state, _queues, _timer, _retransmits, _user, _timeout, inode, *_ = row.split()
        if protocol == "udp" or state == _TCP_LISTEN:
            host, port = local.split(":")
            # The table has an address as numbers of 32 bits, each in the machine's byte order.
            words = [struct.pack("=I", word) for (word,) in struct.iter_unpack(">I", bytes.fromhex(host))]
            yield Listener(protocol, decode_address(b"".join(words)), int(port, 16), int(inode))


def find_owners() -> dict[int, Process]:
    """Return the descendant of this process that holds each socket, by the socket's inode."""
    owners = {}
    for process in list_descendants():
        with suppress(OSError), inspecting(process.pid):  # it may have ended
            for descriptor in os.scandir(f"/proc/{process.pid}/fd"):
                with suppress(FileNotFoundError):  # it has just been closed
                    target = os.readlink(descriptor)
                    if target.startswith("socket:["):
                        owners[int(target[len("socket:[") : -1])] = process
    return owners
