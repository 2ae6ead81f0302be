"""The local environment as it runs inside the guest, where process 1 can stop it at an instant."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path
from typing import ClassVar

import msgspec

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.real.rpc import Channel
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.policy import Policy
from splitbrain.harness.nodes.variables import add_passed_variables
from splitbrain.harness.systems.commands import ask_adapter
from splitbrain.harness.vm import mailbox, tools

ENTRANCES = Path("/run/nodes")


class Entrance(msgspec.Struct, frozen=True):
    """How to run a command beside a node. Each node has one in `ENTRANCES`."""

    location: NodeLocation
    prefix: list[str]
    variables: dict[str, str]


class GuestEnvironment(LocalEnvironment):
    name: ClassVar[str] = "vm"
    policy = Policy(depends_on_load=False)  # the guest's clock counts its own instructions
    stop_ns: ClassVar[float] = mailbox.NEVER
    """When to stop for an inspection, on the monotonic clock. `mailbox.TIME` says why it is a float."""

    @classmethod
    def why_unavailable(cls) -> str | None:
        return tools.why_unavailable()

    @classmethod
    def is_due(cls, monotonic_ns: int) -> bool:
        return float(monotonic_ns) >= cls.stop_ns

    def now_ns(self) -> int:
        """Every event gets its time here, so the history has none from `stop_ns` on."""
        now_ns = time.monotonic_ns()
        if self.is_due(now_ns):
            os.kill(os.getpid(), signal.SIGSTOP)
        return now_ns - self.origin.monotonic_ns

    async def _open_channel(self, node: Node, command: list[str]) -> Channel:
        variables = ask_adapter(self._system, "variables", *self._adapter_arguments(node))
        entrance = Entrance(self._locations[node], self._command_prefix(node), add_passed_variables(variables))
        (ENTRANCES / node).write_bytes(msgspec.json.encode(entrance))
        return await super()._open_channel(node, command)
