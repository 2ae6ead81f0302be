"""The environments whose machines exist already, and are named by `--hosts`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker import hosts as containers
from splitbrain.harness.environments.ssh import hosts as machines
from splitbrain.harness.errors import UsageError

_HOST_PARSERS: Final[Mapping[str, tuple[Callable[[str], tuple[Node, ...]], str]]] = {
    "attach": (lambda option: tuple(containers.parse_container_hosts(option)), containers.EXAMPLE),
    "ssh": (lambda option: tuple(host.node for host in machines.parse_ssh_hosts(option)), machines.EXAMPLE),
}

EXISTING_HOST_ENVIRONMENTS: Final = tuple(_HOST_PARSERS)


def parse_node_names(environment: str, hosts: str | None) -> tuple[Node, ...]:
    """Return the names of the nodes in `--hosts`. Raises `UsageError`, which lists all mistakes."""
    parse, example = _HOST_PARSERS[environment]
    if hosts is None:
        raise UsageError(f"--env {environment}: name the machines, such as --hosts {example},n2=...")
    return parse(hosts)
