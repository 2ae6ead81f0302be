"""Move the services of a model into the one network of a run, under all the names by which they know each other.

A node's address and names belong to the container of its agent, whose network the node's container joins. So packet
filters stay in place while the node is killed and started again.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from ipaddress import IPv4Network
from typing import NamedTuple

from splitbrain.harness.compose.program import Model

_HOST_KEYS = ("hostname", "domainname", "dns", "dns_search", "dns_opt")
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
    fixed = {service: old for service, settings in original["services"].items() if (old := _list_addresses(settings))}
    helpers = [service for service in fixed if service not in addresses]
    # The engine assigns addresses from the lower end.
    addresses = {**addresses, **{service: str(subnet[-2 - index]) for index, service in enumerate(helpers)}}
    renamed = {old: addresses[service] for service in fixed for old in fixed[service]}
    model = _replace_addresses(original, renamed, subnet)
    aliases, hosts = _list_aliases(model), {}
    for service, settings in model["services"].items():
        mode = settings.get("network_mode", "bridge")
        for key in (*_DROPPED_KEYS, "networks"):
            settings.pop(key, None)
        if service in agents:
            hosts[service] = Host(aliases[service], _take_host_options(settings))
            settings["network_mode"] = f"container:{agents[service]}"
        elif mode != "bridge":
            agent = agents.get(mode.removeprefix("service:"))
            settings["network_mode"] = f"container:{agent}" if agent else mode
        else:
            address = {"ipv4_address": addresses[service]} if service in addresses else {}
            settings["networks"] = {"default": {"aliases": aliases[service], **address}}
    model["networks"] = {"default": {"name": name, "external": True}}
    return Network(model, hosts, _list_notices(original, bool(renamed)))


def _list_addresses(service: Model) -> list[str]:
    return [part["ipv4_address"] for part in service.get("networks", {}).values() if part and "ipv4_address" in part]


def _replace_addresses(model: Model, renamed: Mapping[str, str], subnet: IPv4Network) -> Model:
    """Return a copy of the model with new addresses and subnets, also inside commands and variables."""
    text = json.dumps(model)
    for network in model.get("networks", {}).values():
        for pool in network.get("ipam", {}).get("config", ()):
            if re.match(_ADDRESS, pool.get("subnet", "")):
                text = re.sub(rf"(?<![\d.]){re.escape(pool['subnet'])}", str(subnet), text)
    copy: Model = json.loads(re.sub(_ADDRESS, lambda match: renamed.get(match[0], match[0]), text))
    return copy


def _list_aliases(model: Model) -> dict[str, list[str]]:
    """Return the names under which each service can be reached in the team's own project."""
    services = model["services"]
    aliases = {name: [name, services[name].get("container_name", f"{model['name']}-{name}-1")] for name in services}
    for name, service in services.items():
        aliases[name] += [service["hostname"]] if "hostname" in service else []
        aliases[name] += [
            alias for part in service.get("networks", {}).values() for alias in (part or {}).get("aliases", ())
        ]
        for target, _, alias in (link.partition(":") for link in service.get("links", ())):
            aliases[target].append(alias or target)
    return {name: list(dict.fromkeys(names)) for name, names in aliases.items()}


def _take_host_options(service: Model) -> dict[str, object]:
    options = {key: service.pop(key) for key in _HOST_KEYS if key in service}
    if hosts := service.pop("extra_hosts", None):
        options["extra_hosts"] = hosts if isinstance(hosts, dict) else [host.replace("=", ":", 1) for host in hosts]
    return options


def _list_notices(model: Model, has_fixed_addresses: bool) -> list[str]:
    networks = model.get("networks", {})
    is_special = len(networks) > 1 or any(
        part.get("name") != f"{model['name']}_{key}" for key, part in networks.items()
    )
    names = ", ".join(part.get("name", key) for key, part in networks.items())
    return [
        *([f"networks: one private network replaces {names}"] if is_special else []),
        *(["fixed addresses: replaced in the Compose file, but not in images or mounted files"] * has_fixed_addresses),
    ]
