"""The record of what faults did to the nodes: when each node was down, and which of its failures are excused.

Faults write it, and checks and workloads read it. So neither needs to know any fault. It is stored in `results.json`,
where times are in seconds since the start of the run.

The code calls an excuse that is not certain a *doubt*.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.checkers.history.clocks import WrongClock
from splitbrain.harness.agent.measurements import NO_ROLE, ProcessCounts
from splitbrain.harness.cluster.exits import ExitMonitor
from splitbrain.harness.environments.base import Machines, Node
from splitbrain.harness.gaps import Effect, Gap

EXITS: Final = "exits"
LOGS: Final = "log-patterns"
RECOVERY: Final = "recovery"
"""The checks from which a fault can excuse a node."""

HISTORY_CHECK: Final = "linearizable"
"""The check of the answers. Only a wrong clock can excuse an answer, but a doubt can make this check unknown."""

NEMESIS_CHECK: Final = "nemesis"

# The causes of downtime.
KILLED: Final = "killed"
"""A fault killed the node."""
SHUT_DOWN: Final = "shut down"
"""A fault shut the node down."""
PAUSED: Final = "paused"
"""A fault paused the node."""
UPGRADED: Final = "upgraded"
"""The node was stopped to start its new version."""
REMOVED: Final = "removed"
"""The node's member was removed or destroyed."""
DISK_ERROR: Final = "disk error"
"""The node was restarted after I/O errors, as an operator would do."""
EXITED: Final = "exited"
"""The node had exited by itself, and was started again. Both `begin` and `end` are the time of that start."""

DATA_REPLACED: Final = "its data is replaced"
RUN_ENDS: Final = "the run ends"
CLOCK_CORRECTED: Final = "its clock is corrected"
NEXT_START: Final = "it is started again"

DELIBERATE_SIGNALS: Final = ("SIGABRT",)
"""The crash signals with which a correct program may give up."""

_UNSETTLING_CAUSES = (KILLED, SHUT_DOWN, PAUSED)
"""Workloads retire keys around this downtime."""

_MIN_CATCH_UP_S = 0.5
"""How long a node that is back counts as catching up, even if its clients succeed: another node may answer them."""
_MAX_UNSETTLED_S = 5.0
"""How long a catch-up or an excuse counts as unsettling. Some never end, and clients must also compete for keys."""
_MAX_BOOT_S = 5.0
"""How long after its start a program may read the wall clock for the first time."""


class Downtime(msgspec.Struct):
    """A period in which a node, or one of its processes, did not run. Times are in seconds since the start of the run.

    An update that succeeds while all nodes are down did not reach the nodes, and makes the verdict unknown. At the end
    of a run, the downtime is compared with the starts and stops that the nodes' supervisors have counted. If splitbrain
    has caused a start or a stop that the downtime lacks, the run is inconclusive.
    """

    node: Node
    """The node that was down."""
    cause: str
    """Why the node was down, as listed under "Causes of downtime"."""
    begin: float
    """When the period began."""
    end: float = math.inf
    """When the period ended."""
    role: str | UnsetType = UNSET
    """The role that was down, if only one of the node's processes was down."""

    @property
    def has_restart(self) -> bool:
        """Whether the period has ended with the start of a new process."""
        return self.cause != PAUSED and self.end < math.inf


class ClockError(msgspec.Struct, frozen=True):
    """How wrong a node's clock was."""

    offset: float | None
    """By how many seconds the clock was ahead at first. None if that is unknown."""
    rate: float = 1.0
    """How fast the clock ran, where 1 is the correct speed."""


class Excuse(msgspec.Struct, kw_only=True):
    """A period in which a failure of certain checks is not held against the system.

    If an excuse `is_certain`, a correct system may fail in this way, so the check can still be valid. Such an excuse
    never covers a wrong answer, except that a clock fault excuses some answers about leases and deletes.

    If an excuse is not certain, splitbrain cannot tell whether the system is to blame, so the failure makes the check
    unknown. That can also happen to a wrong answer. Most uncertain excuses are about the whole cluster. Examples are
    the failure of a layer or of a helper service, a kill from outside, and a file that the virtual machine lacks. If an
    uncertain excuse lasts until `the run ends`, the unknown check keeps its `violation`.

    The following events cause an excuse:

    - `disk:fail`, `disk:fail-lose`, `disk:full`, `disk:corrupt`
      - excused checks: `exits`, `log-patterns`
      - until: the disk is repaired
    - a node writes to its disk after it has read data that `disk:corrupt` changed
      - excused checks: `exits`, `log-patterns` and `recovery` become unknown instead of invalid
      - until: the node's data is replaced
    - `memory`
      - excused checks: `exits`
      - until: the memory is released; a node that has exited is then started
    - a partition cuts the node off from a helper that the node declares as a dependency, or from an adapter's helper
      - excused checks: `exits`; the only crash signal that is excused is SIGABRT
      - until: 2 s after the partition; a node that has exited is then started
    - a partition cuts the node off from a helper that the node merely connects to
      - excused checks: `exits` becomes unknown instead of invalid; no crash is excused
      - until: 2 s after the partition; a node that has exited is then started
    - `pause` or `packets` at a helper
      - excused checks: as for a partition
      - until: 2 s after the fault
    - `link`, or `kill` of a helper
      - excused checks: as for a partition
      - until: 2 s after the fault; or, if that is later, until the node has served a client, within the recovery
        timeout
    - a node exits while a Compose project starts, and its `restart` policy starts it again
      - excused checks: `exits`; the only crash that is excused is a panic about a failed connection
      - until: the node is started again
    - a custom fault with `may_crash`
      - excused checks: `exits`, `log-patterns`
      - until: the fault ends
    - `clock`
      - excused checks: `linearizable`, but only for a delete or an early end of a lease that the error of the clock
        explains
      - until: the clock is corrected; or the node's next start, if the node may have kept the error
    - a custom fault with `may_skew_clocks`
      - excused checks: `linearizable`, but only for leases, and for deletes under eventual consistency
      - until: the run ends
    - a fault that can have reached an action
      - excused checks: `nemesis`, for the failure of that action
      - until: the action returns
    - a round under eventual consistency
      - excused checks: a custom check that passes when it is repeated
      - until: `convergence_s` is over
    - splitbrain asks the cluster to remove the node's member
      - excused checks: `exits`, `log-patterns`; the only crash signal that is excused is SIGABRT
      - until: the member is removed, or the removal is called off
    - `damage`
      - excused checks: `exits`, `log-patterns`, `recovery`
      - until: a new member or `wipe` replaces the data
    - `wipe`
      - excused checks: `exits`, `log-patterns`; also `recovery`, unless the adapter says that the system tolerates
        `wipe`
      - until: the node has caught up; without `status`, until the node has answered a client

    Each entry of `excuses` has these fields:
    """

    node: Node | None
    """The node that is excused. None if the excuse is about the whole cluster."""
    checks: tuple[str, ...]
    """The checks whose failure is excused."""
    reason: str
    """Why a failure is excused."""
    until: str
    """The event that ends the period."""
    begin: float
    """When the period began, in seconds since the start of the run."""
    end: float = math.inf
    """When the period ended. It may be None if the period lasts until the run ends."""
    is_certain: bool = True
    """True if a correct system may fail in this way. If it is false, a failure makes the check unknown."""
    output: tuple[int, int | None] = (0, None)
    """The range of bytes that the node printed during the period. The second number is None if the range reaches the
    end of the log.
    """
    used_by: tuple[str, ...] = ()
    """The checks that would have failed without the excuse. The summary and the report show the excuses that were
    used.
    """
    signals: tuple[str, ...] | UnsetType = UNSET
    """If present, the only crash signals that are excused. SIGABRT also stands for a panic or an uncaught exception."""
    untested: tuple[str, ...] | UnsetType = UNSET
    """The checks that are unknown even if they have found nothing."""
    clock: ClockError | UnsetType = UNSET
    """The error of the node's clock, if that is the reason. Only a failure that such an error explains is excused."""

    def overlaps(self, earliest_ns: int, latest_ns: int) -> bool:
        return self.begin <= latest_ns / 1e9 and earliest_ns / 1e9 <= self.end

    def covers_output(self, offset: int) -> bool:
        """Return whether the node has printed the byte at this offset during the period."""
        begin, end = self.output
        return begin <= offset and (end is None or offset < end)

    @property
    def wrong_clock(self) -> WrongClock | None:
        """The excuse as the checkers take it; None if it is not about a clock."""
        if self.clock is UNSET:
            return None
        offset_ns = None if self.clock.offset is None else self.clock.offset * 1e9
        return WrongClock(str(self.node), self.begin * 1e9, self.end * 1e9, offset_ns, self.clock.rate)


def list_wrong_clocks(excuses: Iterable[Excuse]) -> list[WrongClock]:
    return [clock for excuse in excuses if (clock := excuse.wrong_clock) is not None]


def use_wrong_clocks(excuses: Iterable[Excuse], used: Collection[WrongClock], check: str) -> None:
    """Note that the check has used the excuses from which these clocks came."""
    for excuse in excuses:
        if excuse.wrong_clock in used and check not in excuse.used_by:
            excuse.used_by += (check,)


def build_doubt(reason: str, checks: Iterable[str] = ()) -> Excuse:
    """Return a doubt about the whole run. `checks.doubts` applies it."""
    return Excuse(node=None, checks=tuple(checks), reason=reason, until=RUN_ENDS, begin=0.0, is_certain=False)


def use_excuse(excuses: Iterable[Excuse], check: str) -> Excuse | None:
    """Return the first of the excuses that applies to the check, if any, and note that it was used."""
    excuse = next((excuse for excuse in excuses if check in excuse.checks), None)
    if excuse is not None and check not in excuse.used_by:
        excuse.used_by += (check,)
    return excuse


class DisruptionLedger:
    """The downtime, the excuses and the gaps of one cluster.

    The harness learns of an exit only by polling. It polls at both ends of an excuse, so no exit can be on both sides.
    """

    def __init__(self, machines: Machines, exits: ExitMonitor, served_ns: Mapping[Node, int]) -> None:
        self.downtime: list[Downtime] = []
        self.excuses: list[Excuse] = []
        self.gaps: list[Gap] = []
        self.on_excuse: Callable[[], None] = lambda: None
        """Called when an excuse has been added, which is before the fault that it excuses takes effect."""
        self._machines = machines
        self._exits = exits
        self._down = defaultdict[Node, dict[str, Downtime]](dict)
        """The downtime that has not ended, by node and role."""
        self._open: list[Excuse] = []
        self._unsettling: list[Excuse] = []
        """The open excuses whose reason may harm the latest updates."""
        self._wrong_clocks: list[Excuse] = []
        """The excuses about clocks that have not ended."""
        self._behind: set[Node] = set()
        """The nodes that count as catching up once they are back."""
        self._served_ns = served_ns
        self._returned_s: dict[Node, float] = {}
        self._noted_changes = 0

    @property
    def change_count(self) -> int:
        """How often a node went down, came up, exited or was excused, or a fault was healed."""
        return self._noted_changes + len(self._exits.seen)

    @property
    def is_unsettled(self) -> bool:
        """Whether a node is catching up after its downtime, or has a new excuse, such as a faulty disk."""
        now_s = self._now_s
        has_new_excuse = any(now_s - excuse.begin < _MAX_UNSETTLED_S for excuse in self._unsettling)
        return has_new_excuse or any(self._is_catching_up(node, now_s) for node in self._returned_s)

    def _is_catching_up(self, node: Node, now_s: float) -> bool:
        returned_s = self._returned_s[node]
        is_yet_to_serve = self._served_ns.get(node, math.inf) / 1e9 < returned_s
        return now_s - returned_s < (_MAX_UNSETTLED_S if is_yet_to_serve else _MIN_CATCH_UP_S)

    def note_change(self) -> None:
        """Note that something happens now which may harm the latest updates."""
        self._noted_changes += 1

    # -- downtime

    def note_down(self, node: Node, cause: str, role: str = NO_ROLE, has_ended_process: bool = False) -> None:
        """Note that the node, or its role, is known not to run until `note_up`.

        If that was known already, a new period begins only if a process has ended, such as one that was paused.
        """
        current = self._down[node].get(role)
        if current is None or has_ended_process:
            if current is not None:
                current.end = self._now_s
            self._down[node][role] = Downtime(node, cause, self._now_s, role=role or UNSET)
            self.downtime.append(self._down[node][role])
        if cause in _UNSETTLING_CAUSES and role == NO_ROLE and node not in self._behind:
            self._behind.add(node)
            self.note_change()

    def note_up(self, node: Node, cause: str | None = None) -> None:
        """End the downtime of the node and of its roles, or only that with this cause. It may run from now on."""
        for role, downtime in self.find_downtime(node).items():
            if cause in (None, downtime.cause):
                downtime.end = self._now_s
                del self._down[node][role]
                if role == NO_ROLE and downtime.has_restart:
                    self._end_wrong_clocks(node, NEXT_START)
        if node in self._behind and not self.is_down(node):
            self._behind.remove(node)
            self._returned_s[node] = self._now_s
            self.note_change()

    def note_restart_after_exit(self, node: Node, role: str) -> None:
        """Note the start of a process that had exited by itself. When it did is uncertain, so the period is empty."""
        now_s = self._now_s
        self.downtime.append(Downtime(node, EXITED, now_s, now_s, role or UNSET))

    def is_down(self, node: Node) -> bool:
        return NO_ROLE in self._down[node]

    def find_downtime(self, node: Node) -> dict[str, Downtime]:
        """Return the node's downtime that has not ended, by role."""
        return dict(self._down[node])

    def count_processes(self, node: Node, role: str) -> ProcessCounts:
        """Return how many starts and stops of the role's command the downtime accounts for."""
        periods = [down for down in self.downtime if down.node == node and down.role in (UNSET, role)]
        starts = sum(down.has_restart for down in periods)
        stops = sum(down.cause not in (PAUSED, EXITED) for down in periods)
        return ProcessCounts(starts, stops)

    # -- excuses and doubts

    async def excuse(
        self,
        node: Node,
        checks: Sequence[str],
        reason: str,
        until: str,
        is_certain: bool = True,
        signals: tuple[str, ...] | UnsetType = UNSET,
        is_unsettling: bool = True,
    ) -> None:
        """Excuse the node from now on, until `withdraw` is called with the same `until`."""
        await self._exits.poll_node(node)
        printed = await self._machines.count_printed_bytes(node)
        if not any((excuse.node, excuse.reason) == (node, reason) for excuse in self._open):
            excuse = Excuse(node=node, checks=tuple(checks), reason=reason, until=until, begin=self._now_s)
            excuse.is_certain = is_certain
            excuse.output = (printed, None)
            excuse.signals = signals
            self._add_excuse(excuse)
            self._open.append(excuse)
            if is_unsettling:
                self._unsettling.append(excuse)
                self.note_change()

    def excuse_period(
        self, node: Node | None, checks: Sequence[str], reason: str, until: str, period_ns: tuple[int, int]
    ) -> Excuse:
        """Excuse the node, or else the cluster, for a period that is over."""
        begin, end = (time_ns / 1e9 for time_ns in period_ns)
        self._add_excuse(Excuse(node=node, checks=tuple(checks), reason=reason, until=until, begin=begin, end=end))
        return self.excuses[-1]

    async def withdraw(self, node: Node, until: str, delay_s: float = 0) -> bool:
        """End the node's excuses that last until this, for exits after `delay_s`. Return whether one covers an exit."""
        if not (ending := self._list_open(node, until)):
            return False
        self._close_excuses(ending)
        end = self._now_s + delay_s
        await self._exits.poll_node(node)
        printed = await self._machines.count_printed_bytes(node)
        for excuse in ending:
            excuse.end = end
            excuse.output = (excuse.output[0], printed)
        return any(seen.node == node and seen.latest_ns / 1e9 >= ending[0].begin for seen in self._exits.seen)

    def prolong(self, node: Node, until: str, withdrawn_ns: int) -> None:
        """Let the node's excuses that last until this, and that covered the time `withdrawn_ns`, last until now."""
        for excuse in self.excuses:
            if (excuse.node, excuse.until) == (node, until) and excuse.overlaps(withdrawn_ns, withdrawn_ns):
                excuse.end = max(excuse.end, self._now_s)

    def excuse_past_exit(self, node: Node, time_ns: int, reason: str, signals: tuple[str, ...]) -> None:
        """Excuse only the exit of the node that has exactly this time."""
        time_s = time_ns / 1e9
        excuse = Excuse(node=node, checks=(EXITS,), reason=reason, until=NEXT_START, begin=time_s, end=time_s)
        excuse.output = (0, 0)
        excuse.signals = signals
        self._add_excuse(excuse)

    def retract(self, node: Node, reason: str) -> None:
        """Delete the node's open excuse with this reason, because that has turned out not to apply."""
        retracted = [excuse for excuse in self._open if (excuse.node, excuse.reason) == (node, reason)]
        self._close_excuses(retracted)
        for excuse in retracted:
            self.excuses.remove(excuse)

    def _add_excuse(self, excuse: Excuse) -> None:
        self.excuses.append(excuse)
        self.on_excuse()

    def _list_open(self, node: Node, until: str) -> list[Excuse]:
        return [excuse for excuse in self._open if (excuse.node, excuse.until) == (node, until)]

    def _close_excuses(self, ending: Sequence[Excuse]) -> None:
        self._open = [excuse for excuse in self._open if excuse not in ending]
        self._unsettling = [excuse for excuse in self._unsettling if excuse not in ending]

    def list_excused(self, check: str) -> list[Node]:
        """Return the nodes that are certainly excused from the check just now."""
        certain = {excuse.node for excuse in self._open if excuse.is_certain and check in excuse.checks}
        return [node for node in self._machines.nodes if node in certain]

    def doubt_recovery(self, reason: str | None, since_ns: int) -> None:
        """Given a reason, note that even a correct cluster may have failed to serve, from that time until now."""
        if reason is not None:
            excuse = Excuse(node=None, checks=(RECOVERY,), reason=reason, until="the reads end", begin=since_ns / 1e9)
            excuse.end = self._now_s
            excuse.is_certain = False
            self._add_excuse(excuse)

    def doubt_run(self, reason: str | None, checks: Iterable[str]) -> None:
        """Given a reason, note that it may explain any failure of these checks."""
        if reason is not None and not self._has_excuse(reason):
            self._add_excuse(build_doubt(reason, checks))

    def _has_excuse(self, reason: str) -> bool:
        return any(excuse.reason == reason for excuse in self.excuses)

    # -- clocks

    def note_wrong_clock(self, node: Node, error: ClockError, reason: str, until: str = CLOCK_CORRECTED) -> None:
        """Note that the node's clock may have this error from now on."""
        excuse = Excuse(node=node, checks=(HISTORY_CHECK,), reason=reason, until=until, begin=self._now_s, clock=error)
        self._add_excuse(excuse)
        self._wrong_clocks.append(excuse)

    def note_right_clock(self, node: Node) -> None:
        """Note that the node's clock has been corrected.

        Some programs, such as those in Erlang, read the wall clock when they start, and then count on with the
        monotonic clock. They keep an error with which they have started, and any error that came from a wrong rate.
        """
        for excuse in self._end_wrong_clocks(node, CLOCK_CORRECTED):
            assert excuse.clock is not UNSET
            offset, rate = excuse.clock.offset, excuse.clock.rate
            starts = (down.end for down in self.downtime if down.node == node and down.has_restart)
            has_started = any(start + _MAX_BOOT_S >= excuse.begin for start in starts)
            if offset is not None and (has_started or rate != 1):
                offset += (rate - 1) * (excuse.end - excuse.begin)
                reason = f"it may have kept the error of its clock ({offset:+.3f} s)"
                self.note_wrong_clock(node, ClockError(offset), reason, NEXT_START)

    def _end_wrong_clocks(self, node: Node, until: str) -> list[Excuse]:
        """End the node's excuses about its clock that last until this, and return them."""
        ending = [excuse for excuse in self._wrong_clocks if (excuse.node, excuse.until) == (node, until)]
        self._wrong_clocks = [excuse for excuse in self._wrong_clocks if excuse not in ending]
        for excuse in ending:
            excuse.end = self._now_s
        return ending

    # -- gaps

    def note_gap(self, gap: Gap, explains: Iterable[str] = ()) -> None:
        """Note what the run does not test. If that makes the run unknown, it may also explain failures of checks."""
        self.gaps.append(gap)
        if gap.effect is Effect.RUN_UNKNOWN and not self._has_excuse(gap.message):
            doubt = build_doubt(gap.message, explains)
            doubt.untested = (gap.topic,)
            self._add_excuse(doubt)

    def close(self) -> None:
        """End all periods, because the run is over."""
        periods: list[Downtime | Excuse] = [*self.downtime, *self.excuses]
        for period in periods:
            period.end = min(period.end, self._now_s)

    @property
    def _now_s(self) -> float:
        return self._machines.now_ns() / 1e9
