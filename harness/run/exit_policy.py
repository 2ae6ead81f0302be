"""Decide which exits of nodes a fault explains, and which of the others fail a run."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import msgspec

from splitbrain.harness.nemesis.faults.disk import list_unrepaired_nodes
from splitbrain.harness.nemesis.faults_from_history import RecordedFault
from splitbrain.harness.run.exit_monitor import POLL_S, Exit
from splitbrain.harness.systems.base import System

_SURVIVABLE_DISK_FAULTS = ("slow", "lose", "torn")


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
        return node_exit.crash_signal in self.expected or node_exit.ending.code in self.expected

    def is_fatal_signal(self, node_exit: Exit) -> bool:
        """Return whether the exit fails the run because of its signal."""
        return self.fails_on_signals and node_exit.crash_signal is not None and not self.is_expected(node_exit)

    def is_failure(self, node_exit: Exit) -> bool:
        """Return whether the exit fails the run."""
        is_forbidden = self.is_strict and node_exit.is_crash and not self.is_expected(node_exit)
        return is_forbidden or self.is_fatal_signal(node_exit)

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
