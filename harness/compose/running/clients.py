"""Run client processes inside a helper service, where the names of the services resolve."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from splitbrain.harness.clients.process import Launch, build_variables
from splitbrain.harness.compose.model import program
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.execution import MARK_VARIABLE, kill_commands
from splitbrain.harness.environments.docker.whole_containers import ENGINE_DEADLINE_S
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import Connections


@dataclass(frozen=True)
class ServiceClients:
    """The clients in the `container` of a `service` of the project `run`. The container `agent` can kill them."""

    engine: DockerEngine
    spawn: Callable[[Coroutine[Any, Any, None]], None]
    run: str
    service: str
    container: str
    agent: str
    command: Sequence[str]
    locations: Sequence[NodeLocation]

    def plan_launch(self, _: Connections, node: Node, timeout_s: float) -> Launch:
        """Return how to start a client of the node, and how to kill it."""
        mark = secrets.token_hex(12)  # killing Compose would leave the client running, so it is found by this
        location = next(other for other in self.locations if other.name == node)
        variables = {**build_variables(location, self.locations, timeout_s), MARK_VARIABLE: mark}

        words = [*program.find_program(), "--project-name", self.run, "exec", "-T"]
        for name, value in variables.items():
            words += ["--env", f"{name}={value}"]
        words += [self.service, *self.command]
        return Launch(words, {}, on_kill=lambda: self.spawn(self._kill(mark)))

    async def _kill(self, mark: str) -> None:
        kill = partial(kill_commands, name=self.container, agent=self.agent, mark=mark)
        with suppress(EnvironmentFailure):  # the teardown removes its container
            await self.engine.call("kill a client", kill, ENGINE_DEADLINE_S)
