"""Render a violation as SVG: its explanation, its operations and, for unique register values, the cycle of values."""

from collections.abc import Iterator, Sequence
from math import cos, pi, sin
from textwrap import wrap
from typing import TYPE_CHECKING

from splitbrain.checkers.isolation import IsolationAnomaly
from splitbrain.checkers.linearizability.counterexample.precedence import (
    Edge,
    add_writers,
    build_value_graph,
    find_shortest_cycle,
)
from splitbrain.checkers.linearizability.counterexample.record import serialize_violation
from splitbrain.checkers.svg.cycle import render_cycle_svg
from splitbrain.checkers.svg.timeline import STYLE, WIDTH, Drawing, draw_counterexample, escape
from splitbrain.checkers.violation import Counterexample, Violation

if TYPE_CHECKING:
    import networkx as nx

MARGIN = 20
LINE_HEIGHT = 20
CHARACTERS_PER_LINE = 130
RADIUS = 110
NODE_RADIUS = 28
CYCLE_STYLE = """
.node { fill: var(--paper, #fff); stroke: var(--ink, #1c2733); stroke-width: 1.5 }
.unwritten { stroke-dasharray: 4 3; stroke: var(--bad, #c22f2f) }
.edge { fill: none; stroke: var(--faint, #8a96a1); marker-end: url(#edge-end) }
.cycle { fill: none; stroke: var(--bad, #c22f2f); stroke-width: 2; marker-end: url(#cycle-end) }
"""
_MARKERS = "".join(
    f'<marker id="{kind}-end" viewBox="0 0 10 10" refX="9" refY="5" markerWidth="7" markerHeight="7" orient="auto">'
    f'<path d="M0 0L10 5L0 10z" fill="{colour}"/></marker>'
    for kind, colour in (("edge", "var(--faint, #8a96a1)"), ("cycle", "var(--bad, #c22f2f)"))
)


def render_svg(violation: Violation | IsolationAnomaly) -> str:
    """Return a standalone SVG document that shows the violation."""
    if isinstance(violation, IsolationAnomaly):
        return render_cycle_svg(violation)
    return render_counterexample_svg(serialize_violation(violation), _draw_value_cycle(violation))


def render_counterexample_svg(example: Counterexample, *further: Drawing) -> str:
    """Return a standalone SVG document that shows a violation in its stored form, above any further drawings."""
    heading_lines = wrap(example.sentence, CHARACTERS_PER_LINE)
    sentence = [_draw_text(8, LINE_HEIGHT * number, text, "verdict") for number, text in enumerate(heading_lines, 1)]
    heading = Drawing("\n".join(sentence), LINE_HEIGHT * len(heading_lines) + 10)
    drawings = [heading, draw_counterexample(example), *further]
    parts = []
    height = 0
    for drawing in drawings:
        parts.append(f'<g transform="translate(0 {height})">\n{drawing.svg}\n</g>')
        height += drawing.height
    root = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" class="violation">'
    background = '<rect width="100%" height="100%" fill="var(--paper, #fff)"/>'
    return "\n".join([root, f"<style>{STYLE}{CYCLE_STYLE}</style>", background, *parts, "</svg>", ""])


def _draw_value_cycle(violation: Violation) -> Drawing:
    """Draw the graph of register values, highlighting a precedence cycle and any value that was never written.

    Return an empty drawing if the violation has neither.
    """
    graph = build_value_graph(add_writers(violation.window, violation.prefix, violation.judge), violation.judge)
    edges = find_shortest_cycle(graph) if graph is not None else ()
    if graph is None or (not edges and all(written for _, written in graph.nodes(data="written"))):
        return Drawing("", 0)
    circle_height = 2 * (RADIUS + NODE_RADIUS + MARGIN)
    parts = [f"<defs>{_MARKERS}</defs>", *_draw_value_graph(graph, edges)]
    parts += [
        _draw_text(
            MARGIN, circle_height + LINE_HEIGHT * number, f"({number}) {edge.before} before {edge.after}: {edge}"
        )
        for number, edge in enumerate(edges, 1)
    ]
    return Drawing("\n".join(parts), circle_height + LINE_HEIGHT * (len(edges) + 1))


def _draw_value_graph(graph: "nx.DiGraph[str]", edges: Sequence[Edge]) -> Iterator[str]:
    """Yield the edges and nodes of the graph, laid out on an ellipse that begins with the values of the cycle."""
    order = list(dict.fromkeys([*(edge.before for edge in edges), *graph]))
    angle = 2 * pi / len(order)
    centres = {
        value: (
            WIDTH / 2 - RADIUS * 1.6 * cos(angle * number),
            NODE_RADIUS + RADIUS + MARGIN - RADIUS * sin(angle * number),
        )
        for number, value in enumerate(order)
    }
    numbers = {(edge.before, edge.after): number for number, edge in enumerate(edges, 1)}
    for before, after in sorted(graph.edges, key=lambda edge: edge in numbers):
        yield _draw_arrow(centres[before], centres[after], numbers.get((before, after)))
    for value, (x, y) in centres.items():
        css_class = "node" if graph.nodes[value]["written"] else "node unwritten"
        yield f'<circle class="{css_class}" cx="{x:.0f}" cy="{y:.0f}" r="{NODE_RADIUS}"/>'
        yield _draw_text(x, y + 5, value if len(value) <= 7 else f"{value[:6]}...", anchor="middle")


def _draw_arrow(start: tuple[float, float], end: tuple[float, float], number: int | None) -> str:
    """Return a curved arrow between two nodes. `number` is its position in the cycle, or None if it is not in it."""
    x1, y1 = start
    x2, y2 = end
    length = max(1.0, ((x2 - x1) ** 2 + (y2 - y1) ** 2) ** 0.5)
    dx = (x2 - x1) / length
    dy = (y2 - y1) / length
    bend_x = (x1 + x2) / 2 - dy * 30
    bend_y = (y1 + y2) / 2 + dx * 30

    css_class = "edge" if number is None else "cycle"
    line = (
        f'<path class="{css_class}" d="M{x1 + dx * NODE_RADIUS:.0f} {y1 + dy * NODE_RADIUS:.0f}'
        f'Q{bend_x:.0f} {bend_y:.0f} {x2 - dx * NODE_RADIUS:.0f} {y2 - dy * NODE_RADIUS:.0f}"/>'
    )
    return line if number is None else line + _draw_text(bend_x, bend_y, str(number))


def _draw_text(x: float, y: float, text: str, css_class: str = "", anchor: str = "start") -> str:
    """Return an SVG text element at (x, y), with the text escaped."""
    return f'<text class="{css_class}" x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{escape(text)}</text>'
