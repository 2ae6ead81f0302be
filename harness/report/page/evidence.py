"""The section of the page that explains the verdict: a counterexample, or a check that failed.

Returns HTML with all texts escaped.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.checkers.history import Operation
from splitbrain.checkers.result import Counterexample, IsolationAnomaly, Precedence
from splitbrain.checkers.svg.cycle import cycle_svg
from splitbrain.checkers.svg.history import STYLE, WIDTH, picture
from splitbrain.harness.report.html import rows_of, text
from splitbrain.harness.report.page.failure_context import Circumstance
from splitbrain.harness.run.timeline import TimelineEntry

_MOST_STEPS_SHOWN = 30
_MOST_STATES_SHOWN = 5
_NOTATION = '<p class="note">An operation is written as process: name [key] argument -&gt; result @version.</p>'


def counterexample(example: Counterexample | IsolationAnomaly, scene: Sequence[Circumstance]) -> str:
    """Return the section for a history that is not linearizable. `scene` says what went on at that time."""
    if isinstance(example, IsolationAnomaly):
        return _anomaly(example, scene)
    drawing = picture(example)
    view = f'viewBox="0 0 {WIDTH} {drawing.height}" role="img" aria-label="{text(example.sentence)}"'
    key = "" if example.key is None else f" of key {text(example.key)}"
    many = f"{example.size} of {example.operations} operations{key}"
    return _section(
        f"Counterexample: {many} contradict each other",
        _scene(scene),
        _NOTATION,
        f'<style>{STYLE}</style><div class="wide" tabindex="0"><svg class="violation" {view}>{drawing.svg}</svg></div>',
        _left_out(example),
        _steps(example),
        _cycle(example.cycle),
    )


def _anomaly(anomaly: IsolationAnomaly, scene: Sequence[Circumstance]) -> str:
    return _section(
        f"Anomaly: {text(anomaly.title)}",
        _scene([*scene, Circumstance("Rules out", text(", ".join(anomaly.rules_out)))]),
        f'<div class="wide" tabindex="0">{cycle_svg(anomaly)}</div>',
        f'<details><summary>As text</summary><pre tabindex="0">{_lines(anomaly.table())}</pre></details>',
    )


def not_served(scene: Sequence[Circumstance], failed: Sequence[Operation]) -> str:
    """Return the section for a cluster that did not recover, with the last operations that failed."""
    rows = "".join(f"<li>{text(one)}</li>" for one in failed)
    operations = f"<p>The last operations that failed:</p><ul>{rows}</ul>" if rows else ""
    return _section("No progress after the last fault was healed", _scene(scene), operations)


def other(check: str, reason: str, detail: str) -> str:
    """Return the section for any other check that failed."""
    lines = f'<pre tabindex="0">{_lines(detail)}</pre>' if detail else ""
    return _section(f"Check {check} failed", f"<p>{text(reason)}</p>", lines)


def also_found(reason: str, detail: str) -> str:
    """Return the section for a violation besides the first."""
    return _section("Another kind of violation", f"<p>{text(reason)}</p>", f'<pre tabindex="0">{_lines(detail)}</pre>')


def timeline_section(moments: Sequence[TimelineEntry]) -> str:
    """Return the section with the timeline of a failing run, the evidence in bold; nothing without one."""
    rows = [
        [f"{one.time_s:.3f} s", one.kind, f"<strong>{text(one.text)}</strong>" if one.is_evidence else text(one.text)]
        for one in moments
    ]
    return _section("Timeline", rows_of(("time", "kind", "what happened"), rows)) if rows else ""


def _section(title: str, *parts: str) -> str:
    return f'<section class="evidence"><h2>{title}</h2>{"".join(parts)}</section>'


def _lines(detail: str) -> str:
    return "\n".join(map(text, detail.splitlines()))


def _scene(scene: Iterable[Circumstance]) -> str:
    return f'<dl class="scene">{"".join(f"<dt>{name}</dt><dd>{html}</dd>" for name, html in scene)}</dl>'


def _left_out(example: Counterexample) -> str:
    if not example.left_out:
        return ""
    return f'<p class="note">Only the first and the last are shown; {example.left_out} others are left out.</p>'


def _steps(example: Counterexample) -> str:
    """Return the longest legal order of the operations, with the state after each, and what blocks it."""
    order, shown = example.order, example.states[:_MOST_STATES_SHOWN]
    steps = "".join(
        f"<li>{text(example.window[one.operation].text)}, which leaves {text(one.leaves)}</li>"
        for one in order[:_MOST_STEPS_SHOWN]
    )
    more = f"<p>... and {len(order) - _MOST_STEPS_SHOWN} more</p>" if len(order) > _MOST_STEPS_SHOWN else ""
    others = f" and {example.state_count - len(shown)} more" if example.state_count > len(shown) else ""
    states = f" The only possible states were {text(', '.join(shown))}{others}." if shown else ""
    first = f'<p>The longest legal order of these operations is:</p><ol class="order">{steps}</ol>{more}<p>Then '
    return f"{first if order else '<p>'}<strong>{text(example.blocked.text)}</strong> cannot be placed.{states}</p>"


def _cycle(found: Sequence[Precedence]) -> str:
    """Return the cycle of values that would each have to precede the next, if there is one."""
    rows = "".join(f"<li>{text(one.before)} before {text(one.after)}: {text(one.why)}</li>" for one in found)
    return f"<p>The order of the values is a cycle:</p><ul>{rows}</ul>" if rows else ""
