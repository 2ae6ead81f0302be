"""Sidecar containers, which run an agent in the network of a user's container. All calls to the Docker SDK block.

Only `restore`, which undoes the faults of a run, changes the user's container.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from splitbrain.harness.environments.docker import container_control
from splitbrain.harness.environments.docker.exec_in_container import kill_commands
from splitbrain.harness.environments.docker.run_resources import VOLUME, remove_container
from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from docker import DockerClient

_TARGET_LABEL = "splitbrain.beside"
"""The label of a sidecar that holds the id of the container whose network it has joined."""
_SIGKILL_EXIT_CODE = 128 + 9
_REMOVE_FILTERS_SCRIPT = """
import sys
from splitbrain.harness.agent.iptables_chains import Filters
filters = Filters(sys.argv[1])
for kind in filters.caught():
    filters.remove(kind)
"""


@dataclass(frozen=True, slots=True)
class ContainerNetworking:
    """Where a running container can be reached: its address in each network, and its published TCP ports."""

    addresses: Mapping[str, str]
    published: Mapping[int, tuple[str, int]]


def inspect_networking(client: DockerClient, name: str) -> ContainerNetworking:
    """Return the container's addresses and ports. Raises `UsageError` if it is not running or has no network of its
    own.
    """
    from docker.errors import NotFound

    try:
        details: dict[str, Any] = client.api.inspect_container(name)
    except NotFound as error:
        raise UsageError(f"--hosts: there is no container {name}") from error
    if not details["State"]["Running"] or details["State"]["Paused"]:
        raise UsageError(f"--hosts: the container {name} is not running: start it first")
    networks = details["NetworkSettings"]["Networks"] or {}
    addresses = {network: endpoint["IPAddress"] for network, endpoint in networks.items() if endpoint["IPAddress"]}
    if not addresses:
        mode = details["HostConfig"]["NetworkMode"]
        raise UsageError(f"--hosts: the container {name} has no network of its own, but the mode {mode}")
    ports = details["NetworkSettings"]["Ports"] or {}
    published = {
        int(port.partition("/")[0]): (bindings[0]["HostIp"], int(bindings[0]["HostPort"]))
        for port, bindings in ports.items()
        if bindings and port.endswith("/tcp")
    }
    return ContainerNetworking(addresses, published)


def create_agent(client: DockerClient, name: str, image: str, target: str, labels: Mapping[str, str]) -> None:
    """Start an idle container for an agent in the network of the container `target`."""
    from docker.types import Mount

    client.containers.create(
        image,
        name=name,
        labels={**labels, _TARGET_LABEL: client.api.inspect_container(target)["Id"]},
        cap_drop=["ALL"],
        cap_add=["NET_ADMIN"],
        security_opt=["no-new-privileges"],
        network_mode=f"container:{target}",
        mounts=[Mount(target=VOLUME, source=None, labels=dict(labels))],
    ).start()


def list_other_agents(client: DockerClient, name: str, agent: str) -> list[str]:
    """Return the names of the agents beside the container, apart from `agent`."""
    from docker.errors import NotFound

    try:
        label = f"{_TARGET_LABEL}={client.api.inspect_container(name)['Id']}"
    except NotFound:
        return []
    sidecars = client.api.containers(all=True, filters={"label": label})
    return sorted({sidecar["Names"][0].lstrip("/") for sidecar in sidecars} - {agent})


def rejoin_network(client: DockerClient, name: str) -> None:
    """Restart a sidecar, so that it joins the new network namespace of its restarted target."""
    client.api.restart(name, timeout=1)


def restore(client: DockerClient, agent: str, prefix: str, name: str, mark: str | None) -> list[str]:
    """Undo the faults in container `name`, remove its sidecar `agent`, and return a line for each change.

    A paused container is resumed, and one that SIGKILL ended is started unless it ran out of memory. Neither happens
    while another run's agent is beside it. Raises OSError if the chains with `prefix` cannot be removed.

    Commands of `node.run` whose mark begins with `mark` are killed, unless it is None.
    """
    from docker.errors import APIError, NotFound

    changes = []
    with suppress(NotFound):  # it was never created, or has been removed before
        if container_control.inspect_state(client, agent).pid:
            code, output = client.containers.get(agent).exec_run(
                ["python3", "-P", "-c", _REMOVE_FILTERS_SCRIPT, prefix]
            )
            if code:
                raise OSError(f"the packet filters of {name} cannot be removed: {output!r}")
        if mark is not None:
            with suppress(APIError):  # undoing the faults matters more, and the container may be gone
                kill_commands(client, name, agent, mark)
        remove_container(client, agent)
        changes.append(f"removed {agent}")
    try:
        state: dict[str, Any] = client.api.inspect_container(name)["State"]
    except NotFound:
        return changes
    if list_other_agents(client, name, agent):  # then the other run is responsible for its state
        return changes
    if state["Paused"]:
        client.api.unpause(name)
        changes.append(f"resumed {name}")
    elif not state["Running"] and state["ExitCode"] == _SIGKILL_EXIT_CODE and not state["OOMKilled"]:
        client.api.start(name)
        changes.append(f"started {name}")
    return changes
