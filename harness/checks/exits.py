"""Detect nodes that exit on their own, and decide which exits a fault explains and which fail a run.

Exits are watched throughout, because a later fault may restart such a node, which would hide the crash.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

import msgspec

from splitbrain.harness.agent.measurements import CRASH_SIGNALS, ProcessExit
from splitbrain.harness.cluster.excuses import Excuses
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.faults.disk import list_unrepaired_nodes
from splitbrain.harness.nemesis.history import RecordedFault
from splitbrain.harness.systems.base import System

POLL_S = 1.0
_EXTERNAL_EXIT_CAUSES = {
    0: "as it does on SIGTERM or SIGINT",
    254: "as it does if its port or its files cannot be used",
}
"""Exit statuses that point to a cause outside the node. See `System.node_exit_is_failure`."""

_SURVIVABLE_DISK_FAULTS = ("slow", "lose", "torn")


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

    @property
    def crash_signal(self) -> str | None:
        """The signal, such as SIGSEGV, that the process or the child of its shell got for a bug of its own."""
        return None if self.ending.is_out_of_memory else CRASH_SIGNALS.get(self.ending.code)

    @property
    def last_lines(self) -> Sequence[str]:
        """The last lines that the node had printed, as far as they are known."""
        return self.ending.last_lines or ((self.ending.words,) if self.ending.words else ())

    def __str__(self) -> str:
        ending, when = self.ending, f"at about {self.latest_ns / 1e9:.1f} s"
        if ending.signal is not None:
            return f"{self.node} was ended by {ending.signal} {when}, which the harness did not send"
        cause = _EXTERNAL_EXIT_CAUSES.get(ending.code, "although no fault explains that")
        output = f": {short(ending.words, 500)}" if ending.words else f"; see {self.node}/node.log"
        return f"{self.node} exited with status {ending.code} {when}, {cause}{output}"


class ExitMonitor:
    """Collects the exits of an environment's nodes in `exits`."""

    def __init__(self, environment: Environment, excuses: Excuses) -> None:
        self.exits: list[Exit] = []
        self._environment, self._excuses = environment, excuses
        self._seen_counts: Counter[tuple[Node, int, int]] = Counter()
        self._last_poll_ns = 0

    async def poll_forever(self) -> None:
        """Poll every second. Real nodes have their own clocks, so an exit is dated by the poll that sees it."""
        while True:
            await self._environment.sleep(POLL_S)
            await self.poll()

    async def poll(self) -> None:
        """Append the exits since the last poll to `exits`."""
        environment = self._environment
        since_ns, began_ns = self._last_poll_ns, environment.now_ns()
        exits = await environment.on_all(environment.nodes, self._excuses.list_unexcused_exits)
        for node, endings in exits.items():
            # Exits are told apart by pid and status, since systemd forgets old ones. All containers have pid 0.
            counts: Counter[tuple[Node, int, int]] = Counter()
            for ending in tuple(endings):
                key = node, ending.pid, ending.code
                counts[key] += 1
                is_new = counts[key] > self._seen_counts[key]
                if is_new and ending.words is None and not await environment.is_running(node):
                    ending = ending._replace(words=await environment.last_log_line(node))
                if counts[key] > self._seen_counts[key]:  # another poll may have added it meanwhile
                    self._seen_counts[key] += 1
                    self.exits.append(
                        Exit(node, ending, ending.time_ns or since_ns, ending.time_ns or environment.now_ns())
                    )
        self._last_poll_ns = began_ns


class ExitPolicy(msgspec.Struct, frozen=True):
    """Which exits fail a run. The defaults are those of the built-in Raft.

    `is_strict` is `System.node_exit_is_failure`. `fails_on_signals` is false only for the built-in Raft: it is written
    in Python, so a crash signal says nothing about its code.
    """

    is_strict: bool = True
    fails_on_signals: bool = False
    expected: Collection[str | int] = ()

    @classmethod
    def from_system(cls, system: System) -> ExitPolicy:
        return cls(system.node_exit_is_failure, not system.supports_simulation, system.expected_exits)

    def is_expected(self, node_exit: Exit) -> bool:
        """Return whether the adapter declares the exit's signal or status."""
        return CRASH_SIGNALS.get(node_exit.ending.code) in self.expected or node_exit.ending.code in self.expected

    def is_fatal_signal(self, node_exit: Exit) -> bool:
        """Return whether the exit fails the run because of its signal."""
        return self.fails_on_signals and node_exit.crash_signal is not None and not self.is_expected(node_exit)

    def is_fatal_panic(self, node_exit: Exit) -> bool:
        """Return whether the exit fails the run because of its panic, and would not without one."""
        is_forbidden = self.is_strict and node_exit.is_crash
        return node_exit.ending.panic is not None and not is_forbidden and not self.is_expected(node_exit)

    def is_fatal(self, node_exit: Exit) -> bool:
        """Return whether the exit fails the run even if the system's nodes may exit."""
        return self.is_fatal_signal(node_exit) or self.is_fatal_panic(node_exit)

    def is_failure(self, node_exit: Exit) -> bool:
        """Return whether the exit fails the run."""
        is_forbidden = self.is_strict and node_exit.is_crash and not self.is_expected(node_exit)
        return is_forbidden or self.is_fatal(node_exit)

    def find_external(self, exits: Sequence[Exit]) -> list[Exit]:
        """Return the exits that must have an outside cause, because nodes of this system never exit in that way."""
        unexpected = [node_exit for node_exit in exits if self.is_strict and not self.is_expected(node_exit)]
        return [node_exit for node_exit in unexpected if not self.is_failure(node_exit)]


def find_unexplained_exits(exits: Sequence[Exit], faults: Sequence[RecordedFault]) -> list[Exit]:
    """Return the exits, earliest first, that did not happen during a fault which may legitimately kill the node."""
    fatal = [fault for fault in faults if _may_be_fatal(fault)]
    remaining = [node_exit for node_exit in exits if not any(_is_during_fault(node_exit, fault) for fault in fatal)]
    return sorted(remaining, key=lambda node_exit: node_exit.latest_ns)


def follows_corruption(node_exit: Exit, faults: Sequence[RecordedFault]) -> bool:
    """Return whether the node may have still had corrupted data from an earlier fault when it exited."""
    earlier = [fault for fault in faults if fault.start.invoked_ns <= node_exit.latest_ns]
    return any(node_exit.node in list_unrepaired_nodes(fault.final_evidence) for fault in earlier)


def _may_be_fatal(fault: RecordedFault) -> bool:
    """Return whether a correct node may exit because of this fault."""
    kind = (fault.begun.resolved or fault.asked).get("kind")
    return fault.name == "memory" or (fault.name == "disk" and kind not in _SURVIVABLE_DISK_FAULTS)


def _is_during_fault(node_exit: Exit, fault: RecordedFault) -> bool:
    """Return whether the fault may have been active on the node when it exited."""
    if fault.start.error is None and node_exit.node not in fault.begun.nodes:  # a failed fault may have hit any node
        return False
    # A real process takes a while from the failed write to its exit.
    lag_ns = 0 if node_exit.ending.time_ns else int(POLL_S * 1e9)
    is_over = fault.ended is not None and fault.ended.completed_ns + lag_ns < node_exit.earliest_ns
    return fault.start.invoked_ns <= node_exit.latest_ns and not is_over
