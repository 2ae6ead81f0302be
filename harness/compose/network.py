"""Move the services of a model into the one network of a run, under all the names by which they know each other.

A node's address and names belong to the container of its agent, whose network the node's container joins. So packet
filters stay in place while the node is killed and started again.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from ipaddress import IPv4Network
from typing import NamedTuple

from splitbrain.harness.compose.program import Model
from splitbrain.harness.errors import UsageError

HOST_GATEWAY = "host-gateway"
_MACHINE_NAMES = ("host.docker.internal", "gateway.docker.internal", "host.containers.internal")
"""Some engines resolve these to the user's machine even without an entry in `extra_hosts`."""
_HOST_KEYS = ("hostname", "domainname", "dns", "dns_search", "dns_opt", "extra_hosts")
"""The settings that only the container which owns a network can have. The Docker SDK has the same names for them."""
_DROPPED_KEYS = ("container_name", "ports", "expose", "links", "external_links", "mac_address", "network_mode")
_ADDRESS = r"(?<![\d.])\d+(?:\.\d+){3}(?!\.?\d)"


class Host(NamedTuple):
    """The names of a node's agent in the network, and other keywords for the creation of its container."""

    aliases: list[str]
    options: Mapping[str, object]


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
    model = json.loads(replace_addresses(json.dumps(original), map_addresses(original, subnet, addresses)))
    aliases = _list_aliases(model)
    hosts = {}
    for service, settings in model["services"].items():
        mode = settings.get("network_mode", "bridge")
        for key in (*_DROPPED_KEYS, "networks"):
            settings.pop(key, None)
        if mode == "bridge":
            # The team's project publishes its ports on this machine. Nothing can connect to a broadcast address.
            blocked = sorted(list_machine_names(original["services"][service], original["services"]))
            kept = [f"{host}:{address}" for host, address in _list_extra_hosts(settings) if host not in blocked]
            settings["extra_hosts"] = [*kept, *(f"{host}:{subnet.broadcast_address}" for host in blocked)]
        if service in agents:
            hosts[service] = Host(aliases[service], {key: settings.pop(key) for key in _HOST_KEYS if key in settings})
            settings["network_mode"] = f"container:{agents[service]}"
        elif mode != "bridge":
            agent = agents.get(mode.removeprefix("service:"))
            settings["network_mode"] = f"container:{agent}" if agent else mode
        else:
            settings["networks"] = {"default": {"aliases": aliases[service], "ipv4_address": addresses[service]}}
    model["networks"] = {"default": {"name": name, "external": True}}
    return Network(model, hosts, _list_notices(original))


# -- addresses


def list_addresses(service: Model) -> list[str]:
    return [part["ipv4_address"] for part in service.get("networks", {}).values() if part and "ipv4_address" in part]


def keep_last_numbers(model: Model, subnet: IPv4Network, nodes: Collection[str]) -> dict[str, str]:
    """Return addresses that end as the nodes' fixed ones do, if that is possible. Scripts count up from the first."""
    numbers = {node: int(old.split(".")[-1]) for node in nodes for old in list_addresses(model["services"][node])[:1]}
    is_possible = len({*numbers.values()} & {*range(2, min(subnet.num_addresses, 256) - 1)}) == len(nodes)
    return {node: str(subnet[number]) for node, number in numbers.items() if is_possible}


def add_helper_addresses(model: Model, subnet: IPv4Network, nodes: Mapping[str, str]) -> dict[str, str]:
    """Return the address of each service that has a network. That of a helper must outlast its restarts too."""
    addresses = dict(nodes)
    services = model["services"]
    modes = {name: service.get("network_mode", "bridge") for name, service in services.items()}
    helpers = [name for name in services if name not in nodes and modes[name] == "bridge"]
    downwards = (str(subnet[-index]) for index in range(2, subnet.num_addresses - 1))
    addresses |= zip(helpers, (address for address in downwards if address not in nodes.values()), strict=False)
    if len(addresses) < len(nodes) + len(helpers):
        raise UsageError(f"the subnet {subnet} is too small for {len(services)} services: choose one, --subnet")
    owners = {name: mode.removeprefix("service:") for name, mode in modes.items() if mode.startswith("service:")}
    return addresses | {name: addresses[owner] for name, owner in owners.items() if owner in addresses}


def map_addresses(model: Model, subnet: IPv4Network, addresses: Mapping[str, str]) -> dict[str, str]:
    """Return the replacement of each fixed address and subnet of the model."""
    pools = [
        pool for network in model.get("networks", {}).values() for pool in network.get("ipam", {}).get("config", ())
    ]
    subnets = {pool["subnet"]: str(subnet) for pool in pools if re.match(_ADDRESS, pool.get("subnet", ""))}
    return subnets | {old: addresses[name] for name, part in model["services"].items() for old in list_addresses(part)}


def replace_addresses(text: str, renamed: Mapping[str, str]) -> str:
    def replace(match: re.Match[str]) -> str:
        return renamed.get(match[0]) or renamed.get(match[1], match[1]) + (match[2] or "")

    return re.sub(rf"({_ADDRESS})(/\d+)?", replace, text)


# -- names


def _list_aliases(model: Model) -> dict[str, list[str]]:
    """Return the names under which each service can be reached in the team's own project."""
    services = model["services"]
    aliases = {name: [name, services[name].get("container_name", f"{model['name']}-{name}-1")] for name in services}
    for name, service in services.items():
        aliases[name] += [service["hostname"]] if "hostname" in service else []
        aliases[name] += _list_own_aliases(service)
        for target, _, alias in (link.partition(":") for link in service.get("links", ())):
            aliases[target].append(alias or target)
    for name, service in services.items():
        networks = [model["networks"][key]["name"] for key in service.get("networks", ())]
        aliases[name] += [f"{alias}.{network}" for alias in aliases[name] for network in networks]
    return {name: list(dict.fromkeys(names)) for name, names in aliases.items()}


def _list_own_aliases(service: Model) -> list[str]:
    return [alias for part in service.get("networks", {}).values() for alias in (part or {}).get("aliases", ())]


def _list_extra_hosts(service: Model) -> list[tuple[str, ...]]:
    hosts = service.get("extra_hosts", ())
    return (
        [*hosts.items()] if isinstance(hosts, dict) else [tuple(re.split("[=:]", host, maxsplit=1)) for host in hosts]
    )


def list_machine_names(service: Model, services: Mapping[str, Model]) -> set[str]:
    """Return the names by which the service may reach the machine on which the team's project publishes its ports."""
    hosts = _list_extra_hosts(service)
    inside = {"127.0.0.1", *(address for other in services.values() for address in list_addresses(other))}
    names = {*_MACHINE_NAMES} - {alias for other in services.values() for alias in _list_own_aliases(other)}
    names -= {host for host, address in hosts if address in inside}
    return names | {host for host, address in hosts if address == HOST_GATEWAY}


def _list_notices(model: Model) -> list[str]:
    networks = model.get("networks", {})
    services = model["services"]
    is_special = len(networks) > 1 or any(
        part.get("name") != f"{model['name']}_{key}" for key, part in networks.items()
    )
    names = ", ".join(part.get("name", key) for key, part in networks.items())
    used = {
        name for part in services.values() for name in list_machine_names(part, services) if name in json.dumps(part)
    }
    has_fixed_addresses = any(map(list_addresses, services.values()))
    return [
        *([f"networks: one private network replaces {names}"] if is_special else []),
        *(
            ["fixed addresses: replaced in the Compose file and in mounted files, but not in images"]
            * has_fixed_addresses
        ),
        *(f"{name} leads nowhere in a run; services must reach each other by their names" for name in sorted(used)),
    ]
