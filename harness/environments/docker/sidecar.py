"""Agents in containers of their own that join the network of a container which is not ours: blocking calls of the SDK.

Nothing here changes the other container, except `restore`, which undoes what a run did to it.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from splitbrain.harness.environments.docker import container_control
from splitbrain.harness.environments.docker.containers import VOLUME, remove_container
from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from docker import DockerClient

_BESIDE = "splitbrain.beside"
"""The label of an agent's container that has the id of its neighbour."""
_KILLED = 128 + 9
_REMOVE_FILTERS = """
import sys
from splitbrain.harness.agent.filters import Filters
filters = Filters(sys.argv[1])
for kind in filters.caught():
    filters.remove(kind)
"""


@dataclass(frozen=True, slots=True)
class Neighbour:
    """Where a running container can be reached: its address in each network, and its published TCP ports."""

    addresses: Mapping[str, str]
    published: Mapping[int, tuple[str, int]]


def look(client: DockerClient, name: str) -> Neighbour:
    """Return where the container is. Raises `UsageError` if it is not running, or has no network of its own."""
    from docker.errors import NotFound

    try:
        found: dict[str, Any] = client.api.inspect_container(name)
    except NotFound as error:
        raise UsageError(f"--hosts: there is no container {name}") from error
    if not found["State"]["Running"] or found["State"]["Paused"]:
        raise UsageError(f"--hosts: the container {name} is not running: start it first")
    networks = found["NetworkSettings"]["Networks"] or {}
    addresses = {network: end["IPAddress"] for network, end in networks.items() if end["IPAddress"]}
    if not addresses:
        mode = found["HostConfig"]["NetworkMode"]
        raise UsageError(f"--hosts: the container {name} has no network of its own, but the mode {mode}")
    ports = found["NetworkSettings"]["Ports"] or {}
    published = {
        int(port.partition("/")[0]): (ends[0]["HostIp"], int(ends[0]["HostPort"]))
        for port, ends in ports.items()
        if ends and port.endswith("/tcp")
    }
    return Neighbour(addresses, published)


def create_agent(client: DockerClient, name: str, image: str, beside: str, labels: Mapping[str, str]) -> None:
    """Start an idle container for an agent in the network of the container `beside`."""
    from docker.types import Mount

    client.containers.create(
        image,
        name=name,
        labels={**labels, _BESIDE: client.api.inspect_container(beside)["Id"]},
        cap_drop=["ALL"],
        cap_add=["NET_ADMIN"],
        security_opt=["no-new-privileges"],
        network_mode=f"container:{beside}",
        mounts=[Mount(target=VOLUME, source=None, labels=dict(labels))],
    ).start()


def other_agents(client: DockerClient, name: str, agent: str) -> list[str]:
    """Return the names of the agents beside the container, apart from `agent`."""
    from docker.errors import NotFound

    try:
        label = f"{_BESIDE}={client.api.inspect_container(name)['Id']}"
    except NotFound:
        return []
    found = client.api.containers(all=True, filters={"label": label})
    return sorted({one["Names"][0].lstrip("/") for one in found} - {agent})


def join_again(client: DockerClient, name: str) -> None:
    """Move an agent's container to the network that its neighbour has since it was started again."""
    client.api.restart(name, timeout=1)


def restore(client: DockerClient, agent: str, prefix: str, name: str) -> list[str]:
    """Undo what was done to the container, remove that of its agent, and return a line for each change."""
    from docker.errors import NotFound

    done = []
    with suppress(NotFound):  # it was never created, or has been removed before
        if container_control.state_of(client, agent).pid:
            code, output = client.containers.get(agent).exec_run(["python3", "-P", "-c", _REMOVE_FILTERS, prefix])
            if code:
                raise OSError(f"the packet filters of {name} cannot be removed: {output!r}")
        remove_container(client, agent)
        done.append(f"removed {agent}")
    try:
        state: dict[str, Any] = client.api.inspect_container(name)["State"]
    except NotFound:
        return done
    if other_agents(client, name, agent):  # then its state is the work of their run
        return done
    if state["Paused"]:
        client.api.unpause(name)
        done.append(f"resumed {name}")
    elif not state["Running"] and state["ExitCode"] == _KILLED and not state["OOMKilled"]:
        client.api.start(name)
        done.append(f"started {name}")
    return done
