"""An anomaly as a picture: its transactions from top to bottom, an arrow to the next, and one back to the first."""

from collections.abc import Iterator, Sequence
from textwrap import shorten, wrap

from splitbrain.checkers.result import MAX_ROWS, Dependency, IsolationAnomaly
from splitbrain.checkers.svg.history import STYLE, WIDTH, escape

_LEFT, _ARROW, _BOX, _GAP, _LINE, _CHARACTERS = 56, 96, 48, 48, 20, 115
_STYLE = """
.violation .transaction { fill: none; stroke: var(--ok, #2f6db3); stroke-width: 1.5 }
.violation .dependency { fill: none; stroke: var(--bad, #c22f2f); stroke-width: 2 }
.violation .name { font-weight: 600 }
"""


def cycle_svg(anomaly: IsolationAnomaly) -> str:
    """Return an SVG document, which may also stand inside of a page."""
    parts: list[str] = []
    top = 0
    for heading, cycle in _sections(anomaly):
        for line in wrap(heading, _CHARACTERS):
            top += _LINE
            parts.append(_text(8, top, line, "verdict"))
        top += _LINE // 2 + 4
        names = [edge.before for edge in cycle] or [one.name for one in anomaly.window]
        parts += _arrows(cycle[:MAX_ROWS], top, is_whole=len(cycle) <= MAX_ROWS)
        for name in names[:MAX_ROWS]:
            parts += _box(anomaly, name, top)
            top += _BOX + (_GAP if cycle else _LINE)
    label = escape(f"{anomaly.title}: {anomaly.sentence}")
    root = f'viewBox="0 0 {WIDTH} {top}" width="{WIDTH}" class="violation" role="img" aria-label="{label}"'
    paper = f'<style>{STYLE}{_STYLE}</style><rect width="100%" height="100%" fill="var(--paper, #fff)"/>'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {root}>', paper, *parts, "</svg>", ""])


def _sections(anomaly: IsolationAnomaly) -> list[tuple[str, Sequence[Dependency]]]:
    if anomaly.cases:
        return [(f"{anomaly.title}, if {case.supposing}:", case.cycle) for case in anomaly.cases[:1]] + [
            (f"And if {case.supposing}:", case.cycle) for case in anomaly.cases[1:MAX_ROWS]
        ]
    if anomaly.cycle:
        return [(f"{anomaly.title}: each of {len(anomaly.cycle)} transactions must precede the next", anomaly.cycle)]
    return [(f"{anomaly.title}: {anomaly.sentence}", ())]


def _box(anomaly: IsolationAnomaly, name: str, top: int) -> Iterator[str]:
    yield f'<rect class="transaction" x="{_LEFT}" y="{top}" width="{WIDTH - _LEFT - 8}" height="{_BOX}" rx="6"/>'
    yield _text(_LEFT + 12, top + 29, name, "name")
    if (one := next((one for one in anomaly.window if one.name == name), None)) is not None:
        yield _text(_ARROW + 88, top + 20, one.steps)
        yield _text(_ARROW + 88, top + 38, one.origin, "minor")


def _arrows(cycle: Sequence[Dependency], top: int, is_whole: bool) -> Iterator[str]:
    for place, edge in enumerate(cycle):
        start = top + place * (_BOX + _GAP) + _BOX
        if place + 1 < len(cycle) or not is_whole:
            line, tip = f"v{_GAP - 8}", f"M{_ARROW},{start + _GAP}l-5,-10h10z"
        else:
            line, tip = f"v{_GAP - 12}H20V{top + _BOX // 2}H{_LEFT - 8}", f"M{_LEFT},{top + _BOX // 2}l-10,-5v10z"
        yield f'<path class="dependency" d="M{_ARROW},{start}{line}"/><path class="blocked" d="{tip}"/>'
        yield _text(_ARROW + 12, start + 28, edge.kind, "verdict")
        yield _text(_ARROW + 88, start + 28, edge.why)


def _text(x: int, y: int, text: str, kind: str = "") -> str:
    return f'<text class="{kind}" x="{x}" y="{y}">{escape(shorten(text, _CHARACTERS, placeholder=" ..."))}</text>'
