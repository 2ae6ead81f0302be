"""Decide where the nodes of a reproducer run, and whether their commands are meant for this machine.

The data of a cluster usually names its members, so the nodes get the addresses that they had, in a private network.
A lone node mostly needs no other address than 127.0.0.1. Containers always get the addresses and the directories that
they had.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.compose.model.network import choose_pool
from splitbrain.harness.compose.system import ComposeSystem
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.docker.resources import VOLUME
from splitbrain.harness.environments.local.network import HARNESS_ADDRESS, list_node_addresses
from splitbrain.harness.report.bug.saved_data import SavedData
from splitbrain.harness.run.wrapper import unwrap
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.description import NodeDescription, describe_nodes

_NATIVE_ENVIRONMENTS = ("local", "sim")
"""These run the programs of this machine."""
_SPARE_SUBNET = IPv4Network("10.213.255.0/24")
"""For containers whose addresses were not recorded."""


class Layout(NamedTuple):
    nodes: Sequence[NodeDescription]
    client_address: str | None
    """The address of the clients in the private network. None for containers, and with loopback addresses."""
    foreign_place: str | None
    """What the adapter's commands are meant for, unless that is this machine."""
    subnet: IPv4Network | None = None
    """That of the nodes' containers, if the script starts any."""
    old_root: Path | None = None
    """The directory of the run, if the saved data names paths in it."""


def choose_layout(test: Test, system: System, saved: SavedData, run: Path, directory: Path) -> Layout:
    place = _find_foreign_place(test, system)
    recorded = saved.crashes[0].addresses if saved.crashes else {}
    addresses = _validate_addresses(recorded, test.nodes)
    if system.image or system.list_fixed_nodes():
        subnet = _find_subnet(system, test.nodes, addresses)
        if subnet is None:
            subnet = _SPARE_SUBNET
            addresses = tuple(str(subnet[index]) for index, _ in enumerate(test.nodes, 2))
        return Layout(describe_nodes(system, test.nodes, VOLUME, addresses), None, place, subnet)

    addresses = addresses or list_node_addresses(len(test.nodes))
    needs_addresses = len(test.nodes) > 1 or saved.mentions(addresses[0])
    old_root = run.resolve() if saved.mentions(f"{run.resolve()}/") else None
    if not needs_addresses:
        return Layout(describe_nodes(system, test.nodes, directory, "loopback"), None, place, old_root=old_root)

    client_address = HARNESS_ADDRESS
    while str(client_address) in addresses:
        client_address += 1
    nodes = describe_nodes(system, test.nodes, directory, addresses)
    return Layout(nodes, str(client_address), place, old_root=old_root)


def _validate_addresses(recorded: Mapping[str, str], nodes: Sequence[str]) -> tuple[str, ...]:
    """Return the stored address of each node, or none unless all can be given to a network interface."""
    try:
        addresses = [IPv4Address(recorded[node]) for node in nodes]
    except (KeyError, ValueError):
        return ()
    if len(set(addresses)) < len(addresses) or any(address.is_loopback for address in addresses):
        return ()
    return tuple(map(str, addresses))


def _find_subnet(system: System, nodes: Sequence[str], addresses: Sequence[str]) -> IPv4Network | None:
    """Return the subnet of the nodes, unless a route to it could hide a public host from the reader's machine."""
    if not addresses:
        return None
    candidates = [IPv4Network(f"{addresses[0]}/24", strict=False)]
    if isinstance(system, ComposeSystem) and system.project and (pool := choose_pool(system.project.model, nodes)):
        candidates.insert(0, pool.subnet)
    for subnet in candidates:
        has_all = all(IPv4Address(address) in subnet for address in addresses)
        has_gateway = str(subnet[1]) not in addresses  # the script gives this address to the machine
        if has_all and has_gateway and subnet.is_private and not subnet.is_link_local:
            return subnet
    return None


def _find_foreign_place(test: Test, system: System) -> str | None:
    # The adapter comes first, since a stored run can claim any environment.
    if system.image or system.upgrade_image or system.list_fixed_nodes():
        return "a container"
    if system.service or test.hosts is not None:
        return "another host"
    return None if unwrap(test.environment) in _NATIVE_ENVIRONMENTS else "a container"
