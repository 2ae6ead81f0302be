"""Decide which exits of nodes fail a run."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import msgspec

from splitbrain.harness.agent.measurements import CRASH_SIGNALS
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, RECOVERY, Excuse, use_excuse
from splitbrain.harness.systems.base import System


class ExitPolicy(msgspec.Struct, frozen=True):
    """The rules for which exits fail a run. The defaults suit the built-in Raft.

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


def find_unexplained_exits(exits: Sequence[Exit], excuses: Sequence[Excuse]) -> list[Exit]:
    """Return the exits that no fault certainly explains, earliest first."""
    remaining = [node_exit for node_exit in exits if not excuse_exit(node_exit, excuses, is_certain=True)]
    return sorted(remaining, key=lambda node_exit: node_exit.latest_ns)


def doubt_exit(node_exit: Exit, policy: ExitPolicy, excuses: Sequence[Excuse]) -> Excuse | None:
    """Return a doubt that keeps the run from judging the exit, if there is one.

    An exit that is no failure matters only if the cluster does not recover. But under a doubt that does not extend to
    recovery, the harness starts the node again, so the cluster recovers whether or not the node had a reason to exit.
    """
    if policy.is_failure(node_exit):
        return excuse_exit(node_exit, excuses, is_certain=False)
    if policy.is_expected(node_exit) or node_exit.ending.is_foreign:
        return None
    return excuse_exit(node_exit, [excuse for excuse in excuses if RECOVERY not in excuse.checks], is_certain=False)


def excuse_exit(node_exit: Exit, excuses: Sequence[Excuse], is_certain: bool) -> Excuse | None:
    """Return an excuse of that certainty for the exit, if there is one."""
    signal = node_exit.equivalent_signal

    def applies(excuse: Excuse) -> bool:
        if excuse.node != node_exit.node or excuse.is_certain != is_certain:
            return False
        allows_signal = signal is None or excuse.signals is msgspec.UNSET or signal in excuse.signals
        return allows_signal and excuse.overlaps(node_exit.earliest_ns, node_exit.latest_ns)

    return use_excuse(filter(applies, excuses), EXITS)
