"""Nodes that are whole containers, of any image: it needs neither Python, nor iptables, nor a shell.

    container of the agent ── one network namespace ── container of the node

An agent runs beside each node, in a container that shares its network, and does to packets what agents do everywhere.
All else is done by the engine, which reaches every process of a container, even its first one.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from splitbrain.harness.agent.measurements import CpuQuota, Ending, Listener, PortUse
from splitbrain.harness.agent.process_tree import ending
from splitbrain.harness.environments.base import Capability, Node, NodeObservation
from splitbrain.harness.environments.docker import container_control
from splitbrain.harness.environments.docker.base import EngineEnvironment

if TYPE_CHECKING:
    from docker import DockerClient

T = TypeVar("T")

_LOG = "node.log"
_DEADLINE_S = 30.0


class WholeContainers(EngineEnvironment):
    """What is done to the containers of nodes. A subclass provides them, and the agents beside them."""

    capabilities = frozenset(
        {
            *(Capability.PARTITION, Capability.CLIENTS),
            *(Capability.PACKET_LOSS, Capability.PACKET_QUEUE, Capability.PACKET_DUPLICATE),
            *(Capability.KILL, Capability.PAUSE, Capability.MEMORY),
        }
    )

    def __init__(self, *arguments: Any, **options: Any) -> None:  # noqa: ANN401 - those of the other base class
        super().__init__(*arguments, **options)
        self._ended: set[Node] = set()
        """The nodes whose containers the harness has ended, or that are known to have ended by themselves."""
        self._endings: dict[Node, list[Ending]] = {}

    @abstractmethod
    def _program(self, node: Node) -> str:
        """Return the name of the node's container."""

    async def _do(self, what: str, node: Node, work: Callable[[DockerClient, str], T]) -> T:
        return await self._engine.call(f"{what} {node}", lambda client: work(client, self._program(node)), _DEADLINE_S)

    async def start(self, node: Node) -> None:
        await self.endings(node)  # which nobody can see any more once it runs again
        await self._do("start", node, container_control.start)
        self._ended.discard(node)

    async def stop(self, node: Node) -> None:
        self._ended.add(node)
        await self._do("stop", node, container_control.stop)

    async def kill(self, node: Node) -> bool:
        self._ended.add(node)
        return await self._do("kill", node, container_control.kill)

    async def pause(self, node: Node) -> bool:
        return await self._do("pause", node, container_control.pause)

    async def resume(self, node: Node) -> None:
        await self._do("resume", node, container_control.resume)

    async def observe(self, node: Node) -> NodeObservation:
        seen, state = await super().observe(node), await self._do("look at", node, container_control.state_of)
        # The quota is that of the agent's own container.
        measured = tuple(found for found in seen.measured if not isinstance(found, CpuQuota | PortUse))
        # The agent sees that somebody listens, but not who does: it shares only the network.
        listeners = seen.get(PortUse).listeners
        if listeners and state.pid:
            listeners = (Listener(state.pid, self._program(node), is_stopped=state.paused),)
        return replace(seen, pid=state.pid, paused=state.paused, measured=(PortUse(listeners), *measured))

    async def unattended(self, node: Node) -> Sequence[Listener]:
        return ()  # the agent knows no command, and a container ends with everything in it

    async def endings(self, node: Node) -> Sequence[Ending]:
        state = await self._do("look at", node, container_control.state_of)
        if state.exit_code is not None and node not in self._ended:
            self._ended.add(node)
            self._endings.setdefault(node, []).append(ending(0, state.exit_code))
        return self._endings.get(node, ())

    async def last_words(self, node: Node) -> str | None:
        return (
            None if await self.running(node) else await self._do("read the log of", node, container_control.last_line)
        )

    async def _fetch_file(self, node: Node, name: str, target: Path) -> None:
        if name == _LOG:
            await self._do("read the log of", node, partial(container_control.save_log, target=target))
        else:
            await super()._fetch_file(node, name, target)
