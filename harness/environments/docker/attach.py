"""The `attach` environment: containers that are running already, those of a compose project for instance.

Only the named containers are touched. Beside each, an agent runs in a container of ours that has joined its network. A
container that was killed and started has a new network, without packet filters, so its agent has to join anew.

At the end, and in `splitbrain heal`, packet filters are removed, paused containers continue, and killed ones start.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Annotated, ClassVar

import msgspec

from splitbrain.harness.environments.agent_environment import PREFIX
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.concurrency import all_of
from splitbrain.harness.environments.docker import container_control, containers, engine, sidecar
from splitbrain.harness.environments.docker.base import agent_container
from splitbrain.harness.environments.docker.base_image import VARIABLE
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import node_image
from splitbrain.harness.environments.docker.unmodified_image import WholeContainers
from splitbrain.harness.environments.location import NodeLocation
from splitbrain.harness.errors import HEAL_HINT, EnvironmentFailure, UsageError
from splitbrain.harness.systems.base import System

LABEL = "splitbrain.attached"
"""Not the label of runs whose containers anybody may remove: packet filters in other containers have to go first."""

_REACH_TIMEOUT_S = 5.0
_DEADLINE_S = 60.0


class AttachEnvironment(WholeContainers):
    """A cluster that is not ours. `hosts` has the name of each node's container."""

    name: ClassVar[str] = "attach"
    is_formed = True

    def __init__(self, hosts: Mapping[Node, str], say: Callable[[str], None], system: System) -> None:
        super().__init__(tuple(hosts), say, system)
        self._hosts = hosts
        self._has_agents = False

    def _program(self, node: Node) -> str:
        return self._hosts[node]

    # -- setup and teardown

    async def setup(self) -> None:
        if (reason := await asyncio.to_thread(self.unavailable)) is not None:
            raise UsageError(reason)
        await all_of(map(self._require_unused, self.nodes))
        looks = await all_of(self._do("look at", node, sidecar.look) for node in self.nodes)
        found = dict(zip(self.nodes, looks, strict=True))
        network = _shared_network(found)
        for node, neighbour in found.items():
            address = neighbour.addresses[network]
            self._locations[node] = NodeLocation(node, address, self._system.port, f"{containers.VOLUME}/{node}")
        await all_of(self._reach(node, found[node]) for node in self.nodes)
        image = await node_image(self._engine, self.say, os.environ.get(VARIABLE))
        self._has_agents = True
        await all_of(self._place_agent(node, image) for node in self.nodes)
        await all_of(map(self._require_unused, self.nodes))  # another run may have begun at the same time
        await self._attach()

    async def _require_unused(self, node: Node) -> None:
        """Raise `UsageError` if another run uses the container: each would see, and undo, the faults of the other."""
        if others := await self._do("look at", node, partial(sidecar.other_agents, agent=self._container(node))):
            raise UsageError(
                f"--hosts: the container {self._hosts[node]} is in use by another run, whose agent is {others[0]}: "
                "wait for its end, or run `splitbrain heal` if it was killed"
            )

    async def _reach(self, node: Node, neighbour: sidecar.Neighbour) -> None:
        """Find out how the harness reaches the service: at the container's address, or at a published port."""
        own = (self._locations[node].address, self._system.port)
        machine = await asyncio.to_thread(engine.machine_address)
        ways = [own] if machine == engine.LOOPBACK or containers.is_routed(own[0]) else []
        if (published := neighbour.published.get(self._system.port)) is not None:
            host, port = published
            ways.append((machine if host in ("", "0.0.0.0", "::", engine.LOOPBACK) else host, port))
        if not ways:
            raise UsageError(f"--hosts: the container {self._hosts[node]} is on {machine}: publish its port {own[1]}")
        for way in ways:
            if await asyncio.to_thread(_answers, way):
                self._reachable_at[node] = way
                return
        tried = " or ".join(f"{host}:{port}" for host, port in ways)
        raise UsageError(f"--hosts: the container {self._hosts[node]} does not answer at {tried}")

    async def _place_agent(self, node: Node, image: str) -> None:
        create = partial(
            sidecar.create_agent,
            name=self._container(node),
            image=image,
            beside=self._hosts[node],
            labels={LABEL: self._token},
        )
        await self._engine.call(f"create the agent of {node}", create, _DEADLINE_S, creates=True)

    async def teardown(self) -> bool:
        if not self._has_agents:  # a container that is paused or killed is somebody else's work
            return True
        await self._begin_teardown()
        self._detach()
        try:
            await _restore(self._engine, self._token, self._hosts, lambda line: None)
        except EnvironmentFailure as error:
            self.say(f"teardown: {error}; {HEAL_HINT}")
            return False
        if self._engine.unanswered:  # it may still be created, and then nobody removes it
            self.say(f"teardown: the engine has not confirmed: {self._engine.unanswered}; {HEAL_HINT}")
            return False
        return True

    def remains(self) -> Mapping[str, object]:
        identity, host = engine.identity(), os.environ.get("DOCKER_HOST")
        return {"token": self._token, "hosts": dict(self._hosts), "engine": identity, "host": host}

    @classmethod
    async def reclaim(cls, remains: Mapping[str, object], say: Callable[[str], None]) -> None:
        left = msgspec.convert(remains, _Remains)
        await engine.require(left.engine, left.host)
        await _restore(DockerEngine(), left.token, left.hosts, say)

    # -- nodes

    async def start(self, node: Node) -> None:
        """Start the container if it is not running. Then its network is new, and needs the agent and its filters."""
        if (await self._do("look at", node, container_control.state_of)).pid is not None:
            return
        await super().start(node)
        found = await self._do("look at", node, sidecar.look)
        if (address := self._locations[node].address) not in found.addresses.values():
            raise EnvironmentFailure(
                f"{node}: its address was {address} before it was started again: give it a fixed one"
            )
        join = partial(sidecar.join_again, name=self._container(node))
        await self._engine.call(f"move the agent of {node}", join, _DEADLINE_S)
        for kind, installed in self._filtered.items():
            if (wanted := installed.get(node)) is not None:
                await self._filter_node(kind, node, wanted, 0)
        await self.cut(self._grudge)  # its other addresses may be new


class _Remains(msgspec.Struct, frozen=True):
    token: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{8}\Z")]
    hosts: Mapping[Node, str]
    engine: str | None = None
    host: str | None = None


async def _restore(engine: DockerEngine, token: str, hosts: Mapping[Node, str], say: Callable[[str], None]) -> None:
    """Undo everything that was done to the containers. Raises the first failure after trying all."""

    async def restore(node: Node) -> None:
        work = partial(
            sidecar.restore, agent=agent_container(token, node), prefix=f"{PREFIX}-{token}-{node}", name=hosts[node]
        )
        for line in await engine.call(f"restore {hosts[node]}", work, _DEADLINE_S):
            say(line)

    await all_of(map(restore, hosts))


def _shared_network(found: Mapping[Node, sidecar.Neighbour]) -> str:
    """Return the network in which all containers have an address, each its own. Raises `UsageError`."""
    for network in sorted(next(iter(found.values())).addresses):
        addresses = [neighbour.addresses.get(network) for neighbour in found.values()]
        if None not in addresses and len(set(addresses)) == len(addresses):
            return network
    raise UsageError("--hosts: the containers have no network in common in which each has an address of its own")


def _answers(address: tuple[str, int]) -> bool:
    try:
        socket.create_connection(address, _REACH_TIMEOUT_S).close()
    except OSError:
        return False
    return True
