"""The record of what faults did to the nodes: when each node was down, and which of its failures are excused.

Faults write it, and checks and workloads read it. So neither needs to know any fault. It is stored in `results.json`,
where times are in seconds since the start of the run.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.harness.cluster.exits import ExitMonitor
from splitbrain.harness.environments.base import Machines, Node

EXITS: Final = "exits"
LOGS: Final = "log-patterns"
RECOVERY: Final = "recovery"
"""The checks from which a fault can excuse a node. Nothing excuses a wrong answer."""

PAUSED: Final = "paused"
DATA_REPLACED: Final = "its data is replaced"

_MIN_CATCH_UP_S = 0.5
"""How long a node that is back counts as catching up, even if its clients succeed: another node may answer them."""
_MAX_UNSETTLED_S = 5.0
"""How long a catch-up or an excuse counts as unsettling. Some never end, and clients must also compete for keys."""


class Downtime(msgspec.Struct):
    """A period in which no process of the node ran, because it was `killed`, `shut down` or `paused`."""

    node: Node
    cause: str
    begin: float
    end: float = math.inf


class Excuse(msgspec.Struct, kw_only=True):
    """A period in which a failure of the `checks` is not held against the node or, without one, against the cluster.

    - `until`: the event that ends the period. It lasts at most as long as the run.
    - `is_certain`: whether a correct system may fail so. If that is uncertain, the failure makes the verdict unknown.
    - `output`: the range of bytes that the node printed meanwhile, without an end if that is the end of the log.
    - `used_by`: the checks that would have failed without the excuse.
    - `signals`: if given, the only crash signals that it covers.
    """

    node: Node | None
    checks: tuple[str, ...]
    reason: str
    until: str
    begin: float
    end: float = math.inf
    is_certain: bool = True
    output: tuple[int, int | None] = (0, None)
    used_by: tuple[str, ...] = ()
    signals: tuple[str, ...] | UnsetType = UNSET

    def overlaps(self, earliest_ns: int, latest_ns: int) -> bool:
        return self.begin <= latest_ns / 1e9 and earliest_ns / 1e9 <= self.end


def use_excuse(excuses: Iterable[Excuse], check: str) -> Excuse | None:
    """Return the first of the excuses that applies to the check, if any, and note that it was used."""
    excuse = next((excuse for excuse in excuses if check in excuse.checks), None)
    if excuse is not None and check not in excuse.used_by:
        excuse.used_by += (check,)
    return excuse


class DisruptionLedger:
    """The downtime and the excuses of one run.

    The harness learns of an exit only by polling. It polls at both ends of an excuse, so no exit can be on both sides.
    """

    def __init__(self, machines: Machines, exits: ExitMonitor, served_ns: Mapping[Node, int]) -> None:
        self.downtime: list[Downtime] = []
        self.excuses: list[Excuse] = []
        self._machines = machines
        self._exits = exits
        self._down: dict[Node, Downtime] = {}
        self._open: list[Excuse] = []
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
        has_new_excuse = any(now_s - excuse.begin < _MAX_UNSETTLED_S for excuse in self._open)
        return has_new_excuse or any(self._is_catching_up(node, now_s) for node in self._returned_s)

    def _is_catching_up(self, node: Node, now_s: float) -> bool:
        returned_s = self._returned_s[node]
        is_yet_to_serve = self._served_ns.get(node, math.inf) / 1e9 < returned_s
        return now_s - returned_s < (_MAX_UNSETTLED_S if is_yet_to_serve else _MIN_CATCH_UP_S)

    def note_change(self) -> None:
        """Note that something happens now which may harm the latest updates."""
        self._noted_changes += 1

    def note_down(self, node: Node, cause: str) -> None:
        """Note that the node is known not to run, until `note_up`."""
        if node not in self._down:
            self._down[node] = Downtime(node, cause, self._now_s)
            self.downtime.append(self._down[node])
            self.note_change()

    def note_up(self, node: Node) -> None:
        """Note that the node may run from now on."""
        if (downtime := self._down.pop(node, None)) is not None:
            downtime.end = self._now_s
            self._returned_s[node] = downtime.end
            self.note_change()

    def is_down(self, node: Node) -> bool:
        return node in self._down

    async def excuse(
        self,
        node: Node,
        checks: Sequence[str],
        reason: str,
        until: str,
        is_certain: bool = True,
        signals: tuple[str, ...] | UnsetType = UNSET,
    ) -> None:
        """Excuse the node from now on, until `withdraw` is called with the same `until`."""
        await self._exits.poll_node(node)
        printed = await self._machines.count_printed_bytes(node)
        if not any((excuse.node, excuse.reason) == (node, reason) for excuse in self._open):
            excuse = Excuse(node=node, checks=tuple(checks), reason=reason, until=until, begin=self._now_s)
            excuse.is_certain = is_certain
            excuse.output = (printed, None)
            excuse.signals = signals
            self.excuses.append(excuse)
            self._open.append(excuse)
            self.note_change()

    async def withdraw(self, node: Node, until: str, delay_s: float = 0) -> bool:
        """End the node's excuses that last until this, for exits after `delay_s`. Return whether one covers an exit."""
        if not (ending := [excuse for excuse in self._open if (excuse.node, excuse.until) == (node, until)]):
            return False
        self._open = [excuse for excuse in self._open if excuse not in ending]
        end = self._now_s + delay_s
        await self._exits.poll_node(node)
        printed = await self._machines.count_printed_bytes(node)
        for excuse in ending:
            excuse.end = end
            excuse.output = (excuse.output[0], printed)
        return any(seen.node == node and seen.latest_ns / 1e9 >= ending[0].begin for seen in self._exits.seen)

    def retract(self, node: Node, until: str) -> None:
        """Delete the node's excuses that last until this, because their reason has turned out not to apply."""
        for excuse in [excuse for excuse in self._open if (excuse.node, excuse.until) == (node, until)]:
            self._open.remove(excuse)
            self.excuses.remove(excuse)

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
            self.excuses.append(excuse)

    def close(self) -> None:
        """End all periods, because the run is over."""
        periods: list[Downtime | Excuse] = [*self.downtime, *self.excuses]
        for period in periods:
            period.end = min(period.end, self._now_s)

    @property
    def _now_s(self) -> float:
        return self._machines.now_ns() / 1e9
