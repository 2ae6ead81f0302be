"""Draw an isolation anomaly: its transactions from top to bottom, joined into a cycle by dependency arrows."""

from collections.abc import Iterator, Sequence
from textwrap import shorten, wrap

from splitbrain.checkers.isolation import Dependency, IsolationAnomaly
from splitbrain.checkers.svg.timeline import STYLE, WIDTH, escape
from splitbrain.checkers.violation import MAX_ROWS

_LEFT = 56
_ARROW_X = 96
_BOX_HEIGHT = 48
_GAP = 48
_LINE_HEIGHT = 20
_CHARACTERS_PER_LINE = 115
_STYLE = """
.violation .transaction { fill: none; stroke: var(--ok, #2f6db3); stroke-width: 1.5 }
.violation .dependency { fill: none; stroke: var(--bad, #c22f2f); stroke-width: 2 }
.violation .name { font-weight: 600 }
"""


def render_cycle_svg(anomaly: IsolationAnomaly) -> str:
    """Return the anomaly as an SVG document, which can also be embedded in an HTML page."""
    parts: list[str] = []
    top = 0
    for heading, cycle in _list_sections(anomaly):
        for line in wrap(heading, _CHARACTERS_PER_LINE):
            top += _LINE_HEIGHT
            parts.append(_draw_text(8, top, line, "verdict"))
        top += _LINE_HEIGHT // 2 + 4
        names = [edge.before for edge in cycle] or [transaction.name for transaction in anomaly.window]
        parts += _draw_dependencies(cycle[:MAX_ROWS], top, is_complete=len(cycle) <= MAX_ROWS)
        for name in names[:MAX_ROWS]:
            parts += _draw_transaction(anomaly, name, top)
            top += _BOX_HEIGHT + (_GAP if cycle else _LINE_HEIGHT)
    label = escape(f"{anomaly.title}: {anomaly.sentence}")
    root = f'viewBox="0 0 {WIDTH} {top}" width="{WIDTH}" class="violation" role="img" aria-label="{label}"'
    background = f'<style>{STYLE}{_STYLE}</style><rect width="100%" height="100%" fill="var(--paper, #fff)"/>'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {root}>', background, *parts, "</svg>", ""])


def _list_sections(anomaly: IsolationAnomaly) -> list[tuple[str, Sequence[Dependency]]]:
    """Return the heading and the cycle of each section of the drawing. A proof by cases has one section per case."""
    if anomaly.cases:
        return [(f"{anomaly.title}, if {case.supposing}:", case.cycle) for case in anomaly.cases[:1]] + [
            (f"And if {case.supposing}:", case.cycle) for case in anomaly.cases[1:MAX_ROWS]
        ]
    if anomaly.cycle:
        return [(f"{anomaly.title}: each of {len(anomaly.cycle)} transactions must precede the next", anomaly.cycle)]
    return [(f"{anomaly.title}: {anomaly.sentence}", ())]


def _draw_transaction(anomaly: IsolationAnomaly, name: str, top: int) -> Iterator[str]:
    """Yield the SVG box at height `top` for the transaction called `name`, with its steps and origin if known."""
    yield f'<rect class="transaction" x="{_LEFT}" y="{top}" width="{WIDTH - _LEFT - 8}" height="{_BOX_HEIGHT}" rx="6"/>'
    yield _draw_text(_LEFT + 12, top + 29, name, "name")
    if (transaction := next((txn for txn in anomaly.window if txn.name == name), None)) is not None:
        yield _draw_text(_ARROW_X + 88, top + 20, transaction.steps)
        yield _draw_text(_ARROW_X + 88, top + 38, transaction.origin, "minor")


def _draw_dependencies(cycle: Sequence[Dependency], top: int, is_complete: bool) -> Iterator[str]:
    """Yield a labelled arrow for each edge. If the cycle `is_complete`, the last arrow leads back to the first box."""
    for index, edge in enumerate(cycle):
        start = top + index * (_BOX_HEIGHT + _GAP) + _BOX_HEIGHT
        if index + 1 < len(cycle) or not is_complete:
            line = f"v{_GAP - 8}"
            tip = f"M{_ARROW_X},{start + _GAP}l-5,-10h10z"
        else:
            line = f"v{_GAP - 12}H20V{top + _BOX_HEIGHT // 2}H{_LEFT - 8}"
            tip = f"M{_LEFT},{top + _BOX_HEIGHT // 2}l-10,-5v10z"
        yield f'<path class="dependency" d="M{_ARROW_X},{start}{line}"/><path class="blocked" d="{tip}"/>'
        yield _draw_text(_ARROW_X + 12, start + 28, edge.kind, "verdict")
        yield _draw_text(_ARROW_X + 88, start + 28, edge.why)


def _draw_text(x: int, y: int, text: str, css_class: str = "") -> str:
    """Return an SVG text element, with the text escaped and shortened to one line."""
    content = escape(shorten(text, _CHARACTERS_PER_LINE, placeholder=" ..."))
    return f'<text class="{css_class}" x="{x}" y="{y}">{content}</text>'
