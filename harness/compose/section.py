"""Guess the section `x-splitbrain` for a project that has none."""

from __future__ import annotations

import json
import posixpath
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from splitbrain.harness.compose.expansion import count_replicas
from splitbrain.harness.compose.program import Model
from splitbrain.harness.compose.project import SECTION, Project
from splitbrain.harness.compose.startup import COMPLETED, guess_jobs

_NOT_NODES = (
    r".*proxy|nginx|envoy|traefik|caddy|lb|.*balancer|pgbouncer|pgpool|gateway|ingress"
    r"|.*exporter|prometheus|pushgateway|grafana|jaeger|metrics|console|ui|dashboard|.*admin(er)?|registry"
    r"|cli|client|tools?|init|setup|bootstrap|job|migrat(e|ions?)|bench(mark)?"
)
"""A service is not a node if its name, image or program has such a word, as `haproxy` and `kv-init` do."""
_COORDINATORS = r"etcd|zoo(keeper)?|zk|keeper|consul|pd|coordinator|monitor|sentinel"
"""A service with such a word, as in `zk-1`, is a node only if no other service could be."""
_REPLICA_MARK = r"\d+|(?<=[-_])[a-z]$"
"""What distinguishes the names of a cluster's services: `2` in `kv2`, or `b` in `kv-b`."""
_UNKNOWN_PORT = "PORT"
_CLIENT_PORTS = (2181, 2379, 3306, 4222, 5432, 5672, 6379, 8500, 9042, 9092, 9200, 26257, 27017)
"""The usual ports of databases, which files often list after those for monitoring."""


def suggest_section(project: Project, client: Sequence[str]) -> str:
    """Return the section as YAML. Comments say what is a guess."""
    services = project.all_services
    needs = [pair for service in services.values() for pair in service.get("depends_on", {}).items()]
    init_containers = {name for name, need in needs if need["condition"] == COMPLETED}
    servers = [
        name for name in services if name not in init_containers and not _mentions(_NOT_NODES, name, services[name])
    ]
    nodes = _guess_nodes(servers or list(services), services)
    other_servers = [name for name in servers if name not in nodes and name not in guess_jobs(services, nodes)]
    port, other_ports = _guess_port({node: _list_ports(services[node]) for node in nodes})

    lines = [f"{SECTION}:", f"  nodes: {format_list(nodes)}  # the services that get faults"]
    if len(nodes) < len(services):
        lines.append(_mark_guess(other_servers))
    lines.append(f"  port: {port}  # where a node serves clients, inside its container")
    if port != _UNKNOWN_PORT:
        lines.append(_mark_guess(other_ports))
    lines.append(f"  client: {format_list(client)}")
    lines.append("  # max_value_bytes: 10000  # to test with strings of up to this size, instead of small integers")
    return "".join(f"{line}\n" for line in lines)


def format_list(words: Iterable[str]) -> str:
    """Return a list in YAML, with quotes only where they are needed."""
    items = [word if re.fullmatch(r"[-./_a-zA-Z0-9]+", word) else json.dumps(word) for word in words]
    return f"[{', '.join(items)}]"


def _mark_guess(others: Sequence[object]) -> str:
    comment = "  # that is a guess"
    if others:
        comment += f"; other candidates: {', '.join(map(str, others))}"
    return comment


def _find_program(service: Model) -> str:
    """Return the name of the program in the entry point or the command; an empty string if neither names one."""
    words = service.get("entrypoint") or service.get("command")
    if not words or words[0].startswith("-"):
        return ""
    return str(posixpath.basename(words[0]))


def _mentions(pattern: str, name: str, service: Model) -> bool:
    """Return whether the pattern matches a word in the service's name or program, or the last word of its image."""
    words = re.findall("[a-z]+", f"{name} {_find_program(service)}".lower())
    image = service.get("image", "").rpartition("/")[2].partition(":")[0]  # without the registry and the tag
    words += re.findall("[a-z]+", image)[-1:]
    return any(re.fullmatch(pattern, word) for word in words)


class _Rank(NamedTuple):
    """How likely a group of services is to be the nodes. Earlier fields matter more."""

    is_main_cluster: bool
    size: int
    is_server: bool


def _guess_nodes(names: Sequence[str], services: Mapping[str, Model]) -> list[str]:
    """Return the group of similar services that is most likely to be the cluster under test."""
    groups = _group_similar(names, services)
    are_all_single = all(len(group) == 1 for group in groups)

    def rank(group: list[str]) -> _Rank:
        first = group[0]
        size = sum(count_replicas(services[name]) or 1 for name in group)
        is_cluster = size > 1 or are_all_single
        is_coordinator = _mentions(_COORDINATORS, first, services[first])
        is_job = first in guess_jobs(services, nodes=set(names) - set(group))
        return _Rank(is_main_cluster=is_cluster and not is_coordinator, size=size, is_server=not is_job)

    return max(groups, key=rank, default=[])


def _group_similar(names: Sequence[str], services: Mapping[str, Model]) -> list[list[str]]:
    """Put each service into two groups: with those that run the same program, and with those of similar names."""
    groups: dict[tuple[object, ...], list[str]] = defaultdict(list)
    for name in names:
        service = services[name]
        is_coordinator = _mentions(_COORDINATORS, name, service)
        image = json.dumps(service.get("image") or service.get("build"))
        by_program = (is_coordinator, image, _find_program(service), "volumes" in service)
        by_name = (is_coordinator, re.sub(_REPLICA_MARK, "", name))
        groups[by_program].append(name)
        groups[by_name].append(name)
    return list(groups.values())


def _list_ports(service: Model) -> list[int]:
    """Return the distinct ports inside the container that the service publishes or exposes."""
    ports = [port["target"] for port in service.get("ports", ())]
    for entry in service.get("expose", ()):  # such as 7000, 7000/tcp or 7000-7005
        ports += re.findall(r"^\d+", str(entry))
    return list(dict.fromkeys(map(int, ports)))


def _guess_port(ports: Mapping[str, Sequence[int]]) -> tuple[str, list[int]]:
    """Return the value of `port` in YAML, given each node's ports, and the other candidates."""
    chosen = {node: _choose_port(own) for node, own in ports.items() if own}
    if not chosen:
        return _UNKNOWN_PORT, []

    candidates = {port for own in ports.values() for port in own}
    distinct = set(chosen.values())
    if len(distinct) > 1 and chosen.keys() == ports.keys():
        pairs = ", ".join(f"{node}: {port}" for node, port in chosen.items())
        return f"{{{pairs}}}", sorted(candidates - distinct)
    first = next(iter(chosen.values()))
    return str(first), sorted(candidates - {first})


def _choose_port(ports: Sequence[int]) -> int:
    """Prefer a usual port, or one that is derived from a usual port, as 9093 and 19092 are from 9092."""
    for port in ports:
        if any((port - usual) % 10_000 < 5 for usual in _CLIENT_PORTS):
            return port
    return ports[0]
