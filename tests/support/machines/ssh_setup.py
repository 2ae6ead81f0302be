"""What the conformance suite needs to know of `SshEnvironment` in addition to its contracts."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping
from pathlib import Path

from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.environments.ssh.environment import SshEnvironment
from splitbrain.harness.systems.builtin.raft import Raft
from support.machines.environment_setup import KILL_AGENT, NODES, RealGround
from support.machines.machine_state import difference, look
from support.machines.sshd import Machine


class SshGround(RealGround):
    """Machines that are shared by several tests, so that everything a test leaves is noticed."""

    def __init__(self, directory: Path, machines: Mapping[Node, Machine]) -> None:
        super().__init__(directory)
        self._machines = machines
        self._before: dict[Node, list[str]] = {}

    def make(self, system: Raft) -> Environment:
        self._before = {node: self._look(machine) for node, machine in self._machines.items()}
        hosts = [self._machines[node].host() for node in NODES]
        return SshEnvironment(hosts, self.said.append, system, self._machines[NODES[0]].access(), layers=self.layers)

    async def addresses(self) -> Mapping[Node, str]:
        return {node: machine.address for node, machine in self._machines.items()}

    async def execute(self, node: Node, command: list[str]) -> str:
        return await asyncio.to_thread(self._machines[node].execute, shlex.join(command))

    def left(self) -> list[str]:
        """Return what has changed on the machines since before the environment was created."""
        now = {node: self._look(machine) for node, machine in self._machines.items()}
        return [f"{node}: {line}" for node in now for line in difference(self._before[node], now[node])]

    async def kill_agent(self, node: Node) -> None:
        assert await self.execute(node, ["python3", "-c", KILL_AGENT]) == ""

    def _look(self, machine: Machine) -> list[str]:
        # A machine in a namespace shares the disk, and keeps its own files in its directory.
        return look(machine.execute, "/" if machine.container else str(machine.keys.directory))
