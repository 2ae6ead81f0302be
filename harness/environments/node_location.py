"""Where a node is: its address and its files."""

from __future__ import annotations

from typing import Final

import msgspec

SERVICE_PORT: Final = 7000
"""The port of a node's service if its system does not choose another.

It never changes, so that a firewall between machines can be opened for it once (docs/ssh.md).
"""


class NodeLocation(msgspec.Struct, frozen=True):
    """The address and the files of one node, as seen from inside its environment (a path in a container, say).

    `python` is an interpreter on the node's machine.
    """

    name: str
    address: str
    port: int
    directory: str
    python: str = "python3"
    member: str = ""
    """The name of the cluster member that runs there, if it has replaced the original member."""

    @property
    def probe_port(self) -> int:
        """The UDP port on which the node's agent receives probes from the other nodes, whatever the system."""
        return SERVICE_PORT + 1

    @property
    def peer_port(self) -> int:
        """A second port for the node, if it needs one for its peers."""
        return self.port + 2

    @property
    def data(self) -> str:
        """The directory that must survive a restart of the node."""
        return f"{self.directory}/data"

    @property
    def trace(self) -> str:
        """The path of the node's trace file."""
        return f"{self.directory}/trace.jsonl"

    @property
    def log(self) -> str:
        """The file that receives what the node prints."""
        return f"{self.directory}/node.log"

    @property
    def clock(self) -> str:
        """A JSON file, `{"offset_ms": 0, "rate": 1.0}`, that is replaced by rename when the node's clock is set."""
        return f"{self.directory}/clock.json"

    @property
    def disk(self) -> str:
        """A JSON file, `{"sync_error": true}` for instance, that is replaced when the node's disk is set."""
        return f"{self.directory}/disk.json"
