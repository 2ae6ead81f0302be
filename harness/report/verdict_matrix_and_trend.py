"""Two HTML charts: a campaign's verdicts as a matrix over its axes, and the trend over all campaigns of a plan.

All strings are escaped. `url_for` maps the path of a run or campaign in the store to the URL of its page.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime

from splitbrain.harness.options import OPTIONS, format_value
from splitbrain.harness.report.html_helpers import escape_html, render_table
from splitbrain.harness.stored_runs.cell_and_job_types import Cell
from splitbrain.harness.stored_runs.row import FINISHED_OUTCOMES, OUTCOMES_BY_SEVERITY, Outcome, Row
from splitbrain.harness.stored_runs.sqlite_index import CampaignCounts

_MAX_MARKS_PER_CELL = 400
"""If a cell has more runs than this, only the runs that are not valid get a mark."""

_MAX_COLUMNS = 8
_MAX_CAMPAIGNS = 60
_HEIGHT, _WIDTH, _MAX_COLUMN_WIDTH = 120, 1060, 40


def render_matrix(cells: Sequence[Cell], rows: Sequence[Row], url_for: Callable[[str], str]) -> str:
    """Render a table with a mark for each run. The axis with the most values forms the rows, the others the columns.

    If that would be too many columns, there is a row for each cell instead.
    """
    varied = find_varied_axes(cells)
    row_axes, column_axes = varied[:1], varied[1:]
    columns = list(dict.fromkeys(format_axes(cell, column_axes) for cell in cells))
    if len(columns) > _MAX_COLUMNS:
        row_axes, column_axes, columns = varied, [], [""]
    runs: defaultdict[tuple[str, str], list[Row]] = defaultdict(list)
    for row in rows:
        runs[format_axes(row.cell, row_axes), format_axes(row.cell, column_axes)].append(row)
    lines = [
        [escape_html(name), *(_render_cell(runs[name, column], url_for) for column in columns)]
        for name in dict.fromkeys(format_axes(cell, row_axes) for cell in cells)
    ]
    return _LEGEND + render_table(("", *(column or "runs" for column in columns)), lines)


def find_varied_axes(cells: Sequence[Cell]) -> list[str]:
    """Return the axes that have several values, the one with the most first."""
    values = {
        axis: {_format_axis_value(cell, axis) for cell in cells} for axis in OPTIONS if axis in Cell.__struct_fields__
    }
    return sorted((axis for axis in values if len(values[axis]) > 1), key=lambda axis: -len(values[axis]))


def format_axes(cell: Cell, axes: Sequence[str]) -> str:
    """Return the values of a cell on these axes, such as `nemesis=kill nodes=5`."""
    return " ".join(f"{axis}={_format_axis_value(cell, axis)}" for axis in axes)


_LEGEND = (
    '<p class="legend marks">'
    + " ".join(f'<span><i class="run {outcome}"></i> {outcome}</span>' for outcome in reversed(OUTCOMES_BY_SEVERITY))
    + "</p>"
)


def _format_axis_value(cell: Cell, axis: str) -> str:
    value = getattr(cell, axis)
    return "default" if value is None else format_value(value)


def _render_cell(rows: Sequence[Row], url_for: Callable[[str], str]) -> str:
    """Render one cell of the matrix: a mark for each run by seed, and the counts of outcomes other than valid.

    In a large cell, valid runs get no mark.
    """
    counts = Counter(row.verdict for row in rows)
    not_valid = ", ".join(
        f"{counts[outcome]} {outcome}" for outcome in OUTCOMES_BY_SEVERITY if counts[outcome] and outcome != "valid"
    )
    shown = sorted(rows, key=lambda row: (row.seed or 0, row.run))
    if len(shown) > _MAX_MARKS_PER_CELL:
        shown = [row for row in shown if row.verdict is not Outcome.VALID][:_MAX_MARKS_PER_CELL]
    summary = f"{not_valid} of {len(rows)}" if not_valid else f"all {len(rows)} valid"
    return f'{render_marks(shown, url_for)}<span class="note">{escape_html(summary)}</span>'


def render_marks(rows: Iterable[Row], url_for: Callable[[str], str]) -> str:
    """Return a mark for each run, which links to its page."""
    return f'<div class="runs">{"".join(_render_mark(row, url_for) for row in rows)}</div>'


def _render_mark(row: Row, url_for: Callable[[str], str]) -> str:
    """Render a run as an empty link that is styled by its verdict."""
    name = escape_html(f"{row.verdict}: seed {row.seed}, {row.cell}")
    url = escape_html(url_for(row.run))
    return f'<a class="run {row.verdict.value}" href="{url}" title="{name}" aria-label="{name}"></a>'


def render_trend(campaigns: Sequence[CampaignCounts], current: str, url_for: Callable[[str], str]) -> str:
    """Render one bar per campaign, newest on the right: invalid runs above the axis, runs without a verdict below."""
    shown = list(reversed(campaigns[:_MAX_CAMPAIGNS]))
    invalid = [campaign.counts.get(Outcome.INVALID, 0) for campaign in shown]
    no_verdict = [
        sum(campaign.counts.get(outcome, 0) for outcome in FINISHED_OUTCOMES if not outcome.conclusive)
        for campaign in shown
    ]
    scale = (_HEIGHT - 30) / max(1, max(invalid) + max(no_verdict))
    base = 15 + max(invalid) * scale
    step = min(_MAX_COLUMN_WIDTH, _WIDTH / len(shown))
    columns = [
        _render_trend_column(
            campaign,
            index * step,
            step,
            base,
            scale,
            (invalid[index], no_verdict[index]),
            campaign.name == current,
            url_for,
        )
        for index, campaign in enumerate(shown)
    ]
    first, last = _format_start_time(shown[0]), _format_start_time(shown[-1])
    return (
        '<p class="legend">Invalid runs above the line, those without a verdict below it; a dot: neither. '
        f"From {escape_html(first)} to {escape_html(last)}.</p>"
        f'<svg class="trend" viewBox="0 0 {_WIDTH} {_HEIGHT}" role="group" aria-label="Verdicts by campaign">'
        f'<path class="event" d="M0 {base:.1f}H{step * len(shown):.1f}"/>{"".join(columns)}</svg>'
    )


def _render_trend_column(
    campaign: CampaignCounts,
    x: float,
    step: float,
    base: float,
    scale: float,
    counts: tuple[int, int],
    is_current: bool,
    url_for: Callable[[str], str],
) -> str:
    """Render the bar of one campaign as SVG. `base` is the y coordinate of the axis, and `scale` the height per run.

    `x` and `step` are its left edge and width. `counts` are the numbers of invalid runs and of runs without a verdict.
    """
    invalid, no_verdict = counts
    width, middle = step * 0.7, x + step / 2
    total = sum(campaign.counts.values())
    name = escape_html(
        f"{_format_start_time(campaign)}: {invalid} invalid, {no_verdict} without a verdict, of {total} runs"
    )
    parts = [f'<rect class="whole" x="{x:.1f}" y="0" width="{step:.1f}" height="{_HEIGHT}"/>']
    for kind, count, top in (("invalid", invalid, base - invalid * scale), ("unknown", no_verdict, base)):
        if count:
            y = top - 4 if kind == "invalid" else top + count * scale + 12
            parts.append(
                f'<rect class="{kind}" x="{middle - width / 2:.1f}" y="{top:.1f}" width="{width:.1f}" '
                f'height="{count * scale:.1f}"/><text x="{middle:.1f}" y="{y:.1f}">{count}</text>'
            )
    if not invalid and not no_verdict:
        parts.append(f'<circle class="valid" cx="{middle:.1f}" cy="{base:.1f}" r="2.5"/>')
    mark = ' class="current"' if is_current else ""
    url = escape_html(url_for(campaign.name))
    return f'<a href="{url}" aria-label="{name}"{mark}><title>{name}</title>{"".join(parts)}</a>'


def _format_start_time(campaign: CampaignCounts) -> str:
    return datetime.fromtimestamp(campaign.began).strftime("%Y-%m-%d %H:%M")
