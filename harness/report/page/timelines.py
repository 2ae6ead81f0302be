"""The timeline of a node, from its Raft trace or from the samples of its status: uptime, outages and leadership.

A timeline that is drawn from samples can lag by half a second, plus the duration of a call of `status`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from pathlib import Path
from typing import TypeVar

import msgspec

from splitbrain.harness.nodes.runtime import Origin
from splitbrain.harness.report.page.charts import ClockErrorPeriod, Leadership, NodeTimeline, Outage, Period, Point
from splitbrain.harness.stored_runs.samples import StatusSample

VIRTUAL_CLOCK = "virtual"
"""The name of the simulator's clock in traces."""

_MAX_POINTS = 300

T = TypeVar("T")


class _TraceEvent(msgspec.Struct, frozen=True, gc=False):
    """The fields of a trace event that the chart uses."""

    term: int
    role: str
    commit: int
    applied: int
    kind: str = ""
    time_ns: int | None = None
    clock: str | None = None


_decode = msgspec.json.Decoder(_TraceEvent).decode


def read_node_timeline(
    name: str, trace: Path, origin: Origin | None, clocks: Sequence[ClockErrorPeriod]
) -> NodeTimeline | None:
    """Return a node's timeline, or None if the times in its trace cannot be related to the run's clock.

    `origin` is the start of the run. It is None for the simulated Raft, whose traces use the same clock as its history.
    """
    clock = origin.clock if origin else VIRTUAL_CLOCK
    start_ns = origin.monotonic_ns if origin else 0
    uptimes: list[Period] = []
    leaderships: list[Leadership] = []
    terms = _StepCurve()
    commit = _StepCurve()
    applied = _StepCurve()
    previous_ms = 0.0
    leader_event: _TraceEvent | None = None
    leader_since_ms = 0.0
    boot_ms: float | None = None
    for event in _read_trace(trace):
        if event.time_ns is None or event.clock not in (None, clock):
            return None
        now_ms = max(0.0, (event.time_ns - start_ns) / 1e6)
        is_boot = event.kind == "boot" or boot_ms is None
        if is_boot:
            if boot_ms is not None:
                uptimes.append(Period(boot_ms, previous_ms))
            boot_ms = now_ms
        if leader_event and (is_boot or event.role != "leader" or event.term != leader_event.term):
            leaderships.append(Leadership(leader_since_ms, previous_ms if is_boot else now_ms, leader_event.term))
            leader_event = None
        if event.role == "leader" and leader_event is None:
            leader_event = event
            leader_since_ms = now_ms
        terms.add(now_ms, event.term)
        commit.add(now_ms, event.commit)
        applied.add(now_ms, event.applied)
        previous_ms = now_ms
    if boot_ms is None:
        return None
    uptimes.append(Period(boot_ms, None))
    if leader_event:
        leaderships.append(Leadership(leader_since_ms, None, leader_event.term))
    return NodeTimeline(name, uptimes, leaderships, terms.points, commit.points, applied.points, clocks)


class _StepCurve:
    """A step function over time, downsampled for drawing: if it has too many points, every other point is dropped."""

    def __init__(self) -> None:
        self.points: list[Point] = []
        self._min_gap_ms = 0.0

    def add(self, now_ms: float, value: int) -> None:
        """Append a point unless it repeats the last value or is too close in time. Thins out a long curve."""
        if self.points and (value == self.points[-1][1] or now_ms - self.points[-1][0] < self._min_gap_ms):
            return
        self.points.append((round(now_ms, 2), value))
        if len(self.points) > 2 * _MAX_POINTS:
            self.points = self.points[::2]
            self._min_gap_ms = (now_ms - self.points[0][0]) / _MAX_POINTS


def _read_trace(trace: Path) -> Iterable[_TraceEvent]:
    """Yield the trace's events up to the first unreadable line, such as a line truncated by a kill."""
    try:
        with trace.open("rb") as file:
            for line in file:
                yield _decode(line)
    except (OSError, msgspec.DecodeError):
        return


def build_node_timeline(name: str, samples: Sequence[StatusSample], clocks: Sequence[ClockErrorPeriod]) -> NodeTimeline:
    """Return a node's timeline from its samples, which are in the order of time. It can miss a short outage."""
    is_running = _split_periods(samples, lambda sample: sample.state != "down")
    states = _split_periods(samples, lambda sample: sample.state)
    led_terms = _split_periods(samples, lambda sample: sample.term if sample.leads else None)
    terms = _split_periods([sample for sample in samples if sample.term], lambda sample: sample.term)
    return NodeTimeline(
        name,
        lives=[Period(begin_ms, end_ms) for begin_ms, end_ms, runs in is_running if runs],
        reigns=[Leadership(begin_ms, end_ms, term) for begin_ms, end_ms, term in led_terms if term is not None],
        terms=[(begin_ms, term) for begin_ms, _, term in terms],
        commit=[],
        applied=[],
        clocks=clocks,
        outages=[Outage(begin_ms, end_ms, state) for begin_ms, end_ms, state in states if state != "up"],
    )


def _split_periods(
    samples: Sequence[StatusSample], value_of: Callable[[StatusSample], T]
) -> Iterator[tuple[float, float | None, T]]:
    """Yield the begin, the end and the value of each period in which the value stays the same. The last has no end."""
    changes = [(next(group).time / 1e6, value) for value, group in groupby(samples, value_of)]
    for (begin_ms, value), following in zip(changes, [*changes[1:], None], strict=False):
        yield begin_ms, following[0] if following else None, value
