"""Guess which services of a Compose file are the nodes.

Clients connect to every node. So in a system with several roles, the nodes are the services of the role that serves
clients, and the other roles are helpers.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from splitbrain.harness.compose.guess.ports import list_declared
from splitbrain.harness.compose.model.expansion import count_replicas
from splitbrain.harness.compose.model.jobs import find_last_step, guess_jobs, has_job_word, is_idle, join_command
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.startup import COMPLETED, needs_node

_SIDE_SERVERS = (
    r".*proxy|nginx|envoy|traefik|caddy|lb|.*balancer|pgbouncer|pgpool|gateway|ingress"
    r"|.*exporter|prometheus|pushgateway|grafana|jaeger|metrics|console|ui|dashboard|adminer|.+admin|registry"
)
"""Words in the names, images and programs of servers that are rarely under test, such as `haproxy`."""
_TOOLS = r"admin|cli|client|tools?|init|setup|bootstrap|job|migrat(e|ions?)|bench(mark)?|workload|loadgen"
"""The same for services that are rarely servers, such as `kv-init`."""
_COORDINATORS = r"etcd|zoo(keeper)?|zk|keeper|consul|pd|zero|bookie|coordinator|controller|monitor|sentinel"
"""The same for services, such as `zk-1`, that are the nodes only if no others could be."""
_POSITIONS = r"bootstrap|init|seed|join|primary|master|leader|secondary|replica|slave|standby|follower"
"""Words that distinguish the members of one role."""
_HELD_BACK = r"(?i)\w*(auto_?start=(0|false|no)|spare=(1|true|yes)|=(cold.)?spare)"
"""A variable such as `NODE_AUTOSTART=0`, `COLD_SPARE=true` or `ROLE=spare`."""
_REPLICA_MARK = r"\d+|(?<=[-_])[a-z]$"
"""What distinguishes the names of a cluster's services: `2` in `kv2`, or `b` in `kv-b`."""


class _Rank(NamedTuple):
    """How likely a group of services is to be the nodes. Earlier fields matter more."""

    may_be_tested: bool
    is_main_cluster: bool
    is_front: bool
    has_plain_name: bool
    size: int
    is_server: bool


def guess_nodes(services: Mapping[str, Model], active: Collection[str]) -> list[str]:
    """Return the services that most likely are the cluster. `active` has those that start without another profile."""
    names = _list_possible_nodes(services)
    groups = [_leave_out_spares(group, services, active) for group in _group_similar(names, services)]

    def count(group: Sequence[str]) -> int:
        return sum(count_replicas(services[name]) or 1 for name in group)

    def may_be_tested(group: Sequence[str]) -> bool:
        # Several services with data are a cluster, whatever they are called.
        has_data = all(_find_data_sources(services[name]) for name in group)
        return not _sounds_like_helper(group[0], services) or (has_data and count(group) > 1)

    clusters = [group for group in groups if may_be_tested(group) and count(group) > 1]

    def rank(group: list[str]) -> _Rank:
        first = group[0]
        is_cluster = group in clusters or not clusters
        return _Rank(
            may_be_tested=may_be_tested(group),
            is_main_cluster=is_cluster and not _mentions(_COORDINATORS, first, services[first]),
            is_front=not any(_is_behind(group, other, services) for other in clusters),
            has_plain_name=not _sounds_like_helper(first, services),
            size=count(group),
            is_server=first not in guess_jobs(services, nodes=set(names) - set(group)),
        )

    best = max(groups, key=rank, default=[])
    members = [name for name in names if name in best or _is_peer(name, best, services)]
    return _leave_out_spares(members, services, active)


def list_init_containers(services: Mapping[str, Model]) -> set[str]:
    """Return the services for whose completion another one waits."""
    needs = [pair for service in services.values() for pair in service.get("depends_on", {}).items()]
    return {name for name, need in needs if need["condition"] == COMPLETED}


def _mentions(pattern: str, name: str, service: Model) -> bool:
    """Return whether the pattern matches a word in the service's name or program, or the last word of its image."""
    words = re.findall("[a-z]+", f"{name} {_find_program(service)}".lower())
    image = service.get("image", "").rpartition("/")[2].partition(":")[0]  # without the registry and the tag
    words += re.findall("[a-z]+", image)[-1:]
    return any(re.fullmatch(pattern, word) for word in words)


def _sounds_like_helper(name: str, services: Mapping[str, Model]) -> bool:
    return has_job_word(name) or _mentions(f"{_SIDE_SERVERS}|{_TOOLS}", name, services[name])


def _list_possible_nodes(services: Mapping[str, Model]) -> list[str]:
    """Return the services that may start a server; all of them if none does."""
    init_containers = list_init_containers(services)
    servers = [name for name, service in services.items() if name not in init_containers and not _is_cold(service)]
    return servers or list(services)


def _is_cold(service: Model) -> bool:
    """Return whether the service starts no server, as a spare does that is to join later."""
    variables = [f"{name}={value}" for name, value in service.get("environment", {}).items()]
    is_held_back = any(re.fullmatch(_HELD_BACK, variable) for variable in variables)
    return is_held_back or count_replicas(service) == 0 or is_idle(join_command(service))


def _leave_out_spares(group: Sequence[str], services: Mapping[str, Model], active: Collection[str]) -> list[str]:
    """Return the members that start together: the active ones or, if those are no cluster, one profile more."""
    started = [name for name in group if name in active]
    profiles = Counter(profile for name in group for profile in services[name].get("profiles", ()))
    if len(started) > 1 or not profiles:
        return started
    profile, size = profiles.most_common(1)[0]
    if size == 1:  # each member has a profile of its own
        return list(group)
    return [name for name in group if name in active or profile in services[name]["profiles"]]


def _group_similar(names: Sequence[str], services: Mapping[str, Model]) -> list[list[str]]:
    """Put each service into two groups: with those that run the same program, and with those of similar names."""
    groups: dict[tuple[object, ...], list[str]] = defaultdict(list)
    for name in names:
        service = services[name]
        kind = (_sounds_like_helper(name, services), _mentions(_COORDINATORS, name, service))
        role = _find_role(name, services)
        by_program = (kind, _identify_image(service), _find_program(service), role, "volumes" in service)
        by_name = (kind, re.sub(_REPLICA_MARK, "", name))
        groups[by_program].append(name)
        groups[by_name].append(name)
    return list(groups.values())


def _is_peer(name: str, group: Sequence[str], services: Mapping[str, Model]) -> bool:
    """Return whether the service is set up like a member of the group, whatever it is called."""
    service = services[name]
    for member in group:
        other = services[member]
        if _identify_image(service) != _identify_image(other):
            continue
        if _find_role(name, services) != _find_role(member, services):
            continue
        has_same_program = _find_program(service) == _find_program(other)
        has_same_command = bool(join_command(service)) and join_command(service) == join_command(other)
        has_same_port = bool(set(list_declared(service)) & set(list_declared(other)))
        has_same_check = "healthcheck" in service and service["healthcheck"] == other.get("healthcheck")
        has_own_data = _has_own_data_like(service, other)
        is_founder = needs_node(member, services, [name]) and _mentions(_POSITIONS, name, {})
        # The members of another role often have the same program and directories, but rarely the same ports.
        may_be_other_role = _mentions(_COORDINATORS, name, service) != _mentions(_COORDINATORS, member, other)
        if may_be_other_role and not has_same_port and not has_same_command:
            continue
        if sum([has_same_program, has_same_command, has_same_port, has_same_check, has_own_data, is_founder]) >= 2:
            return True
    return False


def _has_own_data_like(service: Model, other: Model) -> bool:
    """Return whether both services write to a mount at the same path, but not to the same mount."""
    own = _find_data_sources(service)
    others = _find_data_sources(other)
    return any(own[target] is None or own[target] != others[target] for target in own.keys() & others.keys())


def _find_data_sources(service: Model) -> dict[str, str | None]:
    """Return the source of each writable directory, by its path in the container; None for an anonymous volume."""
    writable = [mount for mount in service.get("volumes", ()) if not mount.get("read_only")]
    return {mount["target"]: mount.get("source") for mount in writable if not posixpath.splitext(mount["target"])[1]}


def _is_behind(group: Sequence[str], other: Sequence[str], services: Mapping[str, Model]) -> bool:
    """Return whether `other` is another role of the same system that needs the group, as brokers need their storage."""
    role = _find_role(group[0], services)
    other_role = _find_role(other[0], services)
    if not role or not other_role or role == other_role:
        return False
    has_same_image = _identify_image(services[group[0]]) == _identify_image(services[other[0]])
    return has_same_image and needs_node(other[0], services, group)


def _find_role(name: str, services: Mapping[str, Model]) -> frozenset[str]:
    """Return the subcommands after which the service is named: `alpha`, if `alpha1` runs `dgraph alpha`.

    A word counts only if it names several containers, so that `kv alice` and `kv bob` are no roles.
    """
    namesakes = Counter[str]()
    for other, service in services.items():
        for word in _list_subcommands(service).intersection(re.findall("[a-z]+", other)):
            namesakes[word] += count_replicas(service) or 1
    return frozenset(word for word in _list_subcommands(services[name]) if namesakes[word] > 1)


def _list_subcommands(service: Model) -> set[str]:
    words = re.findall(r"(?<!\S)[a-z]+(?!\S)", join_command(service))
    return {word for word in words if not re.fullmatch(_POSITIONS, word)}


def _identify_image(service: Model) -> str:
    return json.dumps(service.get("image") or service.get("build"))


def _find_program(service: Model) -> str:
    """Return the name of the program in the entry point or the command; an empty string if neither names one."""
    words = service.get("entrypoint") or service.get("command")
    if not words or words[0].startswith("-"):
        return ""
    if "-c" not in words[:2] or not words[0].endswith("sh"):
        return str(posixpath.basename(words[0]))
    # Every role may be started by a shell. What differs is its last step, such as `bin/pulsar bookie`.
    program, _, arguments = find_last_step(service).partition(" ")
    subcommand = arguments.partition(" ")[0]
    if re.fullmatch("[a-z][a-z-]+", subcommand) and not re.fullmatch(_POSITIONS, subcommand):
        return f"{posixpath.basename(program)} {subcommand}"
    return posixpath.basename(program)
