"""The periods in which a node may crash, refuse to start or log fatal errors, because of what a fault has done to it.

They are delimited by the node's own exits and output, since the harness learns of both only some time later.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.environments.base import Machines, OutputRange


class Excuses:
    """A node is excused for as long as it has a reason, such as the name of a fault."""

    def __init__(self, machines: Machines) -> None:
        self._machines = machines
        self._reasons: defaultdict[str, set[str]] = defaultdict(set)
        self._is_excused: dict[tuple[str, int, int, int], bool] = {}
        self._output: dict[str, list[OutputRange]] = {}

    @property
    def output(self) -> Mapping[str, Sequence[OutputRange]]:
        """What each node has printed while it was excused."""
        return self._output

    async def begin(self, node: str, reason: str) -> None:
        await self.list_unexcused_exits(node)
        printed = await self._machines.count_printed_bytes(node)
        if not self._reasons[node]:
            self._output.setdefault(node, []).append(OutputRange(printed, math.inf))
        self._reasons[node].add(reason)

    async def end(self, node: str, reason: str) -> None:
        """Withdraw the reason, if the node has it."""
        if reason in self._reasons[node]:
            await self.list_unexcused_exits(node)
            printed = await self._machines.count_printed_bytes(node)
            self._reasons[node].discard(reason)
            if not self._reasons[node]:
                self._output[node][-1] = self._output[node][-1]._replace(end=printed)

    async def list_unexcused_exits(self, node: str) -> list[ProcessExit]:
        """Return the node's exits that the harness did not cause, except those of a period in which it was excused."""
        counts, unexcused = Counter[tuple[int, int]](), []
        for ending in await self._machines.unexpected_exits(node):
            counts[ending.pid, ending.code] += 1  # all containers have pid 0
            key = node, ending.pid, ending.code, counts[ending.pid, ending.code]
            if not self._is_excused.setdefault(key, bool(self._reasons[node])):
                unexcused.append(ending)
        return unexcused
