"""Helpers that are whole containers: the services of a Compose project, and an adapter's helpers with an image."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from splitbrain.harness.agent.measurements import ProcessSample
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.environments.base import HelperProcess
from splitbrain.harness.environments.docker import containers, resources
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.logs import save_log
from splitbrain.harness.environments.docker.whole_containers import ENGINE_DEADLINE_S
from splitbrain.harness.environments.real.helpers import HelperProgram
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.systems.helpers import Helper

if TYPE_CHECKING:
    from docker import DockerClient

T = TypeVar("T")


class HelperContainer(HelperProcess):
    """The container of a helper, which the engine starts and signals. A subclass says when the helper is ready."""

    def __init__(self, name: str, engine: DockerEngine, container: str) -> None:
        self.name = name
        self._engine = engine
        self._container = container

    async def _call(self, action: str, work: Callable[[DockerClient, str], T]) -> T:
        description = f"{action} the helper {self.name}"
        return await self._engine.call(description, lambda client: work(client, self._container), ENGINE_DEADLINE_S)

    async def start(self) -> None:
        await self._call("start", containers.start)

    async def kill(self) -> bool:
        return await self._call("kill", containers.kill)

    async def pause(self) -> None:
        await self._call("pause", containers.pause)

    async def resume(self) -> None:
        await self._call("resume", containers.resume)

    async def sample(self) -> ProcessSample:
        state = await self._call("look at", containers.inspect_state)
        return ProcessSample(state.pid is not None, state.paused)


class ImageProgram(HelperContainer, HelperProgram):
    """An adapter's helper that runs unmodified beside its agent, as the nodes of a `PodEnvironment` do."""

    def __init__(
        self, name: str, helper: Helper, call_agent: AgentCall, engine: DockerEngine, spec: containers.NodeContainerSpec
    ) -> None:
        HelperContainer.__init__(self, name, engine, spec.name)
        HelperProgram.__init__(self, name, helper, call_agent)
        self._spec = spec

    async def create(self, spec: containers.NodeContainerSpec) -> None:
        create = partial(containers.create_node_container, spec=spec)
        await self._engine.call(f"create a container of {self.name}", create, ENGINE_DEADLINE_S, creates=True)

    async def execute(self, command: list[str], stdin: str, timeout_s: float) -> CommandResult:
        """Run the command in a new container with the helper's network and volume."""
        name = f"{self._spec.pod}-command-{secrets.token_hex(4)}"
        await self.create(replace(self._spec, name=name, command=command, replaces_entry_point=True))
        run = partial(containers.run_to_completion, name=name, timeout_s=timeout_s, stdin=stdin)
        result = await self._engine.call(f"run a command on {self.name}", run, timeout_s + ENGINE_DEADLINE_S)
        await self._engine.call(f"remove a container of {self.name}", partial(resources.remove_container, name=name))
        return result

    async def read_last_line(self) -> str | None:
        lines = await self._call("read the log of", lambda client, name: containers.last_log_lines(client, [name], 1))
        return next(iter(lines), None)

    async def save_log(self, target: Path) -> None:
        await self._call("read the log of", lambda client, name: save_log(client, [name], target, since=1))
