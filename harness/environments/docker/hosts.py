"""Parsing of `--hosts` for containers that run already: `n1=container:etcd-1,n2=container:etcd-2`, or a file."""

from __future__ import annotations

import re
from collections.abc import Mapping

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.ssh.hosts import NODE_NAME, describe_duplicates, read_host_entries
from splitbrain.harness.errors import UsageError

EXAMPLE = "n1=container:etcd-1"

_CONTAINER = r"container:(?P<name>[A-Za-z0-9][A-Za-z0-9_.-]*)"
"""Such as `container:kv-1`."""


def parse_container_hosts(option: str) -> Mapping[Node, str]:
    """Return the name or id of each node's container. Raises `UsageError`, which lists all mistakes in one line."""
    hosts: list[tuple[Node, str]] = []
    errors: list[str] = []
    for position, text in read_host_entries(option, EXAMPLE):
        node, _, host = (part.strip() for part in text.partition("="))
        container = re.fullmatch(_CONTAINER, host)
        if re.fullmatch(NODE_NAME, node) and container:
            hosts.append((node, container["name"]))
        else:
            errors.append(f"{position}{text!r} is not NAME=container:CONTAINER")
    errors += describe_duplicates("name", [node for node, _ in hosts]) + describe_duplicates(
        "container", [name for _, name in hosts]
    )
    if not hosts and not errors:
        errors.append("no hosts given")
    if errors:
        raise UsageError(f"--hosts: {'; '.join(errors)}; use, for example, {EXAMPLE}")
    return dict(hosts)
