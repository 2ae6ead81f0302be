"""Describe the context of a failure: active faults, leaders, other failed checks, and the cluster's last progress."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.checkers.history import Operation
from splitbrain.checkers.result import Verdict
from splitbrain.harness.report.html_helpers import escape_html
from splitbrain.harness.report.page.chart_data_types import FaultPeriod, NodeTimeline, Period
from splitbrain.harness.report.page.time_scale import TimeScale
from splitbrain.harness.stored_runs.saved_run import SavedResults

_MAX_FAULTS_SHOWN = 6


class ContextItem(NamedTuple):
    """One line of context: a label, and HTML in which every string is escaped."""

    name: str
    html: str


def describe_period(period: Period, faults: Sequence[FaultPeriod], nodes: Sequence[NodeTimeline]) -> list[ContextItem]:
    """Describe the faults, leaders and outages during a period."""
    items = [ContextItem("Active faults", _render_active_faults(period, faults))]
    if leaders := _format_leaders(period, nodes):
        items.append(ContextItem("Leaders", escape_html(leaders)))
    outages = [f"{node.name} {outage.state}" for node in nodes for outage in node.outages if outage.overlaps(period)]
    if outages:
        items.append(ContextItem("Outages", escape_html(", ".join(dict.fromkeys(outages)))))
    return items


def describe_other_checks(results: SavedResults | None) -> list[ContextItem]:
    """Describe the run's failed checks other than linearizability."""
    checks = results.checks.items() if results else ()
    rules = [check.reason for name, check in checks if check.verdict is Verdict.INVALID and name != "linearizable"]
    return [ContextItem("Failed check", escape_html(rule)) for rule in rules]


def describe_liveness_failure(
    operations: Sequence[Operation], scale: TimeScale, faults: Sequence[FaultPeriod], nodes: Sequence[NodeTimeline]
) -> list[ContextItem]:
    """Describe the last successful operation, the last commit and the last faults of a cluster that did not recover."""
    last_ok_index = next((index for index in reversed(range(len(operations))) if operations[index].status == "ok"), -1)
    last_ok, later = operations[last_ok_index] if last_ok_index >= 0 else None, len(operations) - last_ok_index - 1
    items = []
    if last_ok is None:
        items.append(ContextItem("Last success", f"none: all {later:,} operations failed"))
    elif later:
        when = _format_seconds(scale.return_ms(last_ok) or 0.0)
        items.append(ContextItem("Last success", f"{escape_html(last_ok)}, at {when}; all {later:,} after it failed"))
    commits = [node.commit[-1] for node in nodes if node.commit]
    if commits:
        when_ms, entry = min(commits, key=lambda point: (-point[1], point[0]))
        items.append(ContextItem("Last commit", f"entry {entry:,}, at {_format_seconds(when_ms)}"))
        items.append(
            ContextItem("Leaders since then", escape_html(_format_leaders(Period(when_ms, None), nodes) or "none"))
        )
    return [*items, ContextItem("Last faults", _render_faults(faults[-3:], with_times=True))]


def _render_active_faults(period: Period, faults: Sequence[FaultPeriod]) -> str:
    """Render the faults that were active in a period, or else the previous fault, whose effects may be delayed."""
    active = [fault for fault in faults if fault.overlaps(period)]
    earlier = [fault for fault in faults if fault.end_ms is not None and fault.end_ms < period.begin_ms]
    if active or not earlier:
        return _render_faults(active)
    return (
        f"none; the last was {_render_faults([max(earlier, key=lambda fault: fault.end_ms or 0.0)], with_times=True)}"
    )


def _format_leaders(period: Period, nodes: Iterable[NodeTimeline]) -> str:
    """Return the leaders during the period in order of terms, such as `n1 in term 2, n3 in term 4`."""
    leaders = sorted(
        (reign.term, reign.begin_ms, node.name) for node in nodes for reign in node.reigns if reign.overlaps(period)
    )
    return ", ".join(dict.fromkeys(f"{name} in term {term}" if term else name for term, _, name in leaders))


def _render_faults(faults: Sequence[FaultPeriod], with_times: bool = False) -> str:
    """Render the first `_MAX_FAULTS_SHOWN` faults and the number of the others as HTML, or `none`."""
    listed = []
    for fault in faults[:_MAX_FAULTS_SHOWN]:
        times = f" ({_format_seconds(fault.begin_ms)} to {_format_seconds(fault.end_ms)})" if with_times else ""
        listed.append(f"<strong>{escape_html(fault.request)}</strong> {escape_html(fault.target)}{times}")
    more = f"; and {len(faults) - _MAX_FAULTS_SHOWN} more" if len(faults) > _MAX_FAULTS_SHOWN else ""
    return "; ".join(listed) + more if listed else "none"


def _format_seconds(ms: float | None) -> str:
    return "the end" if ms is None else f"{ms / 1000:.1f} s"
