"""The environments whose machines exist already, and are named by `--hosts`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker import hosts as containers
from splitbrain.harness.environments.ssh import hosts as machines
from splitbrain.harness.errors import UsageError

_NODES: Final[Mapping[str, tuple[Callable[[str], tuple[Node, ...]], str]]] = {
    "attach": (lambda option: tuple(containers.container_hosts(option)), containers.EXAMPLE),
    "ssh": (lambda option: tuple(host.node for host in machines.ssh_hosts(option)), machines.EXAMPLE),
}

EXISTING: Final = tuple(_NODES)


def nodes_of(environment: str, hosts: str | None) -> tuple[Node, ...]:
    """Return the names of the nodes in `--hosts`. Raises `UsageError`, which lists all mistakes."""
    parse, example = _NODES[environment]
    if hosts is None:
        raise UsageError(f"--env {environment}: name the machines, such as --hosts {example},n2=...")
    return parse(hosts)
