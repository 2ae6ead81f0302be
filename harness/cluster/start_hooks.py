"""Call the adapter's `after_start` for each new process of a node, until a call succeeds.

New processes are recognized by the counts of their supervisor. So no path that starts a node can forget the hook, and
none has to wait for it.

A hook that keeps failing may have met a broken node, or may be broken itself. For example, it may work only in the
first start. So it puts a failure to recover in doubt, unless the node has failed in a way that shows without the hook.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from splitbrain.harness.clients.refusals import is_refused_connection
from splitbrain.harness.cluster.exits import ExitMonitor
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.start_hook import HookError, call_start_hook, has_start_hook

_POLL_S = 0.1


@dataclass
class _Start:
    """The calls for one start of a node. `error` comes from the last call that has ended."""

    number: int
    has_succeeded: bool = False
    is_calling: bool = False
    error: HookError | None = None

    def describe(self, node: Node) -> str:
        if self.error is None:
            return f"`after_start` has not returned on {node}"
        return f"`after_start` has not succeeded on {node}: it last {self.error.description}"


class StartHooks:
    """The calls of `after_start` for the nodes of one cluster. Without that method, nothing here waits or spawns."""

    def __init__(self, environment: Environment, system: System, exits: ExitMonitor) -> None:
        self._environment = environment
        self._system = system
        self._exits = exits
        self._starts: dict[Node, _Start] = {}
        """The latest start of each node. Empty if there is no hook to call."""

    def begin(self) -> None:
        """Call the hook from now on, in the background, and also for the starts so far."""
        environment = self._environment
        if not has_start_hook(self._system):
            return
        if not environment.has_processes:
            message = "`after_start` is not called, since the simulated Raft has no processes"
            environment.warnings.add("after_start", message, "use --env local")
            return
        for node in environment.nodes:
            # A node that was running before the test needs no call.
            self._starts[node] = _Start(number=0, has_succeeded=True)
            environment.spawn(self._watch(node))

    async def _watch(self, node: Node) -> None:
        environment = self._environment
        while True:
            with suppress(EnvironmentFailure):  # the next observation of the node reports that its machine is lost
                start = await self._find_start(node)
                is_due = not (start.has_succeeded or start.is_calling)
                if is_due and await environment.is_running(node):
                    start.is_calling = True
                    environment.spawn(self._call(node, start))  # a call that hangs must not delay the next start
            await environment.sleep(_POLL_S)

    async def _call(self, node: Node, start: _Start) -> None:
        start.error = await self.call_once(node)
        start.has_succeeded = start.error is None
        start.is_calling = False

    async def call_once(self, node: Node) -> HookError | None:
        """Call the hook, and return None if it succeeds. That has no effect on whether the node is ready."""
        connections = self._environment.admin_connections
        return await connections.call_adapter(call_start_hook, self._system, connections, node)

    async def _find_start(self, node: Node) -> _Start:
        counts = await self._environment.count_processes(node)
        number = sum(count.starts for count in counts.values())
        if self._environment.is_formed or self._system.service is not None:
            # Systemd or a container engine may restart a node after its exit, which no supervisor of ours counts.
            number += sum(seen.node == node for seen in self._exits.seen)
        if number > self._starts[node].number:
            self._starts[node] = _Start(number)
        return self._starts[node]

    async def has_succeeded(self, node: Node) -> bool:
        """Return whether the node's latest process needs no further call."""
        if not self._starts:
            return True
        try:
            return (await self._find_start(node)).has_succeeded
        except EnvironmentFailure:
            return False

    def find_bug(self) -> str | None:
        """Describe a hook whose last error looks like a typing mistake; None if there is none."""
        bugs = (start.describe(node) for node, start in self._starts.items() if start.error and start.error.is_bug)
        return next(bugs, None)

    async def describe_unfinished(self) -> str | None:
        """Describe the hook of the first running node on which it has not succeeded; None if there is no such node."""
        for node in self._starts:
            if not await self.has_succeeded(node) and await self._environment.is_running(node):
                return self._starts[node].describe(node)
        return None

    async def find_doubt(self, required: Sequence[Node]) -> str | None:
        """Return why the hook may be the reason that a cluster, which needs these nodes, does not work; else None."""
        unfinished = {node: self._starts[node] for node in required if not await self.has_succeeded(node)}
        if not unfinished:
            return None
        # A node that has exited explains why the hooks of its peers fail, for example for lack of a quorum.
        running = await self._environment.on_all(required, self._environment.is_running)
        for node, start in unfinished.items():
            is_bug = start.error is not None and start.error.is_bug
            if is_bug or (all(running.values()) and not await self._has_closed_port(node, start)):
                return f"the adapter may be at fault, since {start.describe(node)}"
        return None

    async def _has_closed_port(self, node: Node, start: _Start) -> bool:
        """Return whether the hook could not even connect, to a node that indeed does not listen."""
        if start.error is None or not is_refused_connection(start.error.description):
            return False
        return not (await self._environment.find_port_use(node)).listeners
