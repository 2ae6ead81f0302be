"""Nodes that exit by themselves. The next fault may restart one, and then nothing else would show that it crashed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

import msgspec

from splitbrain.harness.agent.measurements import Ending
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.record import RecordedFault

_POLL_S = 1.0
_SURVIVABLE_DISKS = ("slow", "lose", "torn")
_NOT_ITS_FAULT = {0: "as it does on SIGTERM or SIGINT", 254: "as it does if its port or its files cannot be used"}
"""Exit statuses of the built-in Raft that point to something outside the node."""


class Exit(msgspec.Struct, frozen=True):
    """A process that ended between two times of the history, although the harness did not end it."""

    node: Node
    ending: Ending
    earliest_ns: int
    latest_ns: int

    @property
    def is_crash(self) -> bool:
        """Whether the node is to blame, rather than its machine or somebody on it."""
        return self.ending.signal is None and self.ending.code not in _NOT_ITS_FAULT

    def __str__(self) -> str:
        ending, when = self.ending, f"at about {self.latest_ns / 1e9:.1f} s"
        if ending.signal is not None:
            return f"{self.node} was ended by {ending.signal} {when}, which the harness did not send"
        why = _NOT_ITS_FAULT.get(ending.code, "although no fault explains that")
        words = f": {short(ending.words, 500)}" if ending.words else f"; see {self.node}/node.log"
        return f"{self.node} exited with status {ending.code} {when}, {why}{words}"


class ExitWatch:
    """Collects the exits of an environment's nodes in `exits`."""

    def __init__(self, environment: Environment) -> None:
        self.exits: list[Exit] = []
        self._environment = environment
        self._known: Counter[Node] = Counter()
        self._looked_ns = 0

    async def keep_looking(self) -> None:
        """Look every second. The machines of real nodes have other clocks, so this is what dates their exits."""
        while True:
            await self._environment.sleep(_POLL_S)
            await self.look()

    async def look(self) -> None:
        """Add the exits since the last look."""
        environment = self._environment
        since_ns, began_ns = self._looked_ns, environment.now_ns()
        for node, endings in (await environment.on_all(environment.nodes, environment.endings)).items():
            new = endings[self._known[node] :]
            self._known[node] += len(new)
            for ending in new:
                if ending.words is None and not await environment.running(node):
                    ending = ending._replace(words=await environment.last_words(node))
                self.exits.append(
                    Exit(node, ending, ending.time_ns or since_ns, ending.time_ns or environment.now_ns())
                )
        self._looked_ns = began_ns


def unexplained(exits: Sequence[Exit], faults: Sequence[RecordedFault]) -> list[Exit]:
    """Return the exits, earliest first, during which the node had no fault that it need not survive."""
    fatal = [fault for fault in faults if _may_be_fatal(fault)]
    left = [one for one in exits if not any(_coincide(one, fault) for fault in fatal)]
    return sorted(left, key=lambda one: one.latest_ns)


def _may_be_fatal(fault: RecordedFault) -> bool:
    kind = (fault.begun.resolved or fault.asked).get("kind")
    return fault.name == "memory" or (fault.name == "disk" and kind not in _SURVIVABLE_DISKS)


def _coincide(one: Exit, fault: RecordedFault) -> bool:
    if fault.start.error is None and one.node not in fault.begun.nodes:  # else nobody knows which nodes it reached
        return False
    # A real process takes a while from the failed write to its exit.
    lag_ns = 0 if one.ending.time_ns else int(_POLL_S * 1e9)
    is_over = fault.ended is not None and fault.ended.completed_ns + lag_ns < one.earliest_ns
    return fault.start.invoked_ns <= one.latest_ns and not is_over
