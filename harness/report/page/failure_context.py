"""What went on around a failure: faults, leaders, broken rules, and when the cluster last made progress. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.checkers.history import Operation
from splitbrain.checkers.result import Verdict
from splitbrain.harness.catalogue.saved_run import SavedResults
from splitbrain.harness.report.html import text
from splitbrain.harness.report.page.columns import Scale
from splitbrain.harness.report.page.data import FaultPeriod, NodeTimeline, Period

_MOST_FAULTS = 6


class Circumstance(NamedTuple):
    """One line: what it is about, and HTML made from escaped texts."""

    name: str
    html: str


def during(
    period: Period, faults: Sequence[FaultPeriod], nodes: Sequence[NodeTimeline], results: SavedResults | None
) -> list[Circumstance]:
    """Return what was in force in that period, and which other rules the run broke."""
    found = [Circumstance("Faults in force", _in_force(period, faults))]
    if leaders := _leaders(period, nodes):
        found.append(Circumstance("Leaders", text(leaders)))
    broken = results.checks.items() if results else ()
    rules = [one.reason for name, one in broken if one.verdict is Verdict.INVALID and name != "linearizable"]
    return found + [Circumstance("Rule broken", text(rule)) for rule in rules]


def standstill(
    operations: Sequence[Operation], scale: Scale, faults: Sequence[FaultPeriod], nodes: Sequence[NodeTimeline]
) -> list[Circumstance]:
    """Return when a cluster that did not recover last served anybody, and what had happened before."""
    place = next((at for at in reversed(range(len(operations))) if operations[at].status == "ok"), -1)
    served, later = operations[place] if place >= 0 else None, len(operations) - place - 1
    found = []
    if served is None:
        found.append(Circumstance("Last success", f"none: all {later:,} operations failed"))
    elif later:
        when = _seconds(scale.return_ms(served) or 0.0)
        found.append(Circumstance("Last success", f"{text(served)}, at {when}; all {later:,} after it failed"))
    commits = [node.commit[-1] for node in nodes if node.commit]
    if commits:
        when_ms, entry = min(commits, key=lambda point: (-point[1], point[0]))
        found.append(Circumstance("Last commit", f"entry {entry:,}, at {_seconds(when_ms)}"))
        found.append(Circumstance("Leaders since then", text(_leaders(Period(when_ms, None), nodes) or "none")))
    return [*found, Circumstance("Last faults", _faults(faults[-3:], with_times=True))]


def _in_force(period: Period, faults: Sequence[FaultPeriod]) -> str:
    """Return the faults of that period or, if there were none, the one before: its effects may have come to light."""
    found = [one for one in faults if one.overlaps(period)]
    earlier = [one for one in faults if one.end_ms is not None and one.end_ms < period.begin_ms]
    if found or not earlier:
        return _faults(found)
    return f"none; the last was {_faults([max(earlier, key=lambda one: one.end_ms or 0.0)], with_times=True)}"


def _leaders(period: Period, nodes: Iterable[NodeTimeline]) -> str:
    reigns = [(reign.term, node.name) for node in nodes for reign in node.reigns if reign.overlaps(period)]
    return ", ".join(f"{name} in term {term}" for term, name in sorted(reigns))


def _faults(faults: Sequence[FaultPeriod], with_times: bool = False) -> str:
    listed = []
    for fault in faults[:_MOST_FAULTS]:
        times = f" ({_seconds(fault.begin_ms)} to {_seconds(fault.end_ms)})" if with_times else ""
        listed.append(f"<strong>{text(fault.request)}</strong> {text(fault.target)}{times}")
    more = f"; and {len(faults) - _MOST_FAULTS} more" if len(faults) > _MOST_FAULTS else ""
    return "; ".join(listed) + more if listed else "none"


def _seconds(ms: float | None) -> str:
    return "the end" if ms is None else f"{ms / 1000:.1f} s"
