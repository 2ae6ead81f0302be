"""Give each host of a Swarm its own volumes.

A file for Swarm may use one name for the volumes of all nodes, and pin each node to another host. On one machine, these
nodes would overwrite each other's files.
"""

from __future__ import annotations

import copy
import re
from dataclasses import replace

from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.project import Project

_EQUALITY = r"\s*(node\.(?:hostname|id|labels\.[\w.-]+))\s*==\s*(\S+)\s*"
"""The attribute and the value in a constraint such as `node.hostname == aws01`."""


def separate_host_volumes(project: Project) -> Project:
    """Return the project with a volume for each host, where services on different hosts mount the same local volume."""
    model = copy.deepcopy(project.model)
    notices = list(project.notices)
    for key, volume in project.model.get("volumes", {}).items():
        may_be_remote = volume.get("external") or volume.get("driver_opts") or volume.get("driver", "local") != "local"
        if may_be_remote:
            continue
        users = [service for service in model["services"].values() if _list_mounts(service, key)]
        hosts = _group_by_host(users)
        if len(hosts) < 2:
            continue
        for number, services in enumerate(hosts, 1):
            own_key = f"{key}-of-host-{number}"
            model["volumes"][own_key] = {"name": f"{model['name']}_{own_key}"}
            for service in services:
                for mount in _list_mounts(service, key):
                    mount["source"] = own_key
        notices.append(f"volumes: as in a Swarm, each host in `deploy.placement` has its own {key}")
    return replace(project, model=model, notices=notices)


def _list_mounts(service: Model, key: str) -> list[Model]:
    return [mount for mount in service.get("volumes", ()) if mount["type"] == "volume" and mount.get("source") == key]


def _group_by_host(services: list[Model]) -> list[list[Model]]:
    """Return groups of services that cannot share a host; none unless one attribute places all the services."""
    constraints = [_read_constraints(service) for service in services]
    groupings = []
    for attribute in sorted({attribute for own in constraints for attribute in own}):
        if not all(attribute in own for own in constraints):
            continue
        groups: dict[str, list[Model]] = {}
        for service, own in zip(services, constraints, strict=True):
            groups.setdefault(own[attribute], []).append(service)
        groupings.append(list(groups.values()))
    return max(groupings, key=len, default=[])


def _read_constraints(service: Model) -> dict[str, str]:
    constraints = service.get("deploy", {}).get("placement", {}).get("constraints", ())
    matches = [re.fullmatch(_EQUALITY, constraint.lower()) for constraint in constraints]  # Swarm ignores the case
    return {match[1]: match[2] for match in matches if match}
