"""The time that a busy machine has taken from the nodes, by which their deadlines move.

The rule: a deadline moves by the time that a node has waited for a processor while other programs used it, but at most
by three times its timeout. If the nodes have lost more than that, their silence proves nothing (`checks.recovery`).

The kernel counts how long each thread has waited. That alone would excuse a broken node, whose spinning threads wait
for each other, and whose waits add up to more than the wall time. So a node loses at most the share of the processors'
time that went to programs other than the nodes. In one second on two processors:

    the node                   beside          its threads waited    other programs used    it has lost
    works in one thread        8 busy loops    0.8 s                 90 %                   0.8 s
    is deadlocked              8 busy loops    0 s                   100 %                  0 s
    spins in 16 threads        nothing         14 s                  0 %                    0 s

The cluster loses as much as its worst node. Whatever cannot be measured counts as 0, such as the waits of a thread that
begins and ends between two samples.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Mapping

from splitbrain.harness.agent.measurements import SchedulerSample
from splitbrain.harness.environments.base import Machines, Node
from splitbrain.harness.errors import EnvironmentFailure

_MAX_EXTENSION = 3
"""The most that a deadline moves, as a multiple of its timeout."""

_PERIOD_S = 0.5

Samples = Mapping[Node, SchedulerSample]


class LostTime:
    """The record of the time that the nodes have lost to other programs. It stays empty in a simulation."""

    def __init__(self) -> None:
        self._times_ns = [0]
        self._totals_s = [0.0]
        """How much was lost from the start until each of `_times_ns`."""

    def add(self, time_ns: int, lost_s: float) -> None:
        """Record what was lost since the previous call."""
        self._times_ns.append(time_ns)
        self._totals_s.append(self._totals_s[-1] + lost_s)

    def measure_s(self, begin_ns: int, end_ns: int | None = None) -> float:
        """Return how much was lost in that period, which by default lasts until now."""
        total_s = self._totals_s[-1] if end_ns is None else self._find_total_s(end_ns)
        return total_s - self._find_total_s(begin_ns)

    def find_extension_s(self, limit_s: float, begin_ns: int, end_ns: int | None = None) -> float:
        """Return by how much a timeout of `limit_s` is extended, if it has run for that period."""
        return min(self.measure_s(begin_ns, end_ns), _MAX_EXTENSION * limit_s)

    def find_deadline_ns(self, limit_s: float, begin_ns: int) -> int:
        """Return when a timeout ends, as far as is known now. Ask again while you wait, since the answer grows."""
        return begin_ns + int((limit_s + self.find_extension_s(limit_s, begin_ns)) * 1e9)

    def describe_overload(self, limit_s: float, begin_ns: int, end_ns: int | None = None) -> str | None:
        """Return a clause on the load, if more was lost in that period than a timeout of `limit_s` allows for."""
        lost_s = self.measure_s(begin_ns, end_ns)
        if lost_s <= _MAX_EXTENSION * limit_s:
            return None
        return f"the machine was so busy that the nodes waited {lost_s:.1f} s for a processor"

    def _find_total_s(self, time_ns: int) -> float:
        """Return how much was lost until that time. Between two samples, the loss is spread evenly."""
        after = bisect_right(self._times_ns, time_ns)
        if after == len(self._times_ns):
            return self._totals_s[-1]
        begin_ns, end_ns = self._times_ns[after - 1 : after + 1]
        begin_s, end_s = self._totals_s[after - 1 : after + 1]
        return begin_s + (end_s - begin_s) * (time_ns - begin_ns) / (end_ns - begin_ns)


async def record_lost_time(machines: Machines, record: LostTime) -> None:
    """Sample the nodes forever, and add to the record what they have lost."""
    before: Samples = {}
    before_ns = 0
    while True:
        now = await _sample_nodes(machines)
        now_ns = machines.now_ns()
        record.add(now_ns, find_lost_s(before, now, (now_ns - before_ns) / 1e9))
        before, before_ns = now, now_ns
        await machines.sleep(_PERIOD_S)


async def _sample_nodes(machines: Machines) -> Samples:
    try:
        samples = await machines.on_all(machines.nodes, machines.sample_scheduler)
    except EnvironmentFailure:  # the run reports a lost machine itself
        return {}
    return {node: sample for node, sample in samples.items() if sample is not None}


def find_lost_s(before: Samples, now: Samples, elapsed_s: float) -> float:
    """Return how much of the time between two samples the worst node has lost to other programs."""
    pairs = [(before[node], sample) for node, sample in now.items() if node in before]
    # Nodes that share a machine do not excuse each other.
    node_ticks = Counter[str]()
    for first, second in pairs:
        node_ticks[second.machine] += _subtract(second.node_ticks, first.node_ticks)

    losses_s = [0.0]
    for first, second in pairs:
        total_ticks = second.total_ticks - first.total_ticks
        if total_ticks <= 0:
            continue
        foreign_ticks = second.busy_ticks - first.busy_ticks - node_ticks[second.machine]
        foreign_share = min(foreign_ticks / total_ticks, 1)
        waits_ns = (_subtract(wait_ns, first.waits_ns.get(thread, 0)) for thread, wait_ns in second.waits_ns.items())
        losses_s.append(min(sum(waits_ns) / 1e9, foreign_share * elapsed_s))
    return max(losses_s)


def _subtract(now: int, before: int) -> int:
    """Return how much a counter has grown. If it has fallen, a restart has reset it."""
    return now - before if now >= before else now
