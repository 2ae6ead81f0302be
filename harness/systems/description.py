"""Describe an adapter's nodes without starting any, by asking the adapter about an imaginary cluster.

An adapter may remember what it is asked, and may write to a node's directory. A caller that must not affect a run
therefore asks in another process, and gives the nodes a temporary directory.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

from splitbrain.harness.nodes.location import SERVICE_PORT, NodeLocation, attach_helpers
from splitbrain.harness.systems import commands
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.helpers import find_helpers

Addresses = Literal["reserved", "loopback"] | tuple[str, ...]
"""The addresses of an imaginary cluster.

- `reserved`: from 192.0.2.1 on. RFC 5737 reserves these for documentation, so no real node has one.
- `loopback`: from 127.0.0.1 on, so that a user can start the cluster on one machine.
- a tuple: the address of each node.
"""

_LOOPBACK_PORT_STEP = 10
"""Nodes on one machine need their own ports too, since many programs listen on all addresses."""


class NodeDescription:
    """What an adapter says about the node at `location`. Each method asks it again, and may raise `UsageError`."""

    def __init__(self, system: System, location: NodeLocation, cluster: Sequence[NodeLocation]) -> None:
        self.location = location
        self._system = system
        self._cluster = cluster

    def ask(self, method: str) -> Any:  # noqa: ANN401 - whatever the adapter returns
        """Return the unvalidated answer of a method that takes `node` and `nodes`, such as `command`."""
        return commands.ask_adapter(self._system, method, self.location, list(self._cluster))

    def read_variables(self) -> Mapping[str, str]:
        variables: Mapping[str, str] = self.ask("variables")
        return variables

    def read_files(self) -> Mapping[str, str]:
        files: Mapping[str, str] = self.ask("files")
        return files

    def read_setup_commands(self) -> list[list[str]]:
        return commands.read_setup_commands(self._system, self.location, list(self._cluster))

    def read_start_commands(self) -> commands.Commands:
        return commands.read_start_commands(self._system, self.location, list(self._cluster))

    def read_upgraded_commands(self) -> commands.Commands:
        return commands.read_upgraded_commands(self._system, self.location, list(self._cluster))


def describe_nodes(
    system: System, names: Sequence[str], root: str | Path, addresses: Addresses = "reserved", python: str = "python3"
) -> list[NodeDescription]:
    """Return the nodes of an imaginary cluster. Each has the directory `root/NAME`, which is not created."""
    helpers = {}
    for index, (name, helper) in enumerate(find_helpers(system).items(), start=len(names)):
        address, _ = _choose_endpoint("reserved", index, helper.port)
        helpers[name] = NodeLocation(name, address, helper.port, str(Path(root, name)), python)
    cluster = []
    for index, name in enumerate(names):
        address, port = _choose_endpoint(addresses, index, _find_port(system, name))
        cluster.append(attach_helpers(NodeLocation(name, address, port, str(Path(root, name)), python), helpers))
    return [NodeDescription(system, location, cluster) for location in cluster]


def _find_port(system: System, node: str) -> int:
    """Return the node's port. A deployment may have one for each service, whose replicas are `NAME-1` and so on."""
    ports: int | Mapping[str, int] = system.port
    if isinstance(ports, int):
        return ports
    return ports.get(node) or ports.get(node.rpartition("-")[0], SERVICE_PORT)


def _choose_endpoint(addresses: Addresses, index: int, port: int) -> tuple[str, int]:
    if isinstance(addresses, tuple):
        return addresses[index], port
    if addresses == "reserved":
        return f"192.0.2.{index + 1}", port
    return f"127.0.0.{index + 1}", port + index * _LOOPBACK_PORT_STEP


def record_opened_files(*, include_writable: bool) -> list[str | Path]:
    """Return a list that grows by the path of each file that this process tries to open for reading from now on.

    This finds the files that an adapter reads in order to describe its nodes. `include_writable` adds those that are
    opened for both reading and writing. An audit hook cannot be removed, so call this only in a short-lived process.
    """
    opened: list[str | Path] = []
    ignored_flags = os.O_WRONLY if include_writable else os.O_WRONLY | os.O_RDWR

    def record(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open":
            path, _, flags = arguments
            if isinstance(path, str | Path) and not flags & ignored_flags:
                opened.append(path)

    sys.addaudithook(record)
    return opened
