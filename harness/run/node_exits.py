"""Detect nodes that exit on their own. A later fault may restart such a node, which would hide the crash."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

import msgspec

from splitbrain.harness.agent.measurement_types import ProcessExit
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.faults_from_history import RecordedFault

_POLL_S = 1.0
_SURVIVABLE_DISK_FAULTS = ("slow", "lose", "torn")
_EXTERNAL_EXIT_CAUSES = {
    0: "as it does on SIGTERM or SIGINT",
    254: "as it does if its port or its files cannot be used",
}
"""Exit statuses that point to a cause outside the node. See `System.node_exit_is_failure`."""


class Exit(msgspec.Struct, frozen=True):
    """A node's process exit that the harness did not cause, with bounds on its time in the history."""

    node: Node
    ending: ProcessExit
    earliest_ns: int
    latest_ns: int

    @property
    def is_crash(self) -> bool:
        """Whether the node itself failed, as opposed to its machine or another process ending it."""
        return self.ending.signal is None and self.ending.code not in _EXTERNAL_EXIT_CAUSES

    def __str__(self) -> str:
        ending, when = self.ending, f"at about {self.latest_ns / 1e9:.1f} s"
        if ending.signal is not None:
            return f"{self.node} was ended by {ending.signal} {when}, which the harness did not send"
        cause = _EXTERNAL_EXIT_CAUSES.get(ending.code, "although no fault explains that")
        output = f": {short(ending.words, 500)}" if ending.words else f"; see {self.node}/node.log"
        return f"{self.node} exited with status {ending.code} {when}, {cause}{output}"


class ExitMonitor:
    """Collects the exits of an environment's nodes in `exits`."""

    def __init__(self, environment: Environment) -> None:
        self.exits: list[Exit] = []
        self._environment = environment
        self._seen_counts: Counter[Node] = Counter()
        self._last_poll_ns = 0

    async def poll_forever(self) -> None:
        """Poll every second. Real nodes have their own clocks, so an exit is dated by the poll that sees it."""
        while True:
            await self._environment.sleep(_POLL_S)
            await self.poll()

    async def poll(self) -> None:
        """Append the exits since the last poll to `exits`."""
        environment = self._environment
        since_ns, began_ns = self._last_poll_ns, environment.now_ns()
        for node, endings in (await environment.on_all(environment.nodes, environment.unexpected_exits)).items():
            new = endings[self._seen_counts[node] :]
            self._seen_counts[node] += len(new)
            for ending in new:
                if ending.words is None and not await environment.is_running(node):
                    ending = ending._replace(words=await environment.last_log_line(node))
                self.exits.append(
                    Exit(node, ending, ending.time_ns or since_ns, ending.time_ns or environment.now_ns())
                )
        self._last_poll_ns = began_ns


def find_unexplained_exits(exits: Sequence[Exit], faults: Sequence[RecordedFault]) -> list[Exit]:
    """Return the exits, earliest first, that did not happen during a fault which may legitimately kill the node."""
    fatal = [fault for fault in faults if _may_be_fatal(fault)]
    remaining = [node_exit for node_exit in exits if not any(_is_during_fault(node_exit, fault) for fault in fatal)]
    return sorted(remaining, key=lambda node_exit: node_exit.latest_ns)


def _may_be_fatal(fault: RecordedFault) -> bool:
    """Return whether a correct node may exit because of this fault."""
    kind = (fault.begun.resolved or fault.asked).get("kind")
    return fault.name == "memory" or (fault.name == "disk" and kind not in _SURVIVABLE_DISK_FAULTS)


def _is_during_fault(node_exit: Exit, fault: RecordedFault) -> bool:
    """Return whether the fault may have been active on the node when it exited."""
    if fault.start.error is None and node_exit.node not in fault.begun.nodes:  # a failed fault may have hit any node
        return False
    # A real process takes a while from the failed write to its exit.
    lag_ns = 0 if node_exit.ending.time_ns else int(_POLL_S * 1e9)
    is_over = fault.ended is not None and fault.ended.completed_ns + lag_ns < node_exit.earliest_ns
    return fault.start.invoked_ns <= node_exit.latest_ns and not is_over
