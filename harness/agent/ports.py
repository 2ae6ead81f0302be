"""Who listens on a TCP port of this machine: what can be seen of a service from outside, whatever its programs do."""

from __future__ import annotations

import os
import socket
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import takewhile
from pathlib import Path

from .measurements import Listener
from .netlink import DUMP, dumped, message
from .process import ProcessState, all_pids, state_of

_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_LISTENING = 1 << 10  # TCP_LISTEN, as a set of states
_REQUEST = struct.Struct("=BBxxI48x")  # struct inet_diag_req_v2: family, protocol, states, no address
_SOCKET = struct.Struct("=4x2s2x16s44xI")  # struct inet_diag_msg: source port and address; at its end the inode
_ANSWER_TIMEOUT_S = 5.0
_SEARCH_S = 1.0
_TICKS = os.sysconf("SC_CLK_TCK")


class Port:
    """A TCP port. With an IPv4 address, only what accepts connections to that address listens on it."""

    def __init__(self, number: int, address: str = "", likely: Callable[[], list[ProcessState]] = list) -> None:
        """`likely` returns processes at which to look first: there may be many others on the machine."""
        self._number = number
        self._likely = likely
        self._address = ip_address(address) if address else None
        self._sockets: frozenset[int] = frozenset()
        self._owners: list[ProcessState] = []

    def listeners(self) -> tuple[Listener, ...]:
        """Return the processes that listen on the port, each with its present state. Raises OSError."""
        sockets = frozenset(
            inode for number, address, inode in _listening() if number == self._number and self._is_reached_at(address)
        )
        now = [state_of(owner.pid) for owner in self._owners]
        if sockets != self._sockets or [state and state.started for state in now] != [o.started for o in self._owners]:
            # To look at the descriptors of all processes takes some milliseconds.
            self._sockets, self._owners = sockets, _owners(sockets, self._likely())
            now = [*self._owners]
        return tuple(_listener(state) for state in now if state) or (Listener(),) * bool(sockets)

    def elsewhere(self) -> tuple[str, ...]:
        """Return where the likely processes listen, as `ADDRESS:PORT`. Raises OSError."""
        own: set[str] = set()
        for state in self._likely():
            with suppress(OSError):  # it has just ended
                own.update(_descriptors(state.pid))
        return tuple(sorted(f"{address}:{port}" for port, address, inode in _listening() if f"socket:[{inode}]" in own))

    def _is_reached_at(self, bound: IPv4Address | IPv6Address) -> bool:
        """Return whether connections to our address reach a socket that is bound to this one."""
        if self._address is None or bound.is_unspecified:
            return True
        if isinstance(bound, IPv6Address) and bound.ipv4_mapped is None:
            return not bound.is_loopback  # it may be ours
        return self._address in (bound, getattr(bound, "ipv4_mapped", None))


def _owners(sockets: frozenset[int], likely: Iterable[ProcessState]) -> list[ProcessState]:
    """Return the processes that have any of the sockets; none if that takes too long to find out.

    If a socket seems to have no owner, it may be any of those whose descriptors are hidden.
    """
    names = {f"socket:[{inode}]" for inode in sockets}
    everybody = (state for pid in all_pids() if (state := state_of(pid)) is not None)
    deadline = time.monotonic() + _SEARCH_S
    for processes in (likely, everybody) if names else ():
        owners, hidden, explained = [], [], set[str]()
        for state in takewhile(lambda _: time.monotonic() < deadline, processes):
            try:
                own = names.intersection(_descriptors(state.pid))
            except PermissionError:  # it belongs to another user
                hidden.append(state)
                continue
            except OSError:  # it has just ended
                continue
            explained |= own
            owners += [state] if own else []
        if explained == names:
            return owners
    return owners + hidden if names else []


def _descriptors(pid: int) -> Iterator[str]:
    folder = f"/proc/{pid}/fd"
    for name in os.listdir(folder):
        try:
            yield os.readlink(f"{folder}/{name}")
        except FileNotFoundError:  # closed meanwhile
            continue


def _listener(state: ProcessState) -> Listener:
    try:
        name = Path(f"/proc/{state.pid}/comm").read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        name = "a process that has just ended"
    age_ms = (time.clock_gettime(time.CLOCK_BOOTTIME) - state.started / _TICKS) * 1000
    return Listener(state.pid, name, round(age_ms), state.code == "T")


def _listening() -> Iterator[tuple[int, IPv4Address | IPv6Address, int]]:
    """Return the port, the address and the inode of each listening TCP socket in this network namespace (sock_diag(7)).

    /proc/net/tcp says the same, but takes the kernel milliseconds, because it has all connections.
    """
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.settimeout(_ANSWER_TIMEOUT_S)
        for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, _LISTENING)
            kernel.sendto(message(_SOCK_DIAG_BY_FAMILY, DUMP, request), (0, 0))
            for reply in dumped(kernel):
                port, address, inode = _SOCKET.unpack_from(reply)
                yield int.from_bytes(port, "big"), ip_address(address[:size]), inode
