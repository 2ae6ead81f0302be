"""Follow the trace events and the log lines of real nodes as they appear, so that faults can react to them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

import msgspec

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.runtime import Runtime

_TRACE_WAIT_S = 0.02
"""How long an agent waits for a trace event or a log line. Other requests are blocked meanwhile."""


class Subscriptions:
    """The current subscription to trace events, and the current subscription to log lines.

    Each has a task for every node, which polls its agent until the subscription is replaced or a request fails.
    """

    def __init__(self, runtime: Runtime, nodes: Sequence[Node], call_agent: AgentCall) -> None:
        self._runtime = runtime
        self._nodes = nodes
        self._call_agent = call_agent
        self._followed_kinds: list[str] = []
        self._followed_patterns: list[str] = []

    def follow_traces(self, kinds: Collection[str], notify: Callable[[Node, str, int], None]) -> None:
        """Call `notify` with the node, the kind and the time of each trace event of these kinds."""
        self._followed_kinds = followed = sorted(kinds)

        async def follow_trace(node: Node) -> None:
            with suppress(EnvironmentFailure):  # the next observation of the node reports it
                while followed and self._followed_kinds is followed:
                    records = await self._call_agent(node, "follow", kinds=followed, limit_s=_TRACE_WAIT_S)
                    for kind, age_ns in msgspec.convert(records, list[tuple[str, int]]):
                        notify(node, kind, self._runtime.now_ns() - age_ns)
                    # Leave the agent free for a triggered fault.
                    await self._runtime.sleep(_TRACE_WAIT_S if records else 0)

        for node in self._nodes:
            self._runtime.spawn(follow_trace(node))

    def follow_logs(self, patterns: Collection[str], notify: Callable[[Node, str, str], None]) -> None:
        """Call `notify` with the node, the pattern and the line, for log lines that match these patterns."""
        self._followed_patterns = followed = sorted(patterns)

        async def follow_log(node: Node) -> None:
            with suppress(EnvironmentFailure):  # the next observation of the node reports it
                while followed and self._followed_patterns is followed:
                    matches = await self._call_agent(node, "follow_log", patterns=followed, limit_s=_TRACE_WAIT_S)
                    for pattern, line in msgspec.convert(matches, dict[str, str]).items():
                        notify(node, pattern, line)
                    # Leave the agent free for a triggered fault.
                    await self._runtime.sleep(_TRACE_WAIT_S if matches else 0)

        for node in self._nodes:
            self._runtime.spawn(follow_log(node))
