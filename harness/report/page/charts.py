"""The data that the page's script draws, as JSON. Times are in milliseconds since the start of the run.

A long history is sampled: the operations around the counterexample are all kept, and every n-th of the remaining
operations.
"""

from __future__ import annotations

import math
from array import array
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain
from math import nan
from typing import Literal, NamedTuple

import msgspec

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.display import format_argument, format_outcome
from splitbrain.checkers.history.operation import Status
from splitbrain.checkers.history.times import MIN_NANOSECOND_SPAN
from splitbrain.harness.safety.escape import short

Kind = tuple[str, Status]

MAX_OPERATIONS = 100_000
_MAX_TEXT_LENGTH = 200
_STATUS_CODES = {"ok": 0, "fail": 1, "info": 2}

# Within these bounds, the number of buckets is chosen so that each has enough operations for meaningful quantiles.
_MAX_BUCKETS = 200
_MIN_BUCKETS = 50
_OPERATIONS_PER_BUCKET = 25

QUANTILES = {"median": 0.5, "95 %": 0.95, "99 %": 0.99}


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
    occurred. `measurements` has the stored names of the evidence. They are not shown, but scripts search for them.
    """

    request: str
    target: str
    evidence: str
    measurements: Sequence[str] = ()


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


class TimeScale(NamedTuple):
    """A scale that converts the times of a history to milliseconds. Without times, the order of events is used."""

    start: float
    per_ms: float
    is_timed: bool

    @classmethod
    def from_history(cls, history: History) -> TimeScale:
        """Return the scale of a history. It is timed only if the times look like nanoseconds; else ranks are used."""
        if not len(history):
            return cls(0, 1, is_timed=False)
        first = history.operations[0]
        last = history.operations[-1]
        if first.call_time is None or last.call_time is None:
            return cls(0, 1, is_timed=False)
        in_ns = isinstance(last.call_time, int) and last.call_time - first.call_time >= MIN_NANOSECOND_SPAN
        return cls(min(first.call_time, 0), 1e6, is_timed=True) if in_ns else cls(0, 1, is_timed=False)

    def to_ms(self, time: float) -> float:
        """Return a time of the history, or a rank if it has no times, in milliseconds."""
        return (time - self.start) / self.per_ms

    def from_ms(self, ms: float) -> float:
        """Return the time of the history that `to_ms` converts to `ms`."""
        return self.start + ms * self.per_ms

    def to_ms_list(self, times: Iterable[float]) -> list[float]:
        """Convert many times at once, faster than calling `to_ms` for each."""
        start = self.start
        per_ms = self.per_ms
        return [(time - start) / per_ms for time in times]

    def call_ms(self, op: Operation) -> float:
        """Return the time of the operation's call in milliseconds, or its rank if it has no time."""
        return self.to_ms(op.call_time) if self.is_timed and op.call_time is not None else float(op.call_rank)

    def return_ms(self, op: Operation) -> float | None:
        """Return the time of the operation's return in milliseconds, or else its rank. None if it never returned."""
        if not op.returned:
            return None
        return self.to_ms(op.return_time) if self.is_timed and op.return_time is not None else float(op.return_rank)


class Spans:
    """The operations of a history in call order, as parallel arrays.

    `kinds` lists the distinct (function, status) pairs, and `kind` has each operation's index into it. Times are in
    milliseconds. `end_ms` is NaN for an operation that never returned.
    """

    def __init__(self, history: History, scale: TimeScale) -> None:
        self.kinds, kind = _classify_operations(history.operations)
        calls, returns = _extract_times(history.operations, scale.is_timed)
        self.kind = array("l", kind)
        self.begin_ms = array("d", scale.to_ms_list(calls))
        self.end_ms = array("d", scale.to_ms_list(returns))

    def __len__(self) -> int:
        return len(self.kind)

    @property
    def last_ms(self) -> float:
        """The time of the last event."""
        return max(chain(self.begin_ms[-1:], (end for end in self.end_ms if end == end)), default=1.0)

    def counts(self) -> Counter[Status]:
        """Return the number of operations by status."""
        by_status: Counter[Status] = Counter()
        for index, count in Counter(self.kind).items():
            by_status[self.kinds[index][1]] += count
        return by_status


def _classify_operations(operations: Sequence[Operation]) -> tuple[list[Kind], list[int]]:
    """Return the distinct (function, status) pairs, and each operation's index into them."""
    if isinstance(operations, RecordedOperations):
        return operations.outcomes()
    numbers: dict[Kind, int] = {}
    kind = [numbers.setdefault((str(op.f), op.status), len(numbers)) for op in operations]
    return list(numbers), kind


def _extract_times(operations: Sequence[Operation], timed: bool) -> tuple[Sequence[float], Sequence[float]]:
    """Return the call and return times of the operations, or their ranks if `timed` is false."""
    if isinstance(operations, RecordedOperations):
        return operations.endpoints(timed)
    if not timed:
        return [op.call_rank for op in operations], [op.return_rank if op.returned else nan for op in operations]
    calls = [op.call_rank if op.call_time is None else op.call_time for op in operations]
    return calls, [nan if op.return_time is None else op.return_time for op in operations]


def sample_indexes(
    count: int, centre: int | None, required: Sequence[int] = (), limit: int = MAX_OPERATIONS
) -> Sequence[int]:
    """Choose about `limit` of `count` indexes: half of them around `centre`, and the others evenly spaced.

    The indexes in `required` are always included.
    """
    if count <= limit:
        return range(count)
    near = range(0) if centre is None else range(max(0, centre - limit // 4), min(count, centre + limit // 4))
    stride = -(-count // (limit - len(near)))
    return sorted({*near, *required, *range(0, count, stride)})


class _StringTable:
    """A table of distinct strings, each truncated to `_MAX_TEXT_LENGTH`."""

    def __init__(self) -> None:
        self.indexes: dict[str, int] = {}
        self._cache: dict[str, int] = {}

    def intern(self, text: str) -> int:
        """Return the index of the string, adding it if it is new. The empty string has index -1."""
        if not text:
            return -1
        index = self._cache.get(text)
        if index is None:
            index = self._cache[text] = self.indexes.setdefault(short(text, _MAX_TEXT_LENGTH), len(self.indexes))
        return index


def encode_columns(operations: Iterable[Operation], scale: TimeScale) -> OperationColumns:
    """Encode operations, which must be sorted by their calls."""
    texts = _StringTable()
    columns = OperationColumns()
    previous_us = 0
    for op in operations:
        call_us = max(previous_us, round(scale.call_ms(op) * 1000))
        return_ms = scale.return_ms(op)
        columns.call_us.append(call_us - previous_us)
        columns.took_us.append(-1 if return_ms is None else max(0, round(return_ms * 1000) - call_us))
        columns.process.append(texts.intern(str(op.process)))
        columns.f.append(texts.intern(str(op.f)))
        columns.key.append(texts.intern("" if op.key is None else str(op.key)))
        columns.status.append(_STATUS_CODES[op.status])
        columns.argument.append(texts.intern(format_argument(op.f, None, op.value).strip()))
        columns.answer.append(texts.intern(format_outcome(op).strip()))
        columns.line.append(op.line)
        columns.return_line.append(op.return_line)
        previous_us = call_us
    columns.texts.extend(texts.indexes)
    return columns


def compute_series(spans: Spans, begin_ms: float, end_ms: float) -> tuple[Series, Series]:
    """Return the latency quantiles of successful operations, and the rate of each kind of operation by outcome."""
    buckets = min(_MAX_BUCKETS, max(_MIN_BUCKETS, len(spans) // _OPERATIONS_PER_BUCKET))
    width_ms = max(end_ms - begin_ms, 1e-3) / buckets
    latencies: list[list[float]] = [[] for _ in range(buckets)]
    counts = [[0] * buckets for _ in spans.kinds]
    is_ok = [status == "ok" for _, status in spans.kinds]
    for kind, call_ms, return_ms in zip(spans.kind, spans.begin_ms, spans.end_ms, strict=True):
        bucket = int((call_ms - begin_ms) / width_ms)
        if not 0 <= bucket < buckets:
            bucket = 0 if bucket < 0 else buckets - 1
        counts[kind][bucket] += 1
        if is_ok[kind]:
            latencies[bucket].append(return_ms - call_ms)
    for values in latencies:
        values.sort()
    quantiles = [
        Curve(name, [_compute_quantile(values, share) for values in latencies]) for name, share in QUANTILES.items()
    ]
    rates = [
        Curve(f, [1000 * count / width_ms for count in values], status)
        for (f, status), values in sorted(zip(spans.kinds, counts, strict=True))
    ]
    return Series(width_ms, quantiles), Series(width_ms, rates)


def _compute_quantile(ascending: list[float], share: float) -> float | None:
    return ascending[min(len(ascending) - 1, int(share * len(ascending)))] if ascending else None
