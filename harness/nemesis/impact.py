"""The fault rows of `results.json`: each fault of a run, with its impact on clients.

`harness.checks.judge` decides how they affect the verdict.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from statistics import median
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.points import Point
from splitbrain.harness.nemesis.fault import NODES
from splitbrain.harness.nemesis.history import IS_REPEAT, Ended, Evidence, RecordedFault, is_proved, recorded_faults
from splitbrain.harness.nemesis.option import format_fault

_NS_PER_S = 1e9
_ANSWER_MARGIN_NS = 2_000_000_000
"""A reply within this time of a fault shows that the cluster was serving clients. It is about one election.

If a typical operation is slower than that, the margin is the time of a slow operation instead.
"""
_SLOW_FACTOR = 2.0
"""An operation is slow if it took this many times as long as the median of the run."""

Second = Annotated[float, Meta(ge=-1e9, le=1e9)]


class Effect(Struct, frozen=True):
    """What happened to the leader and to the clients during a fault. A fault that never ended has no counts."""

    leaders: tuple[tuple[Node, ...], ...] = ()
    """The nodes that claimed to lead just before the fault, and then the nodes that claimed to lead just before its
    end.
    """
    terms: tuple[int, ...] = ()
    """The term at the same two moments."""
    ok: int | UnsetType = UNSET
    """How many client operations overlapped the fault and succeeded."""
    fail: int | UnsetType = UNSET
    """How many client operations overlapped the fault and certainly had no effect."""
    info: int | UnsetType = UNSET
    """How many client operations overlapped the fault and have an unknown effect."""
    slow: int | UnsetType = UNSET
    """How many of the successful operations took more than twice the run's median latency."""

    @property
    def counts(self) -> dict[str, int]:
        """The number of operations with each outcome."""
        counts = {"ok": self.ok, "fail": self.fail, "info": self.info, "slow": self.slow}
        return {kind: count for kind, count in counts.items() if count is not UNSET}


class FaultRow(Struct, frozen=True, kw_only=True):
    """One fault of a run. Times are in seconds since the start of the run."""

    fault: str
    """The name of the fault, such as `kill`."""
    asked: str
    """The fault as it was asked for, in the syntax of `--nemesis`."""
    resolved: str
    """What was really injected, once the target had been resolved to nodes."""
    nodes: tuple[Node, ...] = ()
    """The nodes that the fault was aimed at."""
    begin: Second
    """When the fault was applied."""
    end: Second | None = None
    """When the fault was healed. None if it never ended."""
    evidence: Evidence | None = None
    """The measurements that show that the fault took effect, as listed under "Evidence". None if there is no evidence.

    Each key of a fault's `evidence` names a measurement, and most measurements have one value for each node.
    `splitbrain nemesis` says what counts as evidence for each fault. The table has the most important keys.

    - `unseen`: The nodes for which there is no evidence. A fault with this key does not count as tested.
    - `probes`: For a partition, how many of the cut links carried test packets before the fault (`heard_before`) and
      during the fault (`heard`).
    - `packets_dropped`: The packets that were dropped. The fault `packets` has similar keys for its other effects, such
      as `packets_delayed`.
    - `killed`, `stopped`, `started`: The processes that were killed, that were paused or shut down, and that were
      started.
    - `still_served_by`: The processes that the fault missed, and that still listen on the port of their node.
    - `killed_after_s`: After how many seconds a node was killed because it had not shut down.
    - `writes`: The writes that were at stake in a power failure.
    - `lost`: What a power failure lost: the total `bytes`, the lost bytes of each of the `files`, and the `names` of
      the directory operations that were undone. `more_files` and `more_names` count the entries that are not listed.
      `never_synced` lists the files of which nothing had been durable.
    - `corrupted`: The `file` and the `offset` of a flipped bit.
    - `writes_after_misread`: How often a node wrote to its disk after it had read corrupted data.
    - `off_ms`, `rate`: The measured error of a clock in milliseconds, and the measured speed of the clock.
    - `read`, `reads`: The time that a node last read from the clock layer, and how often the node has read its `wall`
      clock and its `monotonic` clock.
    - `wiped`, `damaged`: What was deleted or damaged in a node's data.
    - `afterwards`, `replaced`: Whether a node answered after its data was wiped or damaged, or else the new member that
      replaced it.
    - `removed`, `added`: The members that a membership change removed and added.
    - `helper_packets_dropped`: The packets between a node and a helper that were dropped.
    - `helper_killed`, `helper_stopped`: The helper that was killed or paused.
    - `request`, `withheld_reply`: The request to a helper that the fault `link` hit, and the reply that it withheld.
    - `returned`: What the `start` of a custom fault returned.
    - `skipped`: Why a node skipped a custom fault.
    - `calls`: How many calls of a custom fault `worked`, were `skipped` and `failed`, with the `last_error`.
    - `interrupted`: The error of an action that failed while another fault was active.
    """
    believed_ms: float | None = None
    """The time from the injection until there was evidence."""
    effect: Effect = Effect()
    """What happened to the leader and to the clients during the fault."""
    trouble: str | None = None
    """The error, if the fault could not be applied."""
    lost: str | None = None
    """A description of any part of the fault that ended before splitbrain healed it."""
    unanswered: bool = False
    """True if no client got a reply during the fault, or shortly before or after it. The cluster was down anyway, so
    the fault does not count as tested.
    """
    point: Point | UnsetType = UNSET
    """The crash point at which a node was waiting when the fault was injected."""
    is_closing: bool | UnsetType = UNSET
    """Present if the fault only served to read every node's copy at the end of the run. Such a fault does not count as
    tested.
    """
    is_repeat: bool | UnsetType = UNSET
    """Present if the audit called a custom fault again, because its last call had failed. Such a fault also has
    `is_closing`.
    """

    @property
    def reads_copies(self) -> bool:
        """Whether the fault belongs to the look at every copy."""
        return bool(self.is_closing) and not self.is_repeat

    @property
    def proved(self) -> bool:
        """Whether there is evidence that the fault was active on each of its nodes until it was undone."""
        return is_proved(self.evidence) and self.lost is None


def fault_rows(events: Sequence[Event]) -> tuple[FaultRow, ...]:
    """Return a row for each fault in a history, in the order in which they began."""
    impact = ClientImpact(events)
    return tuple(_build_row(fault, impact) for fault in recorded_faults(events))


def omit_closing(rows: Iterable[FaultRow]) -> list[FaultRow]:
    """Return the faults that the run has tested, without those that only served to look at every copy."""
    return [row for row in rows if not row.is_closing]


def _build_row(fault: RecordedFault, impact: ClientImpact) -> FaultRow:
    """Return the results row of a fault: its times, its evidence, and its effect on clients and leaders."""
    begun = fault.begun
    stop = fault.ended
    begin_ns = fault.start.completed_ns if begun.applied_ns is None else begun.applied_ns
    effect = Effect((begun.leaders,), (begun.term,))
    ended = Ended()
    if stop is not None:
        ended = stop.outcome if isinstance(stop.outcome, Ended) else ended
        counts = impact.count_outcomes(begin_ns, stop.completed_ns)
        effect = Effect((begun.leaders, ended.leaders), (begun.term, ended.term), **counts)
    # Clients that ask nothing get no answers, so what counts then is whether they got any until they stopped.
    asked_ns = begun.idle_since_ns or begin_ns
    return FaultRow(
        fault=fault.name,
        asked=format_fault(fault.name, fault.asked),
        resolved=begun.description or _list_asked_nodes(fault),
        nodes=begun.nodes,
        begin=begin_ns / _NS_PER_S,
        end=None if stop is None else stop.completed_ns / _NS_PER_S,
        evidence=ended.evidence or begun.evidence,
        believed_ms=begun.believed_ms,
        effect=effect,
        trouble=fault.start.error,
        lost=ended.lost,
        unanswered=not impact.has_answer_around(asked_ns, None if stop is None else stop.completed_ns),
        point=begun.point,
        is_closing=fault.is_closing or UNSET,
        is_repeat=IS_REPEAT in fault.asked or UNSET,
    )


def _list_asked_nodes(fault: RecordedFault) -> str:
    """Return the nodes that the request names. Nothing else is known about a fault that could not be applied."""
    nodes = fault.asked.get(NODES)
    return ", ".join(map(str, nodes)) if isinstance(nodes, list | tuple) else ""


class ClientImpact:
    """An index of client outcomes by time. It is built in one pass; a query scans only operations near its period."""

    def __init__(self, events: Sequence[Event]) -> None:
        pending: dict[int | str, int] = {}
        self._begins: list[int] = []
        self._ends: list[int] = []
        self._types: list[str] = []
        self._answers = sorted(event.time for event in events if is_answer(event))
        for event in events:
            if event.process == NEMESIS:
                continue
            if event.type == "invoke":
                pending[event.process] = len(self._begins)
                self._begins.append(event.time)
                self._ends.append(event.time)
                self._types.append("info")
            else:
                index = pending.pop(event.process)
                self._ends[index] = event.time
                self._types[index] = event.type
        durations = [end - begin for begin, end in zip(self._begins, self._ends, strict=True)]
        self._longest_ns = max(durations, default=0)
        median_ns = median(
            [duration for duration, kind in zip(durations, self._types, strict=True) if kind == "ok"] or [0]
        )
        self._slow_ns = _SLOW_FACTOR * median_ns

    def has_answer_around(self, begin_ns: int, end_ns: int | None) -> bool:
        """Return whether a client got an answer in that period, or shortly before or after it."""
        margin_ns = max(_ANSWER_MARGIN_NS, self._slow_ns)
        first = bisect_left(self._answers, begin_ns - margin_ns)
        return first < len(self._answers) and (end_ns is None or self._answers[first] <= end_ns + margin_ns)

    def count_outcomes(self, begin_ns: int, end_ns: int) -> dict[str, int]:
        """Count the operations that overlap the period, by outcome, and how many of them were slow."""
        counts = {"ok": 0, "fail": 0, "info": 0, "slow": 0}
        first = bisect_left(self._begins, begin_ns - self._longest_ns)
        for index in range(first, bisect_right(self._begins, end_ns)):
            if self._ends[index] >= begin_ns:
                kind = self._types[index]
                counts[kind] += 1
                counts["slow"] += kind == "ok" and self._ends[index] - self._begins[index] > self._slow_ns
        return counts
