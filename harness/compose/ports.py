"""Detect a client that uses a port which the Compose file publishes.

No run publishes those ports, so such a client reaches the team's own project. It would write to the team's data, and no
fault could disturb it.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.agent.processes.procfs import descendants
from splitbrain.harness.compose.project import Project

_ESTABLISHED = "01"


def list_published_ports(project: Project) -> set[int]:
    ports = (str(port.get("published")) for service in project.services.values() for port in service.get("ports", ()))
    return {int(port) for port in ports if port.isdigit()}


def list_connections(pids: Iterable[int], ports: Collection[int]) -> list[tuple[str, int]]:
    """Return the address and the port of each TCP connection that these processes or their children have to the ports.

    Of an IPv6 address only the last four bytes are kept, which for a mapped address are its IPv4 address.
    """
    peers = {}
    for table in ("tcp", "tcp6"):
        with suppress(OSError):
            for fields in map(str.split, Path("/proc/net", table).read_text(encoding="ascii").splitlines()[1:]):
                address, _, port = fields[2].partition(":")
                if fields[3] == _ESTABLISHED and int(port, 16) in ports:
                    peers[f"socket:[{fields[9]}]"] = (
                        socket.inet_ntoa(struct.pack("=L", int(address[-8:], 16))),
                        int(port, 16),
                    )
    connections = []
    for pid in [pid for root in pids for pid in (root, *(child.pid for child in descendants(root)))] if peers else ():
        with suppress(OSError):  # the process or the descriptor is gone
            targets = [os.readlink(entry.path) for entry in os.scandir(f"/proc/{pid}/fd")]
            connections += [peers[target] for target in targets if target in peers]
    return connections
