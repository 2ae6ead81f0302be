"""A violation as an SVG document: why, the window and, for a register of unique values, the cycle of values."""

from collections.abc import Iterator, Sequence
from math import cos, pi, sin
from textwrap import wrap
from typing import TYPE_CHECKING

from splitbrain.checkers.linearizability.counterexample.serialize import serialize_violation
from splitbrain.checkers.linearizability.counterexample.value_graph import (
    Edge,
    add_writers,
    build_value_graph,
    find_shortest_cycle,
)
from splitbrain.checkers.result import IsolationAnomaly, Violation
from splitbrain.checkers.svg.cycle import cycle_svg
from splitbrain.checkers.svg.history import STYLE, WIDTH, Drawing, escape, picture

if TYPE_CHECKING:
    import networkx as nx

MARGIN, LINE, CHARACTERS = 20, 20, 130
RADIUS, NODE = 110, 28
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


def svg(violation: Violation | IsolationAnomaly) -> str:
    """Return the document."""
    if isinstance(violation, IsolationAnomaly):
        return cycle_svg(violation)
    head = wrap(violation.sentence, CHARACTERS)
    sentence = [_text(8, LINE * number, text, "verdict") for number, text in enumerate(head, 1)]
    drawings = [
        Drawing("\n".join(sentence), LINE * len(head) + 10),
        picture(serialize_violation(violation)),
        value_cycle(violation),
    ]
    parts, height = [], 0
    for drawing in drawings:
        parts.append(f'<g transform="translate(0 {height})">\n{drawing.svg}\n</g>')
        height += drawing.height
    root = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" class="violation">'
    background = '<rect width="100%" height="100%" fill="var(--paper, #fff)"/>'
    return "\n".join([root, f"<style>{STYLE}{CYCLE_STYLE}</style>", background, *parts, "</svg>", ""])


def value_cycle(violation: Violation) -> Drawing:
    """Return the values that would each have to come before the next, in a circle, or that nobody wrote.

    Return an empty drawing if there are none.
    """
    graph = build_value_graph(add_writers(violation.window, violation.prefix, violation.judge), violation.judge)
    edges = find_shortest_cycle(graph) if graph is not None else ()
    if graph is None or (not edges and all(written for _, written in graph.nodes(data="written"))):
        return Drawing("", 0)
    circle_height = 2 * (RADIUS + NODE + MARGIN)
    parts = [f"<defs>{_MARKERS}</defs>", *_values(graph, edges)]
    parts += [
        _text(MARGIN, circle_height + LINE * number, f"({number}) {edge.before} before {edge.after}: {edge}")
        for number, edge in enumerate(edges, 1)
    ]
    return Drawing("\n".join(parts), circle_height + LINE * (len(edges) + 1))


def _values(graph: "nx.DiGraph[str]", edges: Sequence[Edge]) -> Iterator[str]:
    """The values in a circle, those of the cycle first and in its order."""
    order = list(dict.fromkeys([*(edge.before for edge in edges), *graph]))
    angle = 2 * pi / len(order)
    at = {
        value: (
            WIDTH / 2 - RADIUS * 1.6 * cos(angle * number),
            NODE + RADIUS + MARGIN - RADIUS * sin(angle * number),
        )
        for number, value in enumerate(order)
    }
    numbers = {(edge.before, edge.after): number for number, edge in enumerate(edges, 1)}
    for before, after in sorted(graph.edges, key=lambda edge: edge in numbers):
        yield _arrow(at[before], at[after], numbers.get((before, after)))
    for value, (x, y) in at.items():
        kind = "node" if graph.nodes[value]["written"] else "node unwritten"
        yield f'<circle class="{kind}" cx="{x:.0f}" cy="{y:.0f}" r="{NODE}"/>'
        yield _text(x, y + 5, value if len(value) <= 7 else f"{value[:6]}...", anchor="middle")


def _arrow(start: tuple[float, float], end: tuple[float, float], number: int | None) -> str:
    """A bent arrow from one circle to another, with its number if it is part of the cycle."""
    (x1, y1), (x2, y2) = start, end
    length = max(1.0, ((x2 - x1) ** 2 + (y2 - y1) ** 2) ** 0.5)
    dx, dy = (x2 - x1) / length, (y2 - y1) / length
    bend_x, bend_y = (x1 + x2) / 2 - dy * 30, (y1 + y2) / 2 + dx * 30
    line = (
        f'<path class="{"edge" if number is None else "cycle"}" d="M{x1 + dx * NODE:.0f} {y1 + dy * NODE:.0f}'
        f'Q{bend_x:.0f} {bend_y:.0f} {x2 - dx * NODE:.0f} {y2 - dy * NODE:.0f}"/>'
    )
    return line if number is None else line + _text(bend_x, bend_y, str(number))


def _text(x: float, y: float, text: str, kind: str = "", anchor: str = "start") -> str:
    return f'<text class="{kind}" x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{escape(text)}</text>'
