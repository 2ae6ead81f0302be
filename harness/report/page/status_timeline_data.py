"""Build the timeline of a node of any system from the samples of its status: uptime, outages and leadership."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import TypeVar

from splitbrain.harness.report.page.chart_data_types import ClockErrorPeriod, Leadership, NodeTimeline, Outage, Period
from splitbrain.harness.run.node_status_samples import StatusSample

T = TypeVar("T")


def build_node_timeline(name: str, samples: Sequence[StatusSample], clocks: Sequence[ClockErrorPeriod]) -> NodeTimeline:
    """Return a node's timeline from its samples, which are in the order of time."""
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
