"""Nodes that are whole containers of any image, which needs neither Python, nor iptables, nor a shell.

    container of the agent ── one network namespace ── container of the node

The agent runs in a container that shares the node's network, and injects network and memory faults as usual. All
other faults go through the engine, which can signal every process of a container, even process 1.
"""

from __future__ import annotations

import asyncio
import secrets
from abc import abstractmethod
from collections.abc import Callable, Collection, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from splitbrain.harness.agent.command_runner import CommandResult
from splitbrain.harness.agent.log_reader import find_matches
from splitbrain.harness.agent.measurement_types import (
    MAX_LAST_LINES,
    CpuQuota,
    Listener,
    PortUse,
    ProcessExit,
    ProcessSample,
)
from splitbrain.harness.agent.node_process import decode_exit_status
from splitbrain.harness.environments.asyncio_helpers import run_in_thread
from splitbrain.harness.environments.base import Capability, Node, NodeObservation
from splitbrain.harness.environments.docker import container_control
from splitbrain.harness.environments.docker.base import EngineEnvironment
from splitbrain.harness.environments.docker.container_commands import MARK_VARIABLE, ContainerCommand, kill_commands
from splitbrain.harness.environments.docker.log_stream import LogStream
from splitbrain.harness.errors import EnvironmentFailure

if TYPE_CHECKING:
    from docker import DockerClient

T = TypeVar("T")

_LOG_FILE = "node.log"
_DEADLINE_S = 30.0


class UnmodifiedImageEnvironment(EngineEnvironment):
    """Injects faults into whole containers. A subclass provides the containers of the nodes and of their agents."""

    capabilities = frozenset(
        {
            *(Capability.PARTITION, Capability.CLIENTS),
            *(Capability.PACKET_LOSS, Capability.PACKET_QUEUE, Capability.PACKET_DUPLICATE),
            *(Capability.KILL, Capability.PAUSE, Capability.MEMORY),
            *(Capability.CUSTOM, Capability.LOGS),
        }
    )

    def __init__(self, *arguments: Any, **options: Any) -> None:  # noqa: ANN401  # passed to the other base class
        super().__init__(*arguments, **options)
        self._known_stopped: set[Node] = set()
        """The nodes whose containers the harness has stopped or killed, or whose exit has already been recorded."""
        self._exits: dict[Node, list[ProcessExit]] = {}
        self._log_streams: dict[Node, LogStream] = {}
        self._logs_since = 1.0
        """The engine's Unix time when the run began. A container that was already running has older lines."""
        self._nodes_with_commands: set[Node] = set()
        """The nodes in whose containers `node.run` may have left processes."""

    @abstractmethod
    def _node_container(self, node: Node) -> str:
        """Return the name of the node's container."""

    async def _call_engine(self, action: str, node: Node, work: Callable[[DockerClient, str], T]) -> T:
        """Call `work(client, container)` for the node's container. `action` describes the call in errors."""
        return await self._engine.call(
            f"{action} {node}", lambda client: work(client, self._node_container(node)), _DEADLINE_S
        )

    async def _connect_agents(self) -> None:
        self._logs_since = await self._engine.call("ask for the time", container_control.read_engine_time)
        await super()._connect_agents()

    def _disconnect_agents(self) -> None:
        super()._disconnect_agents()
        while self._log_streams:
            self._log_streams.popitem()[1].close()

    async def _stream_log(self, node: Node) -> LogStream:
        """Return the stream of the node's log, which is opened on first use."""
        if node not in self._log_streams:
            follow = partial(LogStream, container=self._node_container(node), since=self._logs_since)
            stream = await self._engine.open(f"follow the log of {node}", follow)
            if self._log_streams.setdefault(node, stream) is not stream:  # another task was faster
                stream.close()
        return self._log_streams[node]

    async def start(self, node: Node) -> None:
        await self.unexpected_exits(node)  # record the last exit, since starting the container erases it
        await self._call_engine("start", node, container_control.start)
        self._known_stopped.discard(node)

    async def stop(self, node: Node) -> None:
        self._known_stopped.add(node)
        await self._call_engine("stop", node, container_control.stop)

    async def kill(self, node: Node) -> bool:
        self._known_stopped.add(node)
        return await self._call_engine("kill", node, container_control.kill)

    async def pause(self, node: Node) -> bool:
        return await self._call_engine("pause", node, container_control.pause)

    async def resume(self, node: Node) -> None:
        await self._call_engine("resume", node, container_control.resume)

    async def _execute(self, node: Node, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        """Run a command in the node's own container. Raises ProcessLookupError if that is stopped or paused."""
        state = await self._call_engine("look at", node, container_control.inspect_state)
        if state.pid is None or state.paused:
            raise ProcessLookupError(f"{node}: its container is {'paused' if state.paused else 'not running'}")
        self._nodes_with_commands.add(node)
        mark = f"{self._token}-{secrets.token_hex(8)}"
        variables = {**self._system.described("variables", *self._adapter_arguments(node)), MARK_VARIABLE: mark}
        start = partial(
            ContainerCommand, container=self._node_container(node), command=command, variables=variables, stdin=stdin
        )
        with closing(await self._engine.open(f"run a command on {node}", start)) as running:
            try:
                # Shielded, or a cancellation would wait for the thread, which ends only when the command is closed.
                await asyncio.shield(run_in_thread("docker", running.wait, timeout_s))
            except TimeoutError:
                result, kill = running.result(), partial(kill_commands, agent=self._agent_container(node), mark=mark)
                await self._call_engine("kill a command on", node, kill)
                return result._replace(status=None)
            except OSError as error:
                raise EnvironmentFailure(f"docker: run a command on {node}: {error}") from error
            return running.result()

    async def observe(self, node: Node) -> NodeObservation:
        """Return the agent's observation, with the container's pid and pause state, and without a CPU quota.

        The container itself stands for whatever listens on the node's port.
        """
        observation, state = (
            await super().observe(node),
            await self._call_engine("look at", node, container_control.inspect_state),
        )
        # The quota is that of the agent's own container.
        measured = tuple(
            measurement for measurement in observation.measured if not isinstance(measurement, CpuQuota | PortUse)
        )
        # The agent shares only the network, so it sees the listening socket but not the process that owns it.
        listeners = observation.get(PortUse).listeners
        if listeners and state.pid:
            listeners = (Listener(state.pid, self._node_container(node), is_stopped=state.paused),)
        return replace(observation, pid=state.pid, paused=state.paused, measured=(PortUse(listeners), *measured))

    async def orphaned_listeners(self, node: Node) -> Sequence[Listener]:
        return ()  # all processes of a container exit with its main process

    async def unexpected_exits(self, node: Node) -> Sequence[ProcessExit]:
        """Record the container's exit if it is new and the harness did not cause it. Return all such exits so far."""
        state = await self._call_engine("look at", node, container_control.inspect_state)
        if state.exit_code is not None and node not in self._known_stopped:
            self._known_stopped.add(node)
            lines = tuple(await self.last_log_lines(node, MAX_LAST_LINES))
            self._exits.setdefault(node, []).append(decode_exit_status(0, state.exit_code)._replace(last_lines=lines))
        return self._exits.get(node, ())

    async def last_log_line(self, node: Node) -> str | None:
        return next(iter(await self.last_log_lines(node, 1)), None)

    async def last_log_lines(self, node: Node, count: int) -> Sequence[str]:
        return await self._call_engine("read the log of", node, partial(container_control.last_log_lines, count=count))

    async def sample_process(self, node: Node) -> ProcessSample:
        stream = await self._stream_log(node)
        state = await self._call_engine("look at", node, container_control.inspect_state)
        return ProcessSample(state.pid is not None, state.paused, stream.printed_bytes)

    def follow_logs(self, patterns: Collection[str], notify: Callable[[Node, str, str], None]) -> None:
        loop = asyncio.get_running_loop()

        async def subscribe(node: Node) -> None:
            def match(lines: list[bytes]) -> None:  # in the stream's thread
                for pattern, line in find_matches(lines, patterns).items():
                    with suppress(RuntimeError):  # the loop is closed
                        loop.call_soon_threadsafe(notify, node, pattern, line)

            (await self._stream_log(node)).on_lines = match

        for node in self.nodes:
            self.spawn(subscribe(node))

    async def _fetch_file(self, node: Node, name: str, target: Path) -> None:
        """Copy the file through the agent, except for `node.log`, which is the engine's log of the container."""
        if name == _LOG_FILE:
            patterns = self._system.fatal_log_patterns
            save = partial(container_control.save_log, target=target, since=self._logs_since, kept_patterns=patterns)
            await self._call_engine("read the log of", node, save)
        else:
            await super()._fetch_file(node, name, target)
