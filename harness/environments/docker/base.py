"""The base class of Docker environments: holds the engine, each node's endpoint, and the channel to its agent."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.environments.docker import engine, execution
from splitbrain.harness.environments.docker.cgroups import find_cgroup_obstacles
from splitbrain.harness.environments.real.environment import AgentEnvironment
from splitbrain.harness.environments.real.network import connect
from splitbrain.harness.environments.real.rpc import Channel
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import Connection, Forwarding


def agent_container(token: str, node: Node) -> str:
    """Return the name of the container in which the node's agent runs."""
    return f"splitbrain-{token}-{node}"


class EngineEnvironment(AgentEnvironment, Forwarding):
    """An environment whose nodes are in containers.

    A subclass creates the agents' containers and fills `_endpoints`.
    """

    _has_whole_containers = False
    """Whether the engine, and not the agent, signals the processes of a node."""

    def __init__(self, *arguments: Any, **options: Any) -> None:  # noqa: ANN401  # passed to the base class
        super().__init__(*arguments, **options)
        self._engine = engine.DockerEngine()
        self._endpoints: dict[Node, tuple[str, int]] = {}
        self._cgroup_obstacles: Mapping[str, str] = {}

    @classmethod
    def why_unavailable(cls) -> str | None:
        return engine.why_unavailable()

    async def _connect_agents(self) -> None:
        info = await self._engine.call("ask for its features", lambda client: client.info())
        self._cgroup_obstacles = find_cgroup_obstacles(info, self._has_whole_containers)
        self.capabilities -= {Capability(name) for name in self._cgroup_obstacles}
        await super()._connect_agents()

    async def find_obstacles(self) -> Mapping[str, str]:
        return {**await super().find_obstacles(), **self._cgroup_obstacles}

    def _list_inherited_patterns(self) -> list[str]:
        return ["*"]  # a container has no shell's variables, but only those of its image

    def address(self, node: Node) -> tuple[str, int]:
        return self._endpoints[node]

    def own_location(self, node: Node) -> NodeLocation:
        return self._locate(node)

    async def is_forwarded_in_vain(self, node: Node) -> bool:
        return self._is_published(node) and not await self._call_agent(node, "is_port_open")

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        return await connect(node, self.address(node), timeout_s, is_forwarded=self._is_published(node))

    def _is_published(self, node: Node) -> bool:
        """Return whether the harness reaches the node through a port of the engine's machine."""
        own = self._locations[node]
        return self._endpoints[node] != (own.address, own.port)

    def _agent_container(self, node: Node) -> str:
        """Return the name of the container in which the node's agent runs."""
        return agent_container(self._token, node)

    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        open_channel = partial(execution.ExecChannel, container=self._agent_container(node), command=command)
        return await self._engine.open(f"reach the agent of {node}", open_channel)
