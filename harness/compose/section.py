"""Guess the section `x-splitbrain` for a project that has none."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

from splitbrain.harness.compose.project import SECTION, Project
from splitbrain.harness.compose.startup import COMPLETED


def suggest_section(project: Project, client: Sequence[str]) -> str:
    """Return the section as YAML. The nodes are the largest group of services with one image or similar names."""
    services = project.services
    by_name = _find_largest_group(services, lambda name: re.sub(r"\d+|(?<=[-_])[a-z]$", "", name))
    needs = [pair for service in services.values() for pair in service.get("depends_on", {}).items()]
    jobs = {name for name, need in needs if need["condition"] == COMPLETED}
    by_image = _find_largest_group(
        [name for name in services if name not in jobs],
        lambda name: json.dumps(
            [services[name].get("image") or services[name].get("build"), "volumes" in services[name]]
        ),
    )
    nodes = max(by_image, by_name, key=len)
    ports = [port["target"] for node in nodes for port in services[node].get("ports", ())]
    ports += [str(port).partition("/")[0] for node in nodes for port in services[node].get("expose", ())]
    return (
        f"{SECTION}:\n"
        f"  nodes: [{', '.join(nodes)}]  # the services that get faults\n"
        f"  port: {next(iter(ports), 'PORT')}  # where a node serves clients, inside its container\n"
        f"  client: [{', '.join(client)}]\n"
    )


def _find_largest_group(names: Iterable[str], find_key: Callable[[str], str]) -> list[str]:
    groups = defaultdict(list)
    for name in names:
        groups[find_key(name)].append(name)
    return max(groups.values(), key=len, default=[])
