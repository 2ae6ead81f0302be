"""Read what an agent knows about its node: the effects of faults, and when each line of a log was written."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.harness.agent.measurements import KINDS
from splitbrain.harness.environments.base import Node, NodeObservation, PacketFilter
from splitbrain.harness.environments.log_times import LogTimes, list_other_logs, parse_times
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.environments.real.runtime import AsyncioRuntime


class _ObserveReply(msgspec.Struct):
    """An agent's reply to the request `observe`."""

    pid: int | None
    paused: bool
    measured: dict[str, list[object]]
    caught: dict[PacketFilter, int] = {}
    probes: int = 0
    roles: dict[str, _ObserveReply] = {}

    def to_observation(self) -> NodeObservation:
        measured = tuple(msgspec.convert(values, KINDS[name]) for name, values in self.measured.items())
        roles = {role: reply.to_observation() for role, reply in self.roles.items()}
        return NodeObservation(self.pid, self.paused, self.caught, self.probes, measured, roles=roles)


async def read_observation(call_agent: AgentCall, node: Node) -> NodeObservation:
    """Return the state of the node's processes, and what its filters and layers have measured."""
    reply = msgspec.convert(await call_agent(node, "observe"), _ObserveReply)
    return reply.to_observation()


async def read_log_times(runtime: AsyncioRuntime, call_agent: AgentCall, node: Node, logs: Sequence[str]) -> LogTimes:
    """Return when the lines of the node's logs were written, in the time of the run."""
    asked_ns = runtime.now_ns()
    clock_ns, text = msgspec.convert(await call_agent(node, "read_times"), tuple[int, str])
    origin_ns = align_clock(runtime, clock_ns, asked_ns, runtime.origin.monotonic_ns)
    return parse_times(text, list_other_logs(logs), origin_ns)


def align_clock(runtime: AsyncioRuntime, clock_ns: int, asked_ns: int, own_origin_ns: int) -> int:
    """Return what a clock that was just read showed at the run's time 0. The result is exact for our own clock."""
    may_be_own = asked_ns <= clock_ns - own_origin_ns <= runtime.now_ns()
    return own_origin_ns if may_be_own else clock_ns - asked_ns
