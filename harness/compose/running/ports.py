"""Detect a client that uses a port which the Compose file publishes.

No run publishes those ports, so such a client reaches the team's own project. It would write to the team's data, and no
fault could disturb it.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from collections.abc import Collection, Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from splitbrain.harness.agent.processes.procfs import descendants
from splitbrain.harness.clients.pool import ClientPool
from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.errors import UsageError

_ESTABLISHED = "01"
"""The state of an open connection in /proc/net/tcp."""
_FIRST_DELAY_S = 0.1
_DELAY_GROWTH = 1.1


async def watch_published_ports(pool: ClientPool, project: Project, subnet: IPv4Network) -> None:
    """Raise `UsageError` if a client uses a published port outside the run's subnet. Looks less and less often."""
    ports = list_published_ports(project)
    if not ports:
        return
    delay_s = _FIRST_DELAY_S
    while True:
        if pids := pool.list_pids():
            for address, port in await asyncio.to_thread(list_connections, pids, ports):
                if IPv4Address(address) not in subnet:
                    problem = f"connects to the published port {port}, which belongs to your own running project"
                    raise UsageError(f"the client {pool.command} {problem}; use SPLITBRAIN_ADDRESS and SPLITBRAIN_PORT")
            delay_s *= _DELAY_GROWTH
        await asyncio.sleep(delay_s)


def list_published_ports(project: Project) -> set[int]:
    ports = (str(port.get("published")) for service in project.services.values() for port in service.get("ports", ()))
    return {int(port) for port in ports if port.isdigit()}


def list_connections(pids: Iterable[int], ports: Collection[int]) -> list[tuple[str, int]]:
    """Return the address and the port of each TCP connection that these processes or their children have to the ports.

    Of an IPv6 address only the last four bytes are kept, which for a mapped address are its IPv4 address.
    """
    peers = _read_peers(ports)
    if not peers:
        return []

    family = []
    for pid in pids:
        family += [pid, *(child.pid for child in descendants(pid))]
    connections = []
    for pid in family:
        with suppress(OSError):  # the process or the descriptor is gone
            targets = [os.readlink(entry.path) for entry in os.scandir(f"/proc/{pid}/fd")]
            connections += [peers[target] for target in targets if target in peers]
    return connections


def _read_peers(ports: Collection[int]) -> dict[str, tuple[str, int]]:
    """Return the remote end of each connection to the ports, by the name that its socket has in /proc/PID/fd."""
    rows = []
    for table in ("tcp", "tcp6"):
        with suppress(OSError):
            rows += Path("/proc/net", table).read_text(encoding="ascii").splitlines()[1:]

    peers = {}
    for row in rows:
        _slot, _local, remote, state, _queues, _timer, _retransmits, _uid, _timeout, inode, *_ = row.split()
        hex_address, _, hex_port = remote.partition(":")  # 0100007F:1F90 is 127.0.0.1:8080 on x86
        port = int(hex_port, 16)
        if state == _ESTABLISHED and port in ports:
            address = socket.inet_ntoa(struct.pack("=L", int(hex_address[-8:], 16)))
            peers[f"socket:[{inode}]"] = address, port
    return peers
