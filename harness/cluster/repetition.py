"""Call a custom fault again and again, at one node after another, as `compact:repeat` asks.

The calls never overlap: each is stopped before the next begins. Two at once could take the majority or the last copy
out of service, which would be the operator's error and no bug of the system.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from itertools import cycle

from msgspec import Struct

from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.faults import SkipFault

_MIN_CALL_NS = 5_000_000
"""A call that is refused at once must not keep a core busy, and in the simulator a call may take no time at all."""

_POLL_S = 0.05


class Calls(Struct):
    """The calls of a custom fault at one node. `last_error` comes from the last call that was skipped or has failed."""

    worked: int = 0
    skipped: int = 0
    failed: int = 0
    last_error: str | None = None

    def note(self, result: object) -> None:
        """Count a call, given what `start` has returned or raised."""
        if isinstance(result, SkipFault):
            self.skipped += 1
            self.last_error = str(result)
        elif isinstance(result, EnvironmentFailure):
            self.failed += 1
            self.last_error = str(result)
        else:
            self.worked += 1


class Call(Struct, frozen=True):
    """What became of one call and its `stop`. If it `has_disrupted` a node, the cluster must recover before another."""

    result: object
    is_stopped: bool
    has_disrupted: bool


class Repetition:
    """The calls of one custom fault at some nodes, until `end` is called."""

    def __init__(self, cluster: LiveNodes, nodes: Sequence[Node], call: Callable[[Node], Awaitable[Call]]) -> None:
        self.calls = {node: Calls() for node in nodes}
        self.is_running = True
        """Whether a call may still be under way."""
        self._cluster = cluster
        self._environment = cluster.environment
        self._call = call
        self._has_ended = False

    def end(self) -> None:
        """Begin no further call."""
        self._has_ended = True

    async def run(self) -> None:
        try:
            for node in cycle(self.calls):
                if self._has_ended or not await self._take_turn(node):
                    return
        finally:
            self.is_running = False

    async def _take_turn(self, node: Node) -> bool:
        """Call the fault at the node, unless another fault keeps the node down. Return whether to continue."""
        environment = self._environment
        earliest_end_ns = environment.now_ns() + _MIN_CALL_NS
        if not self._cluster.ledger.is_down(node):
            call = await self._call(node)
            self.calls[node].note(call.result)
            if not call.is_stopped:
                return False
            if call.has_disrupted:
                await self._wait_for_recovery()
        await environment.sleep(max(earliest_end_ns - environment.now_ns(), 0) / 1e9)
        return True

    async def _wait_for_recovery(self) -> None:
        """Wait until the cluster is healthy, and each node has the entries that the leader had at first."""
        system = self._cluster.system
        target: int | None = None
        while not self._has_ended:
            statuses = await self._cluster.statuses()
            if system.problem(self._environment.nodes, statuses) is None:
                if target is None:
                    target = max((status.last for status in statuses.values() if status.leads), default=0)
                if all(status.last >= target for status in statuses.values()):
                    return
            await self._environment.sleep(_POLL_S)
