"""The clocks of real nodes, which faults set in one of three ways.

The clock layer works for any program. Otherwise `--clock` chooses libfaketime, or a file that the node itself reads.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping

import msgspec
from msgspec.structs import asdict

from splitbrain.harness.agent.libfaketime import FILE as FAKETIME_FILE
from splitbrain.harness.environments import clock_modes
from splitbrain.harness.environments.base import ClockSetting, Environment, Node
from splitbrain.harness.environments.real.layers import NodeLayers
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.errors import UsageError


class NodeClocks:
    """The clocks of an environment's nodes. `mode` is one of `clock_modes.CLOCKS`; another raises `UsageError`."""

    def __init__(
        self,
        environment: Environment,
        call_agent: AgentCall,
        layers: NodeLayers,
        write_file: Callable[[Node, str, str], Awaitable[None]],
        mode: str,
    ) -> None:
        """`write_file` takes a node, a path in its directory, and the text."""
        if mode not in clock_modes.CLOCKS:
            raise UsageError(f"--clock {mode}: unknown; choose from {', '.join(clock_modes.CLOCKS)}")
        self.uses_faketime = mode == clock_modes.LIBFAKETIME
        self._environment = environment
        self._call_agent = call_agent
        self._layers = layers
        self._write_file = write_file
        self._faketime_variables: dict[Node, dict[str, str]] = {}
        self._shifted_by_faketime: set[Node] = set()

    async def prepare(self) -> None:
        """Find libfaketime on every node, if it is used. Raises `UsageError` if it is not installed."""
        if self.uses_faketime:
            await gather_all(map(self._find_faketime, self._environment.nodes))

    async def _find_faketime(self, node: Node) -> None:
        variables = await self._call_agent(node, "faketime")
        if variables is None:
            raise UsageError(f"--clock libfaketime: not found on {node}: install the package libfaketime there")
        self._faketime_variables[node] = msgspec.convert(variables, dict[str, str])

    def get_variables(self, node: Node) -> Mapping[str, str]:
        """Return the environment variables that enable libfaketime for the node's process, if it is used."""
        return self._faketime_variables.get(node, {})

    async def set_clock(self, node: Node, setting: ClockSetting, clock_file: str) -> None:
        """Pass the setting to the clock layer, or write it to libfaketime's file or the node's own `clock_file`."""
        if self._layers.has_clock:
            await self._layers.set_clock(node, setting)
        elif self.uses_faketime:
            if setting.offset_ms:
                self._shifted_by_faketime.add(node)
            await self._write_file(node, FAKETIME_FILE, clock_modes.format_offset(setting))
        else:
            await self._write_file(node, clock_file, json.dumps(asdict(setting)))

    async def find_obstacle(self) -> str | None:
        """Return why libfaketime cannot set some node's clock; None if it can, or is not used."""
        if not self.uses_faketime:
            return None
        nodes = self._environment.nodes
        reasons = await self._environment.on_all(nodes, lambda node: self._call_agent(node, "clock_obstacle"))
        problems = [f"{node}: {reason}" for node, reason in reasons.items() if reason]
        return problems[0] if problems else None

    async def find_limitation(self) -> str | None:
        """Return how the way in which clocks were set may keep a correct cluster from recovering; None if it cannot."""
        for node in sorted(self._shifted_by_faketime):
            if await self._call_agent(node, "has_wall_deadline"):
                cause = "libfaketime does not correct its pending timers"
                return f"a clock fault may have stalled {node}, because {cause}"
        return await self._layers.find_clock_limitation()
