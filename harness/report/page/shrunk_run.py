"""The additional parts of the page of a shrunk run: a link to the original run, and the diagram.

The lanes and arrows are a picture, and the label of each row is ordinary text beside it. Lines have a fixed height and
are wrapped here, so that the two stay aligned without a script. All functions return HTML with every string escaped.
"""

from __future__ import annotations

import os
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from pathlib import Path
from urllib.parse import quote

import msgspec

from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.report.diagram.schema import Arrow, Cell, Diagram, Row, StateTable, read_diagram
from splitbrain.harness.report.html import ORIGINAL_LINK, escape_html, render_section, render_table
from splitbrain.harness.report.shrink import render_comparison
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, Summary
from splitbrain.harness.store import ARTEFACT, PAGE, RESULTS
from splitbrain.harness.stored_runs.run import read_json

_LINE_PX = 18
"""The line height of `.events` in the style sheet."""
_LANE_PX = 46
_PAGE_PX = 1200
_CHARACTER_PX = 7.3
_MIN_COLUMNS = 70
_INDENT = " " * 19
_ROLES = ("up", "follower", "pre_candidate", "candidate", "leader")

_ANCHOR = ' id="violation"'
_RAFT_NOTE = (
    "what changes in the node. 7@2 is the entry at index 7, of term 2. [0] is a key, and session 3 #1 is the first "
    "command of a client's session. Heartbeats and repeated messages are only counted, unless they change a node or "
    "confirm a read."
)
_PROGRAM_NOTE = (
    "what the node prints. [0] in an operation is its key. Status polls, and periodic or repeated messages, are only "
    "counted, unless they make a node print something new."
)
_RAFT_ROLES = '<span class="leader">leader, with its term</span> <span class="candidate">candidate</span> '
_LEGEND = (
    '<p class="note">Events are in order from top to bottom, not to scale. → sends a message, ← receives one, and ⇒ is '
    '{note} <a href="#violation">Go to the violation</a>.</p><p class="legend">{roles}'
    '<span class="down">down</span> <span class="delivered">delivered</span> <span class="dropped">dropped</span> '
    '<span class="duplicated">duplicate</span> <span class="operation">operation of the counterexample</span></p>'
)
_ARROW_HEAD = (
    '<marker id="head" viewBox="0 0 8 8" refX="10" refY="4" markerWidth="7" markerHeight="7" orient="auto">'
    '<path d="M0 0L8 4L0 8z"/></marker>'
)


class SavedSummary(msgspec.Struct, frozen=True):
    """The fields of `shrink.json` that a page needs. Earlier releases did not record the `original`."""

    signature: Signature | None = None
    original: str | None = None


def read_summary(run: Path) -> SavedSummary | None:
    """Return the summary of a shrunk run, or None for any other run."""
    return read_json(run / SUMMARY, SavedSummary)


def render_original(run: Path, summary: SavedSummary) -> str:
    """Return a paragraph that names the original run, with a link if it can be found, and how this run differs."""
    run = run.resolve()
    original = _find_original(run, summary.original)
    complete = read_json(run / SUMMARY, Summary)
    where = "see the link above" if original else "it is no longer there"
    lines = render_comparison(msgspec.structs.replace(complete, original_run=where)) if complete else []
    text = "\n".join(map(escape_html, lines))
    link = _render_link(run, original, summary.original)
    return f'{link}<pre tabindex="0">{text}</pre>' if text else link


def _render_link(run: Path, original: Path | None, recorded: str | None) -> str:
    """The link is relative, so that it works from the file, in `serve`, and after the store has been moved."""
    if original is None:
        name = escape_html(short(recorded or "", 500))
        return f'<p class="note">Shrunk from {name}, where there is no run now.</p>' if name else ""
    page = PAGE if os.path.isfile(original / PAGE) else ""  # without a page, browsers and `serve` list the files
    address = quote(os.fsencode(f"{Path(os.path.relpath(original, run)).as_posix()}/{page}"))
    name = escape_html(f"{original.parent.name}/{original.name}")
    return f'<p>Shrunk from {ORIGINAL_LINK}{address}">the original run {name}</a>.</p>'


def _find_original(run: Path, recorded: str | None) -> Path | None:
    """Return the original's directory: around the shrunk run, in the same store, or else where it was recorded."""
    candidates = [run.parent] if run.name == SHRUNK else []
    if recorded and os.path.isabs(recorded):
        path = Path(os.path.normpath(recorded))
        path = path.parent if path.name == ARTEFACT else path
        candidates += [run.parent.parent / path.parent.name / path.name, path]
    return next((path for path in candidates if path != run and os.path.isfile(path / RESULTS)), None)


def render_stored_diagram(run: Path) -> str:
    """Return the sections of the run's diagram: nothing if it has none, and a note if its file is damaged."""
    try:
        diagram = read_diagram(run)
    except BadRecord as error:
        return f'<p class="note">The diagram cannot be shown: {escape_html(error)}</p>'
    return _render_diagram(diagram) if diagram else ""


def _render_diagram(diagram: Diagram) -> str:
    """Return the sections that show why a simulated run failed."""
    return "".join([*map(_render_states, diagram.states), _render_repetitions(diagram), _render_space_time(diagram)])


def _render_states(table: StateTable) -> str:
    def render_cell(cell: Cell) -> str:
        return f"<mark>≠ {escape_html(cell.text)}</mark>" if cell.differs else escape_html(cell.text)

    rows = render_table(("", *table.columns), [list(map(render_cell, row)) for row in table.rows])
    note = (
        "≠ marks a value that most columns do not share. Registers and sessions are compared only between nodes that "
        "have applied equally many entries."
    )
    return render_section(
        f"The nodes at {table.time_s:.4f} s",
        f'<p>{escape_html(table.violation)}</p><div class="states">{rows}</div><p class="note">{note}</p>\n',
    )


def _render_repetitions(diagram: Diagram) -> str:
    if diagram.repetition_period_s is None:
        return ""
    rows = [
        [
            escape_html(f"{group.source} → {group.destination}"),
            escape_html(group.name),
            f"{group.count} times, " + ("all equal" if group.variants == 1 else f"{group.variants} different"),
            "<br>".join(map(escape_html, group.examples)),
            escape_html(group.outcome),
        ]
        for group in diagram.repetitions
    ]
    begin_s, end_s = diagram.repetition_period_s
    return render_section(
        f"Messages that keep repeating, from {begin_s:.1f} s to {end_s:.1f} s",
        render_table(("link", "message", "sent", "latest fields", "outcome"), rows) if rows else "<p>None.</p>",
    )


def _render_space_time(diagram: Diagram) -> str:
    width = _LANE_PX * len(diagram.lanes)
    columns = max(_MIN_COLUMNS, int((_PAGE_PX - width) / _CHARACTER_PX) - len(_INDENT))
    labels = [_wrap_label(row, columns) for row in diagram.rows]
    tops = [0, *accumulate(len(lines) * _LINE_PX for lines in labels)]
    ys = [top + _LINE_PX // 2 for top in tops]
    xs = {lane: _LANE_PX * index + _LANE_PX // 2 for index, lane in enumerate(diagram.lanes)}
    names = "".join(f'<span style="width:{_LANE_PX}px">{escape_html(lane)}</span>' for lane in diagram.lanes)
    last_violation = max((index for index, row in enumerate(diagram.rows) if row.kind == "violation"), default=None)
    events = "\n".join(
        f'<div class="{row.kind}"{_ANCHOR if index == last_violation else ""}>{"<br>".join(lines)}</div>'
        for index, (row, lines) in enumerate(zip(diagram.rows, labels, strict=True))
    )
    shapes = [*_draw_lanes(diagram.rows, xs, ys), *(_draw_arrow(arrow, xs, ys) for arrow in diagram.arrows)]
    note = _PROGRAM_NOTE if diagram.has_programs else _RAFT_NOTE
    roles = "" if diagram.has_programs else _RAFT_ROLES
    return render_section(
        "Space-time diagram",
        _LEGEND.format(note=note, roles=roles),
        f'<div class="space-time" style="--lanes:{width}px"><div><div class="lanes">{names}</div>'
        f'<div class="events">\n{events}\n</div>'
        f'<svg aria-hidden="true" style="height:{tops[-1]}px">{_ARROW_HEAD}{"".join(shapes)}</svg></div></div>',
    )


def _wrap_label(row: Row, columns: int) -> list[str]:
    """Return the lines of a row's label, in which the effects are bold."""
    head = f"{row.time_s:8.4f} {row.lane or row.kind:<9} "
    outcome = f"⇒ {row.effects}" if row.effects else ""
    text = " ".join(filter(None, [row.text, outcome]))
    lines: list[str] = []
    is_effect = False
    for line in textwrap.wrap(text, columns, break_on_hyphens=False) or [""]:
        plain, arrow, effects = ("", "", line) if is_effect else line.partition("⇒")
        is_effect = is_effect or bool(arrow)
        bold = f"<b>{arrow}{escape_html(effects)}</b>" if is_effect else ""
        lines.append(f"{_INDENT if lines else escape_html(head)}{escape_html(plain)}{bold}")
    return lines


def _draw_lanes(rows: Sequence[Row], xs: Mapping[str, int], ys: Sequence[int]) -> Iterator[str]:
    """Yield each lane in the style of the node's role, with a dot for each step and the term of a leader."""
    for lane, x in xs.items():
        role = "follower"
        term = 0
        since_y = 0
        marks = []
        for row, y in zip(rows, ys, strict=False):
            if row.lane != lane:
                continue
            marks.append(f'<circle cx="{x}" cy="{y}" r="2.5"/>')
            if row.role and (row.role, row.term) != (role, term):
                yield f'<path class="{role}" d="M{x} {since_y}V{y}"/>'
                role = row.role if row.role in _ROLES else "down"
                term = row.term
                since_y = y
                if role == "leader":
                    marks.append(f'<text x="{x + 6}" y="{y + 12}">{term}</text>')
        yield f'<path class="{role}" d="M{x} {since_y}V{ys[-1] - _LINE_PX // 2}"/>'
        yield from marks


def _draw_arrow(arrow: Arrow, xs: Mapping[str, int], ys: Sequence[int]) -> str:
    """Return an arrow. That of a dropped message ends in a cross, just before its destination."""
    x1 = xs[arrow.source]
    y1 = ys[arrow.source_row]
    x2 = xs[arrow.destination]
    y2 = ys[arrow.destination_row]
    if arrow.kind != "dropped":
        return f'<path class="{arrow.kind}" d="M{x1} {y1}L{x2} {y2}"/>'
    x2 += 12 if x1 > x2 else -12
    return f'<path class="dropped" d="M{x1} {y1}H{x2}"/><path class="cross" d="M{x2 - 4} {y1 - 4}l8 8m0 -8l-8 8"/>'
