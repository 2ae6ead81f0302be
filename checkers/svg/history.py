"""A violation as a picture: its operations on their processes, and a longest order that explains some of them.

Distances are equal between one event and the next, since order is all that counts; the times are written beneath. The
colours are CSS variables, so that a page can set its own.
"""

from collections.abc import Iterator, Sequence
from html import escape as escape_markup
from typing import NamedTuple

import msgspec

from splitbrain.checkers.history.operation import NEVER, Process
from splitbrain.checkers.result import Counterexample, WindowOperation

WIDTH, LEFT, RIGHT = 1060, 96, 24
ROW, BAR, CHARACTER = 62, 24, 7.6
STYLE = """
.violation text { font: 14px system-ui, sans-serif; fill: var(--ink, #1c2733);
  paint-order: stroke; stroke: var(--paper, #fff); stroke-width: 4px }
.violation .minor { font-size: 12px; fill: var(--faint, #5b6875) }
.violation .bar { fill: var(--ok, #2f6db3) }
.violation .blocked { fill: var(--bad, #c22f2f) }
.violation .open { fill: none; stroke: var(--info, #7a4fb0); stroke-width: 2; stroke-dasharray: 5 3 }
.violation .before { fill: none; stroke: var(--faint, #5b6875); stroke-width: 1.5 }
.violation .tip { fill: var(--faint, #5b6875) }
.violation .order { fill: none; stroke: var(--ink, #1c2733); stroke-width: 1.5; stroke-dasharray: 2 3 }
.violation .point { fill: var(--paper, #fff); stroke: var(--ink, #1c2733); stroke-width: 1.5 }
.violation .number { font-size: 12px; stroke: none; font-weight: 600; text-anchor: middle }
.violation .verdict { font-weight: 600; fill: var(--bad, #c22f2f) }
"""


class _Bar(msgspec.Struct, frozen=True):
    """An operation in its place: from `left` to `right`, on a line of its own where the text needs it."""

    operation: WindowOperation
    left: float
    right: float
    line: int
    text: str


class Drawing(NamedTuple):
    """Part of an SVG document, `WIDTH` wide. Its style is in `STYLE`."""

    svg: str
    height: int


def picture(example: Counterexample) -> Drawing:
    """Return the operations of the window as bars, and the order that explains most of them as numbers on the bars."""
    bars, processes = _arranged(example.window)
    blocked = example.blocked.call_rank
    parts = [f'<text x="8" y="{ROW * line + 44}">process {escape(name)}</text>' for line, name in processes.items()]
    points = _points(bars, example)
    if len(points) > 1:
        parts.append(f'<polyline class="order" points="{" ".join(f"{x:.0f},{y:.0f}" for x, y in points)}"/>')
    for bar in bars:
        parts += _operation(bar, is_blocked=bar.operation.call_rank == blocked)
    if len(bars) == 2:
        parts += _before(*sorted(bars, key=lambda bar: bar.left))
    parts += _numbers(points, example)
    return Drawing("\n".join(['<g class="violation">', *parts, "</g>"]), ROW * (bars[-1].line + 1) + 16)


def _arranged(window: Sequence[WindowOperation]) -> tuple[list[_Bar], dict[int, str]]:
    """Return the bars, and the name of the process at each line that begins one."""
    begun: dict[Process, int] = {}
    for one in window:
        begun[one.process] = min(one.call_rank, begun.get(one.process, NEVER))
    window = sorted(window, key=lambda one: (begun[one.process], one.call_rank))
    ranks = sorted({rank for one in window for rank in (one.call_rank, one.return_rank) if rank is not None})
    step = (WIDTH - LEFT - RIGHT) / max(len(ranks), 2)
    place = {rank: LEFT + step * (number + 0.5) for number, rank in enumerate(ranks)} | {NEVER: WIDTH - RIGHT / 2}
    bars: list[_Bar] = []
    processes: dict[int, str] = {}
    line, busy_until = -1, 0.0
    for one in window:
        text = one.text.partition(": ")[2]
        left, right = place[one.call_rank], place[NEVER if one.return_rank is None else one.return_rank]
        is_new = not bars or bars[-1].operation.process != one.process
        if is_new or left < busy_until:
            line += 1
        if is_new:
            processes[line] = str(one.process)
        busy_until = max(right, left + CHARACTER * len(text)) + 10
        bars.append(_Bar(one, left, right, line, text))
    return bars, processes


def _operation(bar: _Bar, is_blocked: bool) -> Iterator[str]:
    top = ROW * bar.line + 26
    kind = "blocked" if is_blocked else "bar" if bar.operation.return_rank is not None else "open"
    start = min(bar.left, WIDTH - RIGHT - CHARACTER * len(bar.text))
    width = bar.right - bar.left
    yield f'<rect class="{kind}" x="{bar.left:.0f}" y="{top}" width="{width:.0f}" height="{BAR}" rx="4"/>'
    yield f'<text x="{start:.0f}" y="{top - 8}" class="{"verdict" if is_blocked else ""}">{escape(bar.text)}</text>'
    yield f'<text x="{bar.left:.0f}" y="{top + BAR + 14}" class="minor">{escape(bar.operation.when)}</text>'


def _before(first: _Bar, second: _Bar) -> Iterator[str]:
    """Yield an arrow between two operations if one returned before the other was called: their order is fixed."""
    if first.right >= second.left or first.line == second.line:
        return
    start, end = (ROW * bar.line + 26 + BAR / 2 for bar in (first, second))
    middle, tip = (first.right + second.left) / 2, second.left - 2
    yield f'<path class="before" d="M{first.right:.0f},{start:.0f}H{middle:.0f}V{end:.0f}H{tip - 6:.0f}"/>'
    yield f'<path class="tip" d="M{tip:.0f},{end:.0f}l-9,-5v10z"/>'
    yield f'<text class="minor" x="{middle + 8:.0f}" y="{start + 5:.0f}">returned before the other was called</text>'


def _points(bars: Sequence[_Bar], example: Counterexample) -> list[tuple[float, float]]:
    """Return a moment for each operation of the order, between its call and its return and after the one before."""
    by_call = {bar.operation.call_rank: bar for bar in bars}
    points: list[tuple[float, float]] = []
    x = 0.0
    for step in example.order:
        bar = by_call[example.window[step.operation].call_rank]
        x = max(x + 1, bar.left + 12)
        points.append((min(x, bar.right), ROW * bar.line + 26 + BAR / 2))
    return points


def _numbers(points: Sequence[tuple[float, float]], example: Counterexample) -> Iterator[str]:
    for number, ((x, y), step) in enumerate(zip(points, example.order, strict=True), 1):
        yield f"<g><title>leaves {escape(step.leaves)}</title>"
        yield f'<circle class="point" cx="{x:.0f}" cy="{y:.0f}" r="9"/>'
        yield f'<text class="number" x="{x:.0f}" y="{y + 4:.0f}">{number}</text></g>'


def escape(text: str) -> str:
    """Return the text as it stands in a document; what is invisible or changes direction is written as an escape."""
    visible = "".join(one if one.isprintable() else one.encode("unicode_escape").decode("ascii") for one in text)
    return escape_markup(visible, quote=True)
