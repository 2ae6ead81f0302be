"""The data that the page's script draws, as JSON. Times are in milliseconds since the start of the run."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Literal

import msgspec


class OperationColumns(msgspec.Struct, frozen=True):
    """Operations in call order, with one list per field. Strings are stored as indexes into `texts`, or -1 if absent.

    `call_us` is the time since the previous call. `took_us` is -1 if the operation never returned. `status` is 0 for
    ok, 1 for fail, and 2 for info.
    """

    call_us: list[int] = []
    took_us: list[int] = []
    process: list[int] = []
    f: list[int] = []
    key: list[int] = []
    status: list[int] = []
    argument: list[int] = []
    answer: list[int] = []
    line: list[int] = []
    return_line: list[int] = []
    texts: list[str] = []


class Curve(msgspec.Struct, frozen=True):
    """A value for each interval of the run; None where there is none."""

    name: str
    values: Sequence[float | None]
    status: str = "ok"


class Series(msgspec.Struct, frozen=True):
    """Curves over intervals of equal width."""

    width_ms: float
    curves: Sequence[Curve]


class Period(msgspec.Struct, frozen=True):
    """A period of time. Without an end, it lasts until the end of the run."""

    begin_ms: float
    end_ms: float | None

    def overlaps(self, other: Period) -> bool:
        """Return whether the periods overlap."""
        return self.begin_ms <= (other.end_ms or math.inf) and other.begin_ms <= (self.end_ms or math.inf)


class FaultPeriod(Period, frozen=True):
    """The period of a fault, with its request in the syntax of `--nemesis`, its target, and the evidence that it
    occurred.
    """

    request: str
    target: str
    evidence: str


class CounterexamplePeriod(Period, frozen=True):
    """The period of the counterexample, and the indexes of its operations on the page."""

    operations: Sequence[int]


class Leadership(Period, frozen=True):
    """A period in which a node was the leader. `term` is 0 if the system reports none."""

    term: int


class Outage(Period, frozen=True):
    """A period in which a node was `down`, `paused`, or `silent`: running, but without a status."""

    state: str


class ClockErrorPeriod(Period, frozen=True):
    """A period in which a node's clock was wrong."""

    offset: str


Point = tuple[float, int]


class NodeTimeline(msgspec.Struct, frozen=True):
    """The timeline of a node. `lives` are its periods of uptime, and `reigns` its terms as leader.

    Only a trace gives `commit` and `applied`, and only samples of the node's status give `outages`.
    """

    name: str
    lives: Sequence[Period]
    reigns: Sequence[Leadership]
    terms: Sequence[Point]
    commit: Sequence[Point]
    applied: Sequence[Point]
    clocks: Sequence[ClockErrorPeriod]
    outages: Sequence[Outage] = []


class PageData(msgspec.Struct, frozen=True):
    """The data of all charts. `window` is the counterexample, and `workers` the number of client workers, if known."""

    begin_ms: float
    end_ms: float
    unit: Literal["ms", "events"]
    workers: int | None
    operations: OperationColumns
    quantiles: Series
    rates: Series
    faults: Sequence[FaultPeriod]
    nodes: Sequence[NodeTimeline]
    window: CounterexamplePeriod | None
