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
    """The effect of a fault: leaders and terms before and after it, and the outcomes of concurrent operations.

    `slow` counts the `ok` operations that took much longer than usual. A fault that never ended has no counts.
    """

    leaders: tuple[tuple[Node, ...], ...] = ()
    terms: tuple[int, ...] = ()
    ok: int | UnsetType = UNSET
    fail: int | UnsetType = UNSET
    info: int | UnsetType = UNSET
    slow: int | UnsetType = UNSET

    @property
    def counts(self) -> dict[str, int]:
        """The number of operations with each outcome."""
        counts = {"ok": self.ok, "fail": self.fail, "info": self.info, "slow": self.slow}
        return {kind: count for kind, count in counts.items() if count is not UNSET}


class FaultRow(Struct, frozen=True, kw_only=True):
    """One fault of a run. Times are in seconds since the start of the run.

    `asked` is the request in `--nemesis` syntax, and `resolved` describes the injection. `trouble` is the error if the
    fault could not be applied. `lost` describes any part that ended before it was undone. A fault is `unanswered` if no
    client got a reply during it, or shortly before or after: the cluster was already down, so the fault does not count.
    `point` is the crash point at which a node was held when the fault was injected. A fault `is_closing` if it only
    served to look at every copy at the end of the run. Such a fault does not count either. Neither does a call
    with which the audit tries a custom fault again, which is closing and `is_repeat`.
    """

    fault: str
    asked: str
    resolved: str
    nodes: tuple[Node, ...] = ()
    begin: Second
    end: Second | None = None
    evidence: Evidence | None = None
    believed_ms: float | None = None
    effect: Effect = Effect()
    trouble: str | None = None
    lost: str | None = None
    unanswered: bool = False
    point: Point | UnsetType = UNSET
    is_closing: bool | UnsetType = UNSET
    is_repeat: bool | UnsetType = UNSET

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
