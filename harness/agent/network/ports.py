"""Find the processes that listen on a TCP port of this machine. This works for any service, without its cooperation."""

from __future__ import annotations

import os
import re
import socket
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import takewhile
from pathlib import Path

from ..deadline import Deadline
from ..measurements import Listener
from ..processes.procfs import ProcessState, all_pids, read_process_state
from .netlink import DUMP, encode_message, receive_dump
from .rules import PROXY_ADDRESS

_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_LISTENING = 1 << 10  # TCP_LISTEN, as a set of states
_REQUEST = struct.Struct("=BBxxI48x")  # struct inet_diag_req_v2: family, protocol, states, no address
_SOCKET = struct.Struct("=4x2s2x16s44xI")  # struct inet_diag_msg: source port and address; at its end the inode
_DOCKER_RESOLVER = "127.0.0.11"
_REPLY_TIMEOUT_S = 5.0
_SEARCH_TIMEOUT_S = 1.0
_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


class Port:
    """A TCP port. If an IPv4 address is given, only sockets that accept connections to that address count."""

    def __init__(self, number: int, address: str = "", candidates: Callable[[], list[ProcessState]] = list) -> None:
        """`candidates` returns the processes to inspect first, because the machine may have many others."""
        self._number = number
        self._candidates = candidates
        self._address = ip_address(address) if address else None
        self._sockets: frozenset[int] = frozenset()
        self._owners: list[ProcessState] = []

    def is_open(self) -> bool:
        """Return whether anything listens on the port. Raises OSError."""
        return bool(self._find_sockets())

    def listeners(self) -> tuple[Listener, ...]:
        """Return the processes that listen on the port, each with its present state. Raises OSError.

        If a socket listens but no process is found for it, the result is one `Listener` with pid 0.
        """
        sockets = self._find_sockets()
        states = [read_process_state(owner.pid) for owner in self._owners]
        start_times = [state.started if state else None for state in states]
        has_same_owners = start_times == [owner.started for owner in self._owners]
        if sockets != self._sockets or not has_same_owners:
            # Cached, because scanning the descriptors of all processes takes some milliseconds.
            self._owners = _find_socket_owners(sockets, self._candidates())
            self._sockets = sockets
            states = [*self._owners]

        listeners = tuple(_describe_listener(state) for state in states if state)
        if sockets and not listeners:
            return (Listener(),)  # Something listens, but its process was not found.
        return listeners

    def candidate_endpoints(self) -> tuple[str, ...]:
        """Return each `ADDRESS:PORT` on which the candidate processes listen. Raises OSError."""
        targets: set[str] = set()
        for state in self._candidates():
            with suppress(OSError):  # it has just ended
                targets.update(_read_descriptor_targets(state.pid))
        return tuple(
            sorted(
                f"{address}:{port}"
                for port, address, inode in _list_listening_sockets()
                if f"socket:[{inode}]" in targets
            )
        )

    def list_other_endpoints(self, probe_port: int) -> list[str]:
        """Return each `ADDRESS:PORT` on which anything in this network namespace listens.

        Docker's resolver and the proxy of the link layer are left out.
        Returns none if the port is open for UDP, over which a node may serve its clients. Raises OSError.
        """
        tables = "".join(path.read_text(encoding="ascii") for path in Path("/proc/net").glob("udp*"))
        # A socket's line begins like "  12: 0100007F:1F90 ", with the port in hexadecimal.
        if self._number != probe_port and re.search(rf"(?m)^ *\d+: \w+:{self._number:04X} ", tables):
            return []
        sockets = sorted((port, str(address)) for port, address, _ in _list_listening_sockets())
        return [f"{address}:{port}" for port, address in sockets if address not in (_DOCKER_RESOLVER, PROXY_ADDRESS)]

    def _find_sockets(self) -> frozenset[int]:
        """Return the inodes of the sockets that listen on the port."""
        return frozenset(
            inode
            for number, address, inode in _list_listening_sockets()
            if number == self._number and self._is_reached_at(address)
        )

    def _is_reached_at(self, bound: IPv4Address | IPv6Address) -> bool:
        """Return whether connections to our address may reach a socket bound to `bound`; True if in doubt."""
        if self._address is None or bound.is_unspecified:
            return True
        if isinstance(bound, IPv6Address) and bound.ipv4_mapped is None:
            return not bound.is_loopback  # it may be ours
        return self._address in (bound, getattr(bound, "ipv4_mapped", None))


def _find_socket_owners(sockets: frozenset[int], candidates: Iterable[ProcessState]) -> list[ProcessState]:
    """Return the processes that hold any of the sockets, given by inode. The search stops at a timeout.

    If a socket has no visible owner, the result includes all processes whose descriptors cannot be read.
    """
    names = {f"socket:[{inode}]" for inode in sockets}
    if not names:
        return []

    all_processes = (state for pid in all_pids() if (state := read_process_state(pid)) is not None)
    deadline = Deadline(_SEARCH_TIMEOUT_S)
    for processes in (candidates, all_processes):
        owners = []
        hidden = []
        matched = set[str]()
        for state in takewhile(lambda _: not deadline.has_passed(), processes):
            try:
                owned = names.intersection(_read_descriptor_targets(state.pid))
            except PermissionError:  # it belongs to another user
                hidden.append(state)
                continue
            except OSError:  # it has just ended
                continue
            matched |= owned
            if owned:
                owners.append(state)
        if matched == names:
            return owners
    return owners + hidden


def _read_descriptor_targets(pid: int) -> Iterator[str]:
    """Yield what each open file descriptor of the process links to, such as `socket:[inode]`."""
    folder = f"/proc/{pid}/fd"
    for name in os.listdir(folder):
        try:
            yield os.readlink(f"{folder}/{name}")
        except FileNotFoundError:  # closed meanwhile
            continue


def _describe_listener(state: ProcessState) -> Listener:
    """Return a `Listener` with the process's pid, command name, age, and whether it is stopped."""
    try:
        name = Path(f"/proc/{state.pid}/comm").read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        name = "a process that has just ended"
    age_ms = (time.clock_gettime(time.CLOCK_BOOTTIME) - state.started / _TICKS_PER_SECOND) * 1000
    return Listener(state.pid, name, round(age_ms), state.code == "T")


def _list_listening_sockets() -> Iterator[tuple[int, IPv4Address | IPv6Address, int]]:
    """Yield the port, address and inode of each listening TCP socket in this network namespace (sock_diag(7)).

    /proc/net/tcp has the same data, but takes milliseconds to read because it lists all connections.
    """
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.settimeout(_REPLY_TIMEOUT_S)
        for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, _LISTENING)
            kernel.sendto(encode_message(_SOCK_DIAG_BY_FAMILY, DUMP, request), (0, 0))
            try:
                replies = list(receive_dump(kernel))
            except FileNotFoundError:
                raise OSError("the kernel cannot list TCP sockets: load its module tcp_diag") from None
            for reply in replies:
                port, address, inode = _SOCKET.unpack_from(reply)
                yield int.from_bytes(port, "big"), ip_address(address[:size]), inode
