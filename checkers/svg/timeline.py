"""Draw a counterexample: a bar for each operation, grouped by process, and a longest partial linearization.

Events are spaced evenly, since only their order matters; the times are written below the bars. The colours are CSS
variables, so that a page can override them.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from html import escape as escape_markup
from typing import NamedTuple

import msgspec

from splitbrain.checkers.history.display import one_line
from splitbrain.checkers.history.operation import NEVER, Process
from splitbrain.checkers.violation import Counterexample, WindowOperation

WIDTH = 1060
LEFT = 96
RIGHT = 24
ROW_HEIGHT = 62
BAR_HEIGHT = 24
CHARACTER_WIDTH = 7.6
MAX_LABEL_LENGTH = int((WIDTH - RIGHT) / CHARACTER_WIDTH)
FAULT_ROW_HEIGHT = 32
FAULT_HEIGHT = 8
MAX_FAULTS = 20
STYLE = """
.violation text { font: 14px system-ui, sans-serif; fill: var(--ink, #1c2733);
  paint-order: stroke; stroke: var(--paper, #fff); stroke-width: 4px }
.violation .minor { font-size: 12px; fill: var(--faint, #5b6875) }
.violation .bar { fill: var(--ok, #2f6db3) }
.violation .blocked { fill: var(--bad, #c22f2f) }
.violation .writer { fill: var(--faint, #5b6875) }
.violation .fault { fill: var(--fail, #b35c00) }
.violation .open { fill: none; stroke: var(--info, #7a4fb0); stroke-width: 2; stroke-dasharray: 5 3 }
.violation .before { fill: none; stroke: var(--faint, #5b6875); stroke-width: 1.5 }
.violation .tip { fill: var(--faint, #5b6875) }
.violation .order { fill: none; stroke: var(--ink, #1c2733); stroke-width: 1.5; stroke-dasharray: 2 3 }
.violation .point { fill: var(--paper, #fff); stroke: var(--ink, #1c2733); stroke-width: 1.5 }
.violation .number { font-size: 12px; stroke: none; font-weight: 600; text-anchor: middle }
.violation .verdict { font-weight: 600; fill: var(--bad, #c22f2f) }
"""


class _Bar(msgspec.Struct, frozen=True):
    """The position and label of an operation. `line` is its row; a process gets more rows if labels would overlap."""

    operation: WindowOperation
    left: float
    right: float
    line: int
    text: str


class FaultSpan(NamedTuple):
    """A fault, with its times in the unit of the history. `end` is infinite if it never ended."""

    text: str
    begin: float
    end: float


class Drawing(NamedTuple):
    """Part of an SVG document, `WIDTH` wide. Its style is in `STYLE`."""

    svg: str
    height: int


def draw_counterexample(example: Counterexample, faults: Sequence[FaultSpan] = ()) -> Drawing:
    """Draw the operations as bars, the partial linearization as points on them, and the faults of that time below."""
    bars, processes = _lay_out_bars([*example.window, *example.writers])
    classes = {op.call_rank: "writer" for op in example.writers} | {example.blocked.call_rank: "blocked"}
    parts = [
        f'<text x="8" y="{ROW_HEIGHT * line + 44}">process {escape(name)}</text>' for line, name in processes.items()
    ]
    points = _find_linearization_points(bars, example)
    if len(points) > 1:
        parts.append(f'<polyline class="order" points="{" ".join(f"{x:.0f},{y:.0f}" for x, y in points)}"/>')
    for bar in bars:
        parts += _draw_bar(bar, classes.get(bar.operation.call_rank, "bar"))
    contradicting = [bar for bar in bars if classes.get(bar.operation.call_rank) != "writer"]
    if len(contradicting) == 2:
        parts += _draw_precedence(*sorted(contradicting, key=lambda bar: bar.left))
    parts += _draw_linearization_points(points, example)
    top = ROW_HEIGHT * (bars[-1].line + 1) + 16
    below = _draw_faults(faults, bars, top)
    return Drawing("\n".join(['<g class="violation">', *parts, below.svg, "</g>"]), top + below.height)


def _lay_out_bars(window: Sequence[WindowOperation]) -> tuple[list[_Bar], dict[int, str]]:
    """Return the bars, and the name of each process by the number of its first row."""
    first_call: dict[Process, int] = {}
    for op in window:
        first_call[op.process] = min(op.call_rank, first_call.get(op.process, NEVER))
    window = sorted(window, key=lambda op: (first_call[op.process], op.call_rank))
    ranks = sorted({rank for op in window for rank in (op.call_rank, op.return_rank) if rank is not None})
    step = (WIDTH - LEFT - RIGHT) / max(len(ranks), 2)
    x_by_rank = {rank: LEFT + step * (number + 0.5) for number, rank in enumerate(ranks)} | {NEVER: WIDTH - RIGHT / 2}
    bars: list[_Bar] = []
    processes: dict[int, str] = {}
    line = -1
    busy_until = 0.0
    for op in window:
        text = op.text.removeprefix(one_line(f"{op.process}: "))  # the row already names the process
        text = text if len(text) <= MAX_LABEL_LENGTH else f"{text[: MAX_LABEL_LENGTH - 3]}..."
        left = x_by_rank[op.call_rank]
        right = x_by_rank[NEVER if op.return_rank is None else op.return_rank]
        is_new_process = not bars or bars[-1].operation.process != op.process
        if is_new_process or _place_label(left, text) < busy_until:
            line += 1
        if is_new_process:
            processes[line] = str(op.process)
        busy_until = max(right, left + CHARACTER_WIDTH * len(text)) + 10
        bars.append(_Bar(op, left, right, line, text))
    return bars, processes


def _place_label(left: float, text: str) -> float:
    """Return the x of a label: `left`, or further left if it would cross the margin."""
    return min(left, WIDTH - RIGHT - CHARACTER_WIDTH * len(text))


def _draw_bar(bar: _Bar, kind: str) -> Iterator[str]:
    """Yield the SVG elements of one operation: its bar, its label above and its time interval below."""
    top = ROW_HEIGHT * bar.line + 26
    is_blocked = kind == "blocked"
    css_class = kind if is_blocked or bar.operation.return_rank is not None else "open"
    start = _place_label(bar.left, bar.text)
    width = bar.right - bar.left
    yield f'<rect class="{css_class}" x="{bar.left:.0f}" y="{top}" width="{width:.0f}" height="{BAR_HEIGHT}" rx="4"/>'
    yield f'<text x="{start:.0f}" y="{top - 8}" class="{"verdict" if is_blocked else ""}">{escape(bar.text)}</text>'
    yield f'<text x="{bar.left:.0f}" y="{top + BAR_HEIGHT + 14}" class="minor">{escape(bar.operation.when)}</text>'


def _draw_faults(faults: Sequence[FaultSpan], bars: Sequence[_Bar], top: int) -> Drawing:
    """Draw the faults between the first and the last event, with one row for all that have the same text."""
    ends = [
        end for bar in bars for end in ((bar.operation.call_time, bar.left), (bar.operation.return_time, bar.right))
    ]
    events = sorted((time, x) for time, x in ends if time is not None)
    active = [fault for fault in faults if events and fault.begin <= events[-1][0] and events[0][0] <= fault.end]
    if not active:
        return Drawing("", 0)
    parts = [f'<text x="8" y="{top + 28}">faults</text>']
    rows: dict[str, int] = {}
    for fault in active[:MAX_FAULTS]:
        left = _locate_time(fault.begin, events)
        right = _locate_time(fault.end, events)
        if fault.text not in rows:
            rows[fault.text] = top + FAULT_ROW_HEIGHT * len(rows) + 20
            start = _place_label(left, fault.text)
            parts.append(f'<text class="minor" x="{start:.0f}" y="{rows[fault.text] - 5}">{escape(fault.text)}</text>')
        y = rows[fault.text]
        width = max(right - left, 2)
        parts.append(f'<rect class="fault" x="{left:.0f}" y="{y}" width="{width:.0f}" height="{FAULT_HEIGHT}"/>')
    height = FAULT_ROW_HEIGHT * len(rows) + 8
    if len(active) > MAX_FAULTS:
        height += 20
        parts.append(
            f'<text class="minor" x="{LEFT}" y="{top + height - 8}">and {len(active) - MAX_FAULTS} more</text>'
        )
    return Drawing("\n".join(parts), height)


def _locate_time(time: float, events: Sequence[tuple[float, float]]) -> float:
    """Return the x of a time by interpolation between `events`, which are sorted pairs of time and x."""
    if not events[0][0] < time <= events[-1][0]:
        return LEFT if time <= events[0][0] else WIDTH - RIGHT
    index = bisect_left(events, (time,))
    before, left = events[index - 1]
    after, right = events[index]
    return left + (right - left) * (time - before) / (after - before)


def _draw_precedence(first: _Bar, second: _Bar) -> Iterator[str]:
    """Yield an arrow between two operations if one returned before the other was called: their order is fixed."""
    if first.right >= second.left or first.line == second.line:
        return
    start, end = (ROW_HEIGHT * bar.line + 26 + BAR_HEIGHT / 2 for bar in (first, second))
    middle = (first.right + second.left) / 2
    tip = second.left - 2
    yield f'<path class="before" d="M{first.right:.0f},{start:.0f}H{middle:.0f}V{end:.0f}H{tip - 6:.0f}"/>'
    yield f'<path class="tip" d="M{tip:.0f},{end:.0f}l-9,-5v10z"/>'
    yield f'<text class="minor" x="{middle + 8:.0f}" y="{start + 5:.0f}">returned before the other was called</text>'


def _find_linearization_points(bars: Sequence[_Bar], example: Counterexample) -> list[tuple[float, float]]:
    """Return the coordinates of each linearization point: within its operation's bar, and after the previous point."""
    by_call = {bar.operation.call_rank: bar for bar in bars}
    points: list[tuple[float, float]] = []
    x = 0.0
    for step in example.order_before_blocked:
        bar = by_call[example.window[step.operation].call_rank]
        x = max(x + 1, bar.left + 12)
        points.append((min(x, bar.right), ROW_HEIGHT * bar.line + 26 + BAR_HEIGHT / 2))
    for number in reversed(range(len(points) - 1)):  # a narrow bar may have pulled its point before earlier ones
        points[number] = min(points[number][0], points[number + 1][0]), points[number][1]
    return points


def _draw_linearization_points(points: Sequence[tuple[float, float]], example: Counterexample) -> Iterator[str]:
    """Yield a numbered SVG circle for each point, with the state after that step as its tooltip."""
    for number, ((x, y), step) in enumerate(zip(points, example.order_before_blocked, strict=True), 1):
        yield f"<g><title>leaves {escape(step.leaves)}</title>"
        yield f'<circle class="point" cx="{x:.0f}" cy="{y:.0f}" r="9"/>'
        yield f'<text class="number" x="{x:.0f}" y="{y + 4:.0f}">{number}</text></g>'


def escape(text: str) -> str:
    """Escape text for XML. Invisible characters and bidirectional controls are written as backslash escapes."""
    visible = "".join(char if char.isprintable() else char.encode("unicode_escape").decode("ascii") for char in text)
    return escape_markup(visible, quote=True)
