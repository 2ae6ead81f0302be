"""Guess the section `x-splitbrain` for a project that has none."""

from __future__ import annotations

import json
import posixpath
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from splitbrain.harness.compose.expansion import count_replicas
from splitbrain.harness.compose.program import Model
from splitbrain.harness.compose.project import SECTION, Project
from splitbrain.harness.compose.startup import COMPLETED, guess_jobs

_NOT_NODES = (
    r".*proxy|nginx|envoy|traefik|caddy|lb|.*balancer|pgbouncer|pgpool|gateway|ingress"
    r"|.*exporter|prometheus|pushgateway|grafana|jaeger|metrics|console|ui|dashboard|.*admin(er)?|registry"
    r"|cli|client|tools?|init|setup|bootstrap|job|migrat(e|ions?)|bench(mark)?"
)
"""A service with such a word in its name, or in that of its image or program, is not a node."""
_COORDINATORS = r"etcd|zoo(keeper)?|zk|keeper|consul|pd|coordinator|monitor|sentinel"
"""Such a service is a node only if no other service could be."""
_CLIENT_PORTS = (2181, 2379, 3306, 4222, 5432, 5672, 6379, 8500, 9042, 9092, 9200, 26257, 27017)
"""The usual ports of databases, which files often list after those for monitoring."""


def suggest_section(project: Project, client: Sequence[str]) -> str:
    """Return the section as YAML. Comments say what is a guess."""
    services = project.all_services
    needs = [pair for service in services.values() for pair in service.get("depends_on", {}).items()]
    jobs = {name for name, need in needs if need["condition"] == COMPLETED}
    servers = [name for name in services if name not in jobs and not _mentions(_NOT_NODES, name, services[name])]
    nodes = _guess_nodes(servers or [*services], services)
    others = [name for name in servers if name not in nodes and name not in guess_jobs(services, nodes)]
    port, other_ports = _guess_port({node: _list_ports(services[node]) for node in nodes})
    lines = [
        f"{SECTION}:",
        f"  nodes: {format_list(nodes)}  # the services that get faults",
        *([_mark_guess(others)] if len(nodes) < len(services) else []),
        f"  port: {port}  # where a node serves clients, inside its container",
        *([_mark_guess(other_ports)] if port != "PORT" else []),
        f"  client: {format_list(client)}",
    ]
    return "".join(f"{line}\n" for line in lines)


def format_list(words: Iterable[str]) -> str:
    """Return a list in YAML, with quotes only where they are needed."""
    return f"[{', '.join(word if re.fullmatch(r'[-./_a-zA-Z0-9]+', word) else json.dumps(word) for word in words)}]"


def _mark_guess(others: Sequence[object]) -> str:
    return "  # that is a guess" + f"; other candidates: {', '.join(map(str, others))}" * bool(others)


def _find_program(service: Model) -> str:
    """Return the first word of the entry point or the command, if that is not an option."""
    word = next(iter(service.get("entrypoint") or service.get("command") or ()), "-")
    return "" if word.startswith("-") else posixpath.basename(word)


def _mentions(pattern: str, name: str, service: Model) -> bool:
    image = service.get("image", "").rpartition("/")[2].partition(":")[0]
    words = [*re.findall("[a-z]+", f"{name} {_find_program(service)}".lower()), *re.findall("[a-z]+", image)[-1:]]
    return any(re.fullmatch(pattern, word) for word in words)


def _guess_nodes(names: Sequence[str], services: Mapping[str, Model]) -> list[str]:
    """Return the largest group of services with one program or with similar names."""
    groups = defaultdict(list)
    for name in names:
        service = services[name]
        is_coordinator = _mentions(_COORDINATORS, name, services[name])
        image = json.dumps(service.get("image") or service.get("build"))
        groups[is_coordinator, image, _find_program(service), "volumes" in service].append(name)
        groups[is_coordinator, re.sub(r"\d+|(?<=[-_])[a-z]$", "", name), "", False].append(name)

    def rank(group: list[str]) -> tuple[bool, int, bool]:
        size = sum(count_replicas(services[name]) or 1 for name in group)
        is_cluster = size > 1 or all(len(other) == 1 for other in groups.values())
        is_job = group[0] in guess_jobs(services, {*names} - {*group})
        return is_cluster and not _mentions(_COORDINATORS, group[0], services[group[0]]), size, not is_job

    return max(groups.values(), key=rank, default=[])


def _list_ports(service: Model) -> list[int]:
    ports = [port["target"] for port in service.get("ports", ())]
    ports += [port for entry in service.get("expose", ()) for port in re.findall(r"^\d+", str(entry))]
    return list(dict.fromkeys(map(int, ports)))


def _guess_port(ports: Mapping[str, Sequence[int]]) -> tuple[str, list[int]]:
    """Return the value of `port`, given each node's ports, and the other candidates."""

    def choose(candidates: Sequence[int]) -> int:
        """Prefer a usual port, or one like 9093 or 19092 that is derived from it."""
        return max(candidates, key=lambda port: any(0 <= (port - usual) % 10_000 < 5 for usual in _CLIENT_PORTS))

    chosen = {node: choose(own) for node, own in ports.items() if own}
    others = sorted({port for own in ports.values() for port in own})
    if len({*chosen.values()}) > 1 and len(chosen) == len(ports):
        value = ", ".join(f"{node}: {port}" for node, port in chosen.items())
        return f"{{{value}}}", [port for port in others if port not in chosen.values()]
    first = next(iter(chosen.values()), "PORT")
    return str(first), [port for port in others if port != first]
