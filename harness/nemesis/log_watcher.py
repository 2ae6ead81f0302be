"""Follows the logs of the nodes for the faults that a line triggers, such as `kill:on=compaction`."""

from __future__ import annotations

from collections.abc import Collection

from splitbrain.harness.environments.base import FaultActions, Future, Node
from splitbrain.harness.nemesis.cluster_view import Trigger

_STALE_NS = 500_000_000
"""A line triggers a fault for this long. Ending a fault takes a moment, in which a restarted node may log the next."""


class LogWatcher:
    """Watches for the lines that match a set of patterns, from its creation until `close`."""

    def __init__(self, environment: FaultActions, patterns: Collection[str]) -> None:
        self._environment = environment
        self._latest: dict[str, dict[Node, tuple[int, str]]] = {}
        """The last match of each pattern on each node: when it arrived, and the line."""
        self._waiters: list[Future[None]] = []
        environment.follow_logs(patterns, self._on_match)

    async def wait_for_trigger(self, pattern: str, after_ns: int, until_ns: int) -> Trigger | None:
        """Wait for a fresh line that matches the pattern and arrived later than `after_ns`. None at the deadline."""
        after_ns = max(after_ns, self._environment.now_ns() - _STALE_NS)
        return await self.wait_for_line(pattern, self._environment.nodes, after_ns, until_ns)

    async def wait_for_line(
        self, pattern: str, nodes: Collection[Node], after_ns: int, until_ns: int
    ) -> Trigger | None:
        """Wait for a matching line of one of these nodes that arrived later than `after_ns`. None at the deadline."""
        environment = self._environment
        environment.call_at(until_ns, self._wake)
        while (now_ns := environment.now_ns()) < until_ns:
            matches = [(*match, node) for node, match in self._latest.get(pattern, {}).items() if node in nodes]
            time_ns, line, node = max(matches, default=(after_ns, "", ""))
            if time_ns > after_ns:
                return Trigger(node, pattern, (now_ns - time_ns) / 1e6, line=line)
            self._waiters.append(waiter := environment.future())
            await waiter
        return None

    def close(self) -> None:
        """Unsubscribe from the logs."""
        self._environment.follow_logs((), self._on_match)

    def _on_match(self, node: Node, pattern: str, line: str) -> None:
        self._latest.setdefault(pattern, {})[node] = (self._environment.now_ns(), line)
        self._wake()

    def _wake(self) -> None:
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            if not waiter.done():  # it may have been cancelled
                waiter.set_result(None)
