"""Move the services of a model into the one network of a run, under all the names by which they know each other.

A node's address and names belong to the container of its agent, whose network the node's container joins. So packet
filters stay in place while the node is killed and started again.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from typing import NamedTuple

from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.errors import UsageError

HOST_GATEWAY = "host-gateway"
_MACHINE_NAMES = ("host.docker.internal", "gateway.docker.internal", "host.containers.internal")
"""Some engines resolve these to the user's machine even without an entry in `extra_hosts`."""
_HOST_KEYS = ("hostname", "domainname", "dns", "dns_search", "dns_opt", "extra_hosts")
"""The settings that only the container which owns a network can have. The Docker SDK has the same names for them."""
_DROPPED_KEYS = ("container_name", "ports", "expose", "links", "external_links", "mac_address", "network_mode")
"""The settings that would clash with the team's own project, or that the run's network replaces."""
_RESERVED_ADDRESSES = 3  # of the network, its gateway and the broadcast
_ADDRESS = r"(?<![\d.])\d+(?:\.\d+){3}(?!\.?\d)"
"""An IPv4 address, such as that in `peer=172.20.0.2:7000`, but no part of a longer number such as `1.2.3.4.5`."""


class Host(NamedTuple):
    """The names of a node's agent in the network, and other keywords for the creation of its container."""

    aliases: list[str]
    options: Mapping[str, object]


class Pool(NamedTuple):
    """An IPv4 subnet that the file declares."""

    subnet: IPv4Network
    gateway: str


class Network(NamedTuple):
    """A new model, the host of each node, and a sentence for each kind of change that a user might not expect."""

    model: Model
    hosts: Mapping[str, Host]
    notices: list[str]


def move_to_network(
    original: Model, name: str, subnet: IPv4Network, addresses: Mapping[str, str], agents: Mapping[str, str]
) -> Network:
    """Return the model in the network `name`. `addresses` and `agents` have each node's address and agent container."""
    addresses = add_helper_addresses(original, subnet, addresses)
    renamed = map_addresses(original, subnet, addresses)
    model = json.loads(replace_addresses(json.dumps(original), renamed))  # any setting may mention an address
    aliases = list_aliases(model)

    hosts = {}
    for service, settings in model["services"].items():
        mode = settings.get("network_mode", "bridge")
        for key in (*_DROPPED_KEYS, "networks"):
            settings.pop(key, None)
        if mode == "bridge":  # the team's project publishes its ports on this machine
            machine_names = list_machine_names(original["services"][service], original["services"])
            _block_names(settings, machine_names, subnet)

        if service in agents:
            options = {key: settings.pop(key) for key in _HOST_KEYS if key in settings}
            hosts[service] = Host(aliases[service], options)
            settings["network_mode"] = f"container:{agents[service]}"
        elif mode == "bridge":
            settings["networks"] = {"default": {"aliases": aliases[service], "ipv4_address": addresses[service]}}
        else:  # a helper in the network of a node joins that node's agent
            agent = agents.get(mode.removeprefix("service:"))
            settings["network_mode"] = f"container:{agent}" if agent else mode

    model["networks"] = {"default": {"name": name, "external": True}}
    return Network(model, hosts, _list_notices(original, bool(renamed)))


def _block_names(service: Model, names: Collection[str], subnet: IPv4Network) -> None:
    """Let these names resolve to the broadcast address, to which nothing can connect."""
    kept = [f"{host}:{address}" for host, address in _list_extra_hosts(service) if host not in names]
    blocked = [f"{host}:{subnet.broadcast_address}" for host in sorted(names)]
    service["extra_hosts"] = kept + blocked


# -- addresses


def list_addresses(service: Model) -> list[str]:
    """Return the service's fixed addresses."""
    networks = filter(None, service.get("networks", {}).values())
    return [settings["ipv4_address"] for settings in networks if "ipv4_address" in settings]


def _list_pools(model: Model) -> dict[str, Pool]:
    """Return the file's subnets by their spelling, which may be that of any address in them."""
    pools = {}
    for network in model.get("networks", {}).values():
        for settings in network.get("ipam", {}).get("config", ()):
            with suppress(ValueError, IndexError):  # it is an IPv6 subnet, or none that could be used
                subnet = IPv4Network(settings.get("subnet", ""), strict=False)
                pools[settings["subnet"]] = Pool(subnet, settings.get("gateway") or str(subnet[1]))
    return pools


def list_fixed(model: Model) -> list[str]:
    """Return the subnets and the addresses that the file fixes."""
    addresses = [address for service in model["services"].values() for address in list_addresses(service)]
    return [*_list_pools(model), *addresses]


def choose_pool(model: Model, nodes: Collection[str], requested: IPv4Network | None = None) -> Pool | None:
    """Return the file's subnet that a run should keep: the requested one, or that with most addresses of nodes."""
    services = model["services"].values()
    needed = sum(service.get("network_mode", "bridge") == "bridge" for service in services) + _RESERVED_ADDRESSES
    pools = [pool for pool in _list_pools(model).values() if pool.subnet.num_addresses >= needed]
    if requested is not None:
        pools = [pool for pool in pools if pool.subnet == requested]
    return max(pools, key=lambda pool: len(_find_kept(model, pool.subnet).keys() & nodes), default=None)


def _find_kept(model: Model, subnet: IPv4Network) -> dict[str, str]:
    """Return the fixed addresses that are in the subnet, by service."""
    kept = {}
    for name, service in model["services"].items():
        for address in list_addresses(service):
            with suppress(ValueError):  # Compose does not check it
                if IPv4Address(address) in subnet:
                    kept[name] = address
    return kept


def place_nodes(model: Model, pool: Pool, nodes: Collection[str]) -> dict[str, str]:
    """Return the nodes' addresses in a subnet of the file: their fixed ones, or else the first that are free."""
    kept = _find_kept(model, pool.subnet)
    taken = {pool.gateway, *kept.values()}
    free = (address for address in map(str, pool.subnet.hosts()) if address not in taken)
    return {node: kept.get(node) or next(free) for node in nodes}


def keep_last_numbers(model: Model, subnet: IPv4Network, nodes: Collection[str]) -> dict[str, str]:
    """Return addresses that end as the nodes' fixed ones do; none unless that is possible for all nodes.

    Some scripts compute the addresses of the other nodes by counting up from the first.
    """
    numbers = {}
    for node in nodes:
        if fixed := list_addresses(model["services"][node]):
            numbers[node] = int(fixed[0].split(".")[-1])

    usable = range(2, min(subnet.num_addresses, 256) - 1)  # without the network, its gateway and the broadcast
    distinct = {number for number in numbers.values() if number in usable}
    if len(distinct) != len(nodes):
        return {}
    return {node: str(subnet[number]) for node, number in numbers.items()}


def add_helper_addresses(model: Model, subnet: IPv4Network, nodes: Mapping[str, str]) -> dict[str, str]:
    """Return the address of each service that has a network, given those of the nodes.

    A helper without a fixed address in the subnet gets one from its top, so that it keeps it when it restarts.
    """
    services = model["services"]
    modes = {name: service.get("network_mode", "bridge") for name, service in services.items()}
    helpers = [name for name in services if name not in nodes and modes[name] == "bridge"]
    gateways = [pool.gateway for pool in _list_pools(model).values() if pool.subnet == subnet] or [str(subnet[1])]
    taken = {*gateways, *nodes.values()}
    kept = {name: address for name, address in _find_kept(model, subnet).items() if address not in taken}
    taken.update(kept.values())
    downwards = (str(subnet[-index]) for index in range(2, subnet.num_addresses))
    free = (address for address in downwards if address not in taken)

    addresses = dict(nodes)
    for helper in helpers:
        address = kept.get(helper) or next(free, None)
        if address is None:
            raise UsageError(f"the subnet {subnet} is too small for {len(services)} services: choose a larger --subnet")
        addresses[helper] = address

    owners = {name: mode.removeprefix("service:") for name, mode in modes.items() if mode.startswith("service:")}
    borrowed = {name: addresses[owner] for name, owner in owners.items() if owner in addresses}
    return addresses | borrowed


def map_addresses(model: Model, subnet: IPv4Network, addresses: Mapping[str, str]) -> dict[str, str]:
    """Return the replacement of each fixed IPv4 address and subnet of the model that changes."""
    renamed = {spelling: str(subnet) for spelling, pool in _list_pools(model).items() if pool.subnet != subnet}
    for name, service in model["services"].items():
        for old in list_addresses(service):
            if old != addresses[name]:
                renamed[old] = addresses[name]
    return renamed


def replace_addresses(text: str, renamed: Mapping[str, str]) -> str:
    """Replace subnets such as `172.20.0.0/16`, and addresses with or without a prefix length."""

    def replace(match: re.Match[str]) -> str:
        if match[0] in renamed:
            return renamed[match[0]]
        address, prefix_length = match.groups(default="")
        return renamed.get(address, address) + prefix_length

    return re.sub(rf"({_ADDRESS})(/\d+)?", replace, text)


# -- names


def list_aliases(model: Model) -> dict[str, list[str]]:
    """Return the names under which each service can be reached in the team's own project."""
    services = model["services"]
    aliases = {name: [name, services[name].get("container_name", f"{model['name']}-{name}-1")] for name in services}
    for name, service in services.items():
        if "hostname" in service:
            aliases[name].append(service["hostname"])
        aliases[name] += _list_own_aliases(service)
        for link in service.get("links", ()):
            target, _, alias = link.partition(":")
            aliases[target].append(alias or target)

    # The engine also resolves each name with its network as the domain.
    for name, service in services.items():
        networks = [model["networks"][key]["name"] for key in service.get("networks", ())]
        aliases[name] += [f"{alias}.{network}" for alias in aliases[name] for network in networks]
    return {name: list(dict.fromkeys(names)) for name, names in aliases.items()}


def _list_own_aliases(service: Model) -> list[str]:
    networks = filter(None, service.get("networks", {}).values())
    return [alias for settings in networks for alias in settings.get("aliases", ())]


def _list_extra_hosts(service: Model) -> list[tuple[str, ...]]:
    """Return each name with its address. Compose prints a mapping, or a list of `NAME=ADDRESS` or `NAME:ADDRESS`."""
    hosts = service.get("extra_hosts", ())
    if isinstance(hosts, dict):
        return list(hosts.items())
    return [tuple(re.split("[=:]", host, maxsplit=1)) for host in hosts]


def list_machine_names(service: Model, services: Mapping[str, Model]) -> set[str]:
    """Return the names by which the service may reach the machine on which the team's project publishes its ports."""
    hosts = _list_extra_hosts(service)
    explicit = {host for host, address in hosts if address == HOST_GATEWAY}

    # A project may use one of the usual names for a container of its own.
    aliases = {alias for other in services.values() for alias in _list_own_aliases(other)}
    fixed = {address for other in services.values() for address in list_addresses(other)}
    redirected = {host for host, address in hosts if address in fixed or address == "127.0.0.1"}
    implicit = set(_MACHINE_NAMES) - aliases - redirected
    return explicit | implicit


def _list_notices(model: Model, has_moved: bool) -> list[str]:
    """Return a sentence for each way in which a run's network differs from what the file asks for."""
    notices = []
    networks = model.get("networks", {})
    has_custom_name = any(network.get("name") != f"{model['name']}_{key}" for key, network in networks.items())
    if len(networks) > 1 or has_custom_name:
        names = ", ".join(network.get("name", key) for key, network in networks.items())
        notices.append(f"networks: one private network replaces {names}")

    services = model["services"]
    if has_moved:
        notices.append("fixed addresses: replaced in the Compose file and in mounted files, but not in images")

    mentioned = set()
    for service in services.values():
        mentioned |= {name for name in list_machine_names(service, services) if name in json.dumps(service)}
    hint = "services must reach each other by their names"
    notices += [f"{name} leads nowhere in a run; {hint}" for name in sorted(mentioned)]
    return notices
