"""Render the section of the page that explains the verdict: a counterexample or a failed check, and its context."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.checkers.history import Operation
from splitbrain.checkers.isolation import IsolationAnomaly
from splitbrain.checkers.models import claims_linearizability
from splitbrain.checkers.result import Verdict
from splitbrain.checkers.svg.cycle import render_cycle_svg
from splitbrain.checkers.svg.timeline import STYLE, WIDTH, FaultSpan, draw_counterexample
from splitbrain.checkers.violation import Counterexample, Precedence
from splitbrain.harness.clients.base import ANSWERS
from splitbrain.harness.report.html import escape_html
from splitbrain.harness.report.page.charts import FaultPeriod, NodeTimeline, Period, TimeScale
from splitbrain.harness.safety.escape import short
from splitbrain.harness.stored_runs.run import SavedResults

_MAX_FAULTS_SHOWN = 6
_MAX_FAULT_LENGTH = 60

_MAX_STEPS_SHOWN = 30
_MAX_STATES_SHOWN = 5
_NOTATION = (
    '<p class="note">An operation is written as process: name [key] argument -&gt; result @version. '
    "The drawing shows the order of events, and is not to scale.</p>"
)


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
    last_ok = operations[last_ok_index] if last_ok_index >= 0 else None
    later = sum(op.error not in ANSWERS for op in operations[last_ok_index + 1 :])  # a mismatch is no failure
    items = []
    if last_ok is None:
        items.append(ContextItem("Last success", f"none: {later:,} operations failed"))
    elif later:
        when = _format_seconds(scale.return_ms(last_ok) or 0.0)
        items.append(ContextItem("Last success", f"{escape_html(last_ok)}, at {when}; {later:,} after it failed"))
    commits = [node.commit[-1] for node in nodes if node.commit]
    if commits:
        when_ms, entry = min(commits, key=lambda point: (-point[1], point[0]))
        items.append(ContextItem("Last commit", f"entry {entry:,}, at {_format_seconds(when_ms)}"))
        items.append(
            ContextItem("Leaders since then", escape_html(_format_leaders(Period(when_ms, None), nodes) or "none"))
        )
    return [*items, ContextItem("Last faults", _render_faults(faults[-3:]))]


def _render_active_faults(period: Period, faults: Sequence[FaultPeriod]) -> str:
    """Render the faults that were active in a period, or else the previous fault, whose effects may be delayed."""
    active = [fault for fault in faults if fault.overlaps(period)]
    earlier = [fault for fault in faults if fault.end_ms is not None and fault.end_ms < period.begin_ms]
    if active or not earlier:
        return _render_faults(active)
    return f"none; the last was {_render_faults([max(earlier, key=lambda fault: fault.end_ms or 0.0)])}"


def _format_leaders(period: Period, nodes: Iterable[NodeTimeline]) -> str:
    """Return the leaders during the period in order of terms, such as `n1 in term 2, n3 in term 4`."""
    leaders = sorted(
        (reign.term, reign.begin_ms, node.name) for node in nodes for reign in node.reigns if reign.overlaps(period)
    )
    return ", ".join(dict.fromkeys(f"{name} in term {term}" if term else name for term, _, name in leaders))


def _render_faults(faults: Sequence[FaultPeriod]) -> str:
    """Render the first `_MAX_FAULTS_SHOWN` faults as HTML, or `none`. A repeated one is named once, with its times."""
    times: dict[str, list[str]] = {}
    for fault in faults[:_MAX_FAULTS_SHOWN]:
        name = f"<strong>{escape_html(fault.request)}</strong> {escape_html(fault.target)}"
        times.setdefault(name, []).append(_format_period(fault))
    listed = [f"{name} ({', '.join(periods)})" for name, periods in times.items()]
    more = f"; and {len(faults) - _MAX_FAULTS_SHOWN} more" if len(faults) > _MAX_FAULTS_SHOWN else ""
    return "; ".join(listed) + more if listed else "none"


def _format_period(period: Period) -> str:
    return f"{_format_seconds(period.begin_ms)} to {_format_seconds(period.end_ms)}"


def _format_seconds(ms: float | None) -> str:
    return "the end" if ms is None else f"{ms / 1000:.1f} s"


def place_faults(faults: Sequence[FaultPeriod], scale: TimeScale) -> list[FaultSpan]:
    """Return the faults on the history's clock, for the drawing of a counterexample; none if it has no such clock."""
    return [
        FaultSpan(
            short(f"{fault.request} {fault.target}", _MAX_FAULT_LENGTH),
            scale.from_ms(fault.begin_ms),
            math.inf if fault.end_ms is None else scale.from_ms(fault.end_ms),
        )
        for fault in faults
        if scale.is_timed
    ]


def render_counterexample(
    example: Counterexample | IsolationAnomaly, context: Sequence[ContextItem], faults: Sequence[FaultSpan] = ()
) -> str:
    """Render a counterexample or an isolation anomaly. `context` describes the faults and leaders at that time."""
    if isinstance(example, IsolationAnomaly):
        return _render_anomaly(example, context)
    key = "" if example.key is None else f" of key {escape_html(example.key)}"
    size = f"{example.size} of {example.operations} operations{key}"
    return _render_section(
        f"Counterexample: {size} contradict each other",
        _render_context(context),
        _NOTATION,
        _render_drawing(example, faults),
        _render_writers_note(example),
        _render_omission_note(example),
        _render_linearization(example) if claims_linearizability(example.model) else "",
        _render_possible_states(example),
        _render_cycle(example.cycle),
    )


def _render_drawing(example: Counterexample, faults: Sequence[FaultSpan] = ()) -> str:
    drawing = draw_counterexample(example, faults)
    view = f'viewBox="0 0 {WIDTH} {drawing.height}" role="img" aria-label="{escape_html(example.sentence)}"'
    return (
        f'<style>{STYLE}</style><div class="wide" tabindex="0"><svg class="violation" {view}>{drawing.svg}</svg></div>'
    )


def _render_anomaly(anomaly: IsolationAnomaly, context: Sequence[ContextItem]) -> str:
    return _render_section(
        f"Anomaly: {escape_html(anomaly.title)}",
        _render_context([*context, ContextItem("Rules out", escape_html(", ".join(anomaly.rules_out)))]),
        f'<div class="wide" tabindex="0">{render_cycle_svg(anomaly)}</div>',
        f'<details><summary>As text</summary><pre tabindex="0">{_escape_lines(anomaly.table())}</pre></details>',
    )


def render_liveness_failure(context: Sequence[ContextItem], failed: Sequence[Operation]) -> str:
    """Return the section for a cluster that did not recover, with the last operations that failed."""
    rows = "".join(f"<li>{escape_html(op)}</li>" for op in failed)
    operations = f"<p>The last operations that failed:</p><ul>{rows}</ul>" if rows else ""
    return _render_section("No progress after the last fault was healed", _render_context(context), operations)


def render_failed_check(
    check: str, reason: str, detail: str, context: Sequence[ContextItem] = (), is_unknown: bool = False
) -> str:
    """Return the section for any other check that failed, or that reached no verdict."""
    title = f"Check {escape_html(check)} {'has no verdict' if is_unknown else 'failed'}"
    return _render_section(title, _render_context(context) if context else "", _render_reason(reason, detail))


def render_additional_violation(reason: str, detail: str, example: Counterexample | None = None) -> str:
    """Return the section for a violation besides the first. It is drawn if no linearization has to go with it."""
    drawing = (
        _render_drawing(example) if example and example.window and not claims_linearizability(example.model) else ""
    )
    return _render_section("Another kind of violation", _render_reason(reason, detail), drawing)


def render_tolerated_exits(reason: str, detail: str) -> str:
    """Return the section for exits of nodes that do not fail the run."""
    return _render_section("Exits that no fault explains", _render_reason(reason, detail))


def _render_reason(reason: str, detail: str) -> str:
    lines = f'<pre tabindex="0">{_escape_lines(detail)}</pre>' if detail else ""
    return f"<p>{escape_html(reason)}</p>{lines}"


def _render_section(title: str, *parts: str) -> str:
    """Render a section of evidence. `title` and `parts` are HTML, which the caller must have escaped."""
    return f'<section class="evidence"><h2>{title}</h2>{"".join(parts)}</section>'


def _escape_lines(detail: str) -> str:
    return "\n".join(map(escape_html, detail.splitlines()))


def _render_context(context: Iterable[ContextItem]) -> str:
    return f'<dl class="scene">{"".join(f"<dt>{name}</dt><dd>{html}</dd>" for name, html in context)}</dl>'


def _render_writers_note(example: Counterexample) -> str:
    """Render a note on the operations that are drawn although the counterexample does not need them, if any."""
    writers = "; ".join(escape_html(op.text) for op in example.writers)
    if not writers:
        return ""
    return f'<p class="note">Also drawn, to show where a value came from: {writers}.</p>'


def _render_omission_note(example: Counterexample) -> str:
    """Render a note on how many operations the counterexample omits. Empty if it omits none."""
    if not example.left_out:
        return ""
    return f'<p class="note">Only the first and the last are shown; {example.left_out} more are left out.</p>'


def _render_linearization(example: Counterexample) -> str:
    """Render the longest legal order of the operations, the state after each, and the operation that cannot follow.

    Other orders, as in Porcupine, would add little: a counterexample is small, so this one has nearly all operations.
    """
    order = example.order_before_blocked
    steps = "".join(
        f"<li>{escape_html(example.window[step.operation].text)}, which leaves {escape_html(step.leaves)}</li>"
        for step in order[:_MAX_STEPS_SHOWN]
    )
    more = f"<p>... and {len(order) - _MAX_STEPS_SHOWN} more</p>" if len(order) > _MAX_STEPS_SHOWN else ""
    prefix = f'<p>Taken alone, the counterexample has this legal order:</p><ol class="order">{steps}</ol>{more}<p>Then '
    blocked = escape_html(example.blocked.text)
    return f"{prefix if order else '<p>'}<strong>{blocked}</strong> cannot be placed.</p>"


def _render_possible_states(example: Counterexample) -> str:
    """Render the states that the whole history allows. Operations that are not drawn may have led to them."""
    shown = example.states[:_MAX_STATES_SHOWN]
    if not shown:
        return ""
    more = f" and {example.state_count - len(shown)} more" if example.state_count > len(shown) else ""
    states = f"{escape_html(', '.join(shown))}{more}"
    undrawn = example.operations - len(example.window) - len(example.writers)
    if undrawn > 0:
        others = f"{undrawn:,} operations that are" if undrawn > 1 else "operation that is"
        return (
            f'<p class="note">The {others} not drawn cannot explain it either. With the whole history, the state '
            f"when it returned could have been: {states}.</p>"
        )
    if any(step.leaves not in example.states for step in example.order_before_blocked[-1:]):
        return ""  # the steps show only a part of the state, such as one key of a map
    return f"<p>When it returned, the state could have been: {states}.</p>"


def _render_cycle(cycle: Sequence[Precedence]) -> str:
    """Return the cycle of values that would each have to precede the next, if there is one."""
    rows = "".join(
        f"<li>{escape_html(edge.before)} before {escape_html(edge.after)}: {escape_html(edge.why)}</li>"
        for edge in cycle
    )
    return f"<p>The order of the values is a cycle:</p><ul>{rows}</ul>" if rows else ""
