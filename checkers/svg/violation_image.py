"""Render a violation as SVG: its explanation, its operations and, for unique register values, the cycle of values."""

from textwrap import wrap

from splitbrain.checkers.isolation_result import IsolationAnomaly
from splitbrain.checkers.linearizability.counterexample.violation_to_record import serialize_violation
from splitbrain.checkers.svg.counterexample_timeline import STYLE, WIDTH, Drawing, draw_counterexample
from splitbrain.checkers.svg.transaction_cycle import render_cycle_svg
from splitbrain.checkers.svg.value_cycle import (
    CHARACTERS_PER_LINE,
    CYCLE_STYLE,
    LINE_HEIGHT,
    draw_text,
    draw_value_cycle,
)
from splitbrain.checkers.violation import Violation


def render_svg(violation: Violation | IsolationAnomaly) -> str:
    """Return a standalone SVG document that shows the violation."""
    if isinstance(violation, IsolationAnomaly):
        return render_cycle_svg(violation)
    heading_lines = wrap(violation.sentence, CHARACTERS_PER_LINE)
    sentence = [draw_text(8, LINE_HEIGHT * number, text, "verdict") for number, text in enumerate(heading_lines, 1)]
    drawings = [
        Drawing("\n".join(sentence), LINE_HEIGHT * len(heading_lines) + 10),
        draw_counterexample(serialize_violation(violation)),
        draw_value_cycle(violation),
    ]
    parts, height = [], 0
    for drawing in drawings:
        parts.append(f'<g transform="translate(0 {height})">\n{drawing.svg}\n</g>')
        height += drawing.height
    root = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" class="violation">'
    background = '<rect width="100%" height="100%" fill="var(--paper, #fff)"/>'
    return "\n".join([root, f"<style>{STYLE}{CYCLE_STYLE}</style>", background, *parts, "</svg>", ""])
