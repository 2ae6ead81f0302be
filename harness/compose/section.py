"""Guess the section `x-splitbrain` for a project that has none."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Sequence

from splitbrain.harness.compose.project import SECTION, Project


def suggest_section(project: Project, client: Sequence[str]) -> str:
    """Return the section as YAML. The nodes are the largest group of services with similar names, or else images."""
    services = project.services
    by_name = _find_largest_group(project, lambda name: re.sub(r"\d+|(?<=[-_])[a-z]$", "", name))
    by_image = _find_largest_group(
        project, lambda name: json.dumps([services[name].get(key) for key in ("image", "build")])
    )
    nodes = by_name if len(by_name) > 1 else by_image
    ports = [port["target"] for node in nodes for port in services[node].get("ports", ())]
    ports += [str(port).partition("/")[0] for node in nodes for port in services[node].get("expose", ())]
    return (
        f"{SECTION}:\n"
        f"  nodes: [{', '.join(nodes)}]  # the services that get faults\n"
        f"  port: {next(iter(ports), 'PORT')}  # where a node serves clients, inside its container\n"
        f"  client: [{', '.join(client)}]\n"
    )


def _find_largest_group(project: Project, find_key: Callable[[str], str]) -> list[str]:
    groups = defaultdict(list)
    for name in project.services:
        groups[find_key(name)].append(name)
    return max(groups.values(), key=len, default=[])
