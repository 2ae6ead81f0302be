"""The HTML report of a campaign: its failures, a matrix of verdicts, and a comparison with earlier campaigns.

The page is a single self-contained file that links to the pages of its runs. Its only script copies commands.

All strings are escaped. `url_for` maps the path of a run or campaign in the store to the URL of its page.

The page uses no baseline, so even a failure that the user's baseline accepts counts against the campaign here.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from urllib.parse import quote

from msgspec import UNSET

from splitbrain.harness.campaign.gate.compare import compare_campaigns
from splitbrain.harness.campaign.gate.decision import GateDecision, evaluate_gate
from splitbrain.harness.campaign.gate.failures import ListedFailure, find_repeated_tests, list_failures
from splitbrain.harness.campaign.summary import summarise
from splitbrain.harness.definition.options import OPTIONS, format_value, hide_option
from splitbrain.harness.report.campaign.earlier import CampaignHistory, describe_first_bad_version
from splitbrain.harness.report.campaign.text import (
    describe_conditions,
    describe_versions,
    explain_verdict,
    list_findings,
)
from splitbrain.harness.report.campaign.warnings import build_warning_tables
from splitbrain.harness.report.coverage import build_coverage_tables, describe_campaign_coverage, format_notes
from splitbrain.harness.report.html import (
    Table,
    escape_html,
    render_commands,
    render_document,
    render_section,
    render_table,
    render_table_section,
)
from splitbrain.harness.report.shrink import render_shrunk_run
from splitbrain.harness.report.stored_runs import read_drawn_settings
from splitbrain.harness.safety.escape import shell
from splitbrain.harness.shrink.summary import SHRUNK
from splitbrain.harness.store import PAGE
from splitbrain.harness.stored_runs.catalogue import CampaignCounts
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.row import FINISHED_OUTCOMES, OUTCOMES_BY_SEVERITY, Outcome, Row

_MAX_SLOWEST_RUNS = 5
_MAX_FLAKY_TESTS = 10
_SECONDARY_VIOLATION_NOTE = "This is not the first violation of the run. Its page shows all of them."
_MAX_LINKS = 200

Link = Callable[[str], str | None]
"""Maps the path of a run or campaign in the store to the URL of its page, or to None if readers cannot reach it."""

_MAX_MARKS_PER_CELL = 400
"""If a cell has more runs than this, only the runs that are not valid get a mark."""

_MAX_COLUMNS = 8
_MAX_CAMPAIGNS = 60
_HEIGHT = 120
_WIDTH = 1060
_MAX_COLUMN_WIDTH = 40


def render_campaign_page(history: CampaignHistory, link: Link | None = None, is_standalone: bool = False) -> str:
    """Render the page. Without `link`, its URLs are file paths relative to the campaign's directory.

    A page that `is_standalone` has no links, and no commands that need the store.
    """
    url_for = link or (lambda path: None if is_standalone else _build_relative_url(history, path))
    completeness = history.completeness
    plan = completeness.definition.load_plan()
    decision = evaluate_gate(completeness.rows, plan.gate, planned=completeness.planned)
    summary = summarise(history.campaign, completeness.planned.runs, completeness.rows, completeness.planned.gaps)
    coverage_tables = map(render_table_section, build_coverage_tables(summary.coverage))
    return render_document(
        title=f"{history.campaign.name}: {summary.verdict}",
        verdict=summary.verdict,
        heading=explain_verdict(summary),
        sentence="" if decision.failures else f"{decision.statement[:1].upper()}{decision.statement[1:]}.",
        notes=[_describe_campaign(history, plan.name), *format_notes(describe_campaign_coverage(summary.coverage))],
        commands=[] if is_standalone else _suggest_commands(history),
        main="".join([*_render_sections(history, decision, url_for), *coverage_tables]),
        scripts=["copy"],
    )


def _describe_campaign(history: CampaignHistory, plan: str) -> str:
    """Return a note with the tested systems, the plan, the start time, the run count and the versions."""
    rows = history.completeness.rows
    began = datetime.fromtimestamp(history.completeness.definition.began).strftime("%Y-%m-%d %H:%M")
    state = "" if history.completeness.planned.finished else " It has not ended yet."
    tested = ", ".join(dict.fromkeys(cell.tested for cell in history.completeness.definition.cells))
    runs = f"{sum(row.completes_job for row in rows)} of {history.completeness.planned.runs} runs"
    return f"Tested: {tested}. {describe_versions(rows)} Plan {plan}, begun {began}, {runs}.{state}"


def _suggest_commands(history: CampaignHistory) -> list[tuple[str, str]]:
    """Return a (purpose, command) pair to resume the campaign or, if it has finished, to run its gate."""
    if not history.completeness.planned.finished:
        return [("continue", history.completeness.definition.resume_command(history.campaign.path))]
    return [("decide", f"splitbrain gate {shell(str(history.campaign.path))}")]


def _render_sections(history: CampaignHistory, decision: GateDecision, url_for: Link) -> Iterable[str]:
    """Yield the page's sections, some of them empty. A failure is known if an earlier run in the store has it."""
    rows = history.completeness.rows
    began = min((row.began for row in history.completeness.rows), default=0.0)
    comparison = compare_campaigns([row for row in history.all_rows if row.began < began], rows)
    for title, failures in (("New failures", comparison.new), ("Known failures", comparison.known)):
        yield render_section(title, *(_render_failure(one, history, url_for) for one in list_failures(failures)))
    yield render_section("Missing", _render_list(history.completeness.planned.gaps))
    yield from (_render_warnings(table, url_for) for table in build_warning_tables(decision.warnings))
    yield render_section("All runs", _render_matrix(history.completeness.definition.cells, rows, url_for))
    yield _render_changes(history, url_for)
    yield (
        render_section(
            "All campaigns of this plan", _render_trend(history.plan_campaigns, history.campaign.name, url_for)
        )
        if len(history.plan_campaigns) > 1
        else ""
    )
    axes = _find_varied_axes(history.completeness.definition.cells)
    yield render_section("The slowest runs", _render_slowest_runs(rows, axes, url_for))
    yield render_section("Seeds with changing verdicts", _render_flaky_tests(history, url_for))
    yield render_table_section(Table("Checks of the gate", ("check", "verdict", "reason"), list_findings(decision)))


def _render_warnings(table: Table, url_for: Link) -> str:
    """Render a table of warnings. A cell after the advice names a run, and links to its page."""
    rows = [
        [
            *map(escape_html, (count, name, message, advice)),
            *(_render_link(url_for(run), run.rpartition("/")[2]) for run in runs),
        ]
        for count, name, message, advice, *runs in table.rows
    ]
    return render_section(table.title, render_table(table.columns, rows))


def _render_failure(failure: ListedFailure, history: CampaignHistory, url_for: Link) -> str:
    """Render a kind of failure: its earliest run, first bad version and shrunk run, and links to its other runs."""
    example = failure.example
    first_bad_version = describe_first_bad_version(failure, history.all_rows)
    others = [
        row
        for row in history.completeness.rows
        if row.run != example.run and set(row.failures) & set(failure.signatures)
    ]
    drawn = read_drawn_settings(history.campaign.store, example)
    settings = f", with the drawn settings {drawn}" if drawn else ""
    url = url_for(example.run)
    reason = example.reason if failure.signature == example.signature else _SECONDARY_VIOLATION_NOTE
    return (
        f'<section class="evidence"><h3><span class="count">{failure.count} &times;</span> '
        f"{escape_html(failure.title)}</h3>"
        f"<p>{escape_html(reason)}</p>"
        f"<p>{_render_link(url, f'See seed {example.seed}' if url else f'Seed {example.seed}')} "
        f"of {escape_html(example.cell)}{escape_html(settings)}. "
        f'<span class="note">First bad version: {escape_html(first_bad_version)}.</span></p>'
        + _render_list(describe_conditions(failure.profiles, failure.points))
        + _render_shrunk_run(failure, history, url_for)
        + (f"<p>The other runs:</p>{_render_marks(others[:_MAX_LINKS], url_for)}" if others else "")
        + render_commands([("run again", example.command)] if example.command else [])
        + "</section>"
    )


def _render_shrunk_run(failure: ListedFailure, history: CampaignHistory, url_for: Link) -> str:
    """Render the shrunk run of the failure's example, with a link. Empty if it was not shrunk."""
    example = failure.example
    lines = "\n".join(map(escape_html, render_shrunk_run(history.campaign.store / example.run, failure.signature)))
    link = _render_link(url_for(f"{example.run}/{SHRUNK}"), "this run")
    return f'<p>Shrunk to {link}:</p><pre tabindex="0">{lines}</pre>' if lines else ""


def _render_changes(history: CampaignHistory, url_for: Link) -> str:
    """Render the new failures, resolved failures and slowdowns since the previous campaign of the same plan."""
    if history.previous_name is None:
        return ""
    comparison = compare_campaigns(history.previous_rows, history.completeness.rows)
    kinds = {"new": comparison.new, "gone": comparison.gone, "not run this time": comparison.not_run}
    rows = [
        [change, escape_html("; ".join([failure.title, *describe_conditions((), failure.points)])), str(failure.count)]
        for change, failures in kinds.items()
        for failure in list_failures(failures)
    ]
    rows += [
        [
            "slower",
            escape_html(slowdown.cell),
            escape_html(f"{slowdown.figure} {slowdown.before:.3g} → {slowdown.after:.3g}"),
        ]
        for slowdown in comparison.slower
    ]
    intro = f"<p>Compared with {_render_link(url_for(history.previous_name), history.previous_name)}"
    if not rows:
        return render_section("Since the last campaign", f"{intro}: the same failures, and no cell is slower.</p>")
    return render_section(
        "Since the last campaign", f"{intro}:</p>", render_table(("change", "what", "runs or figure"), rows)
    )


def _render_slowest_runs(rows: Sequence[Row], axes: Sequence[str], url_for: Link) -> str:
    """Render a table of the runs that took longest, with their values on `axes`."""
    slowest = sorted(rows, key=lambda row: -row.seconds)[:_MAX_SLOWEST_RUNS]
    cells = [
        [
            _render_link(url_for(row.run), row.seed),
            f"{row.seconds:.1f} s",
            _format_p99(row),
            escape_html(_format_axes(row.cell, axes)),
        ]
        for row in slowest
    ]
    columns = ("seed", "took", "latency, 99 %", "test")
    return render_table(columns[: None if axes else -1], [row[: len(columns) if axes else -1] for row in cells])


def _format_p99(row: Row) -> str:
    p99_ms = row.statistics.p99_ms if row.statistics else None
    return "" if p99_ms is None else f"{p99_ms:.1f} ms"


def _render_flaky_tests(history: CampaignHistory, url_for: Link) -> str:
    """Render a table of the flaky tests in this and other campaigns, most repeated first. Empty if there are none."""
    flaky = sorted((test for test in find_repeated_tests(history.all_rows) if test.flaky), key=lambda test: -test.runs)
    cells = [
        [
            _render_link(url_for(test.example.run), test.seed),
            f"{test.invalid} of {test.runs}",
            escape_html(test.version or "unknown"),
            escape_html(test.cell),
        ]
        for test in flaky[:_MAX_FLAKY_TESTS]
    ]
    return render_table(("seed", "invalid", "system version", "test"), cells) if cells else ""


def _render_list(items: Sequence[str]) -> str:
    return f"<ul>{''.join(f'<li>{escape_html(item)}</li>' for item in items)}</ul>" if items else ""


def _render_link(url: str | None, text: object) -> str:
    """Render a link, or only its text if there is no URL."""
    return escape_html(text) if url is None else f'<a href="{escape_html(url)}">{escape_html(text)}</a>'


def _build_relative_url(history: CampaignHistory, path: str) -> str:
    """Return the relative URL of the page of a run or campaign, or of its directory if it has no page."""
    page = PAGE if (history.campaign.store / path / PAGE).exists() else ""
    return f"../{quote(path)}/{page}"


def _render_matrix(cells: Sequence[Cell], rows: Sequence[Row], url_for: Link) -> str:
    """Render a table with a mark for each run. The axis with the most values forms the rows, the others the columns.

    If that would be too many columns, there is a row for each cell instead.
    """
    varied = _find_varied_axes(cells)
    row_axes = varied[:1]
    column_axes = varied[1:]
    columns = list(dict.fromkeys(_format_axes(cell, column_axes) for cell in cells))
    if len(columns) > _MAX_COLUMNS:
        row_axes = varied
        column_axes = []
        columns = [""]
    runs: defaultdict[tuple[str, str], list[Row]] = defaultdict(list)
    for row in rows:
        runs[_format_axes(row.cell, row_axes), _format_axes(row.cell, column_axes)].append(row)
    planned = {(_format_axes(cell, row_axes), _format_axes(cell, column_axes)) for cell in cells}

    def render(name: str, column: str) -> str:
        if runs[name, column]:
            return _render_cell(runs[name, column], url_for)
        return '<span class="note">no runs</span>' if (name, column) in planned else ""

    lines = [
        [escape_html(name), *(render(name, column) for column in columns)]
        for name in dict.fromkeys(_format_axes(cell, row_axes) for cell in cells)
    ]
    return _LEGEND + render_table(("", *(column or "runs" for column in columns)), lines)


def _find_varied_axes(cells: Sequence[Cell]) -> list[str]:
    """Return the axes that have several values, the one with the most first."""
    values = {
        axis: {_format_axis_value(cell, axis) for cell in cells} for axis in OPTIONS if axis in Cell.__struct_fields__
    }
    return sorted((axis for axis in values if len(values[axis]) > 1), key=lambda axis: -len(values[axis]))


def _format_axes(cell: Cell, axes: Sequence[str]) -> str:
    """Return the values of a cell on these axes, such as `nemesis=kill nodes=5`."""
    return " ".join(f"{axis}={_format_axis_value(cell, axis)}" for axis in axes)


_LEGEND = (
    '<p class="legend marks">'
    + " ".join(f'<span><i class="run {outcome}"></i> {outcome}</span>' for outcome in reversed(OUTCOMES_BY_SEVERITY))
    + "</p>"
)


def _format_axis_value(cell: Cell, axis: str) -> str:
    value = hide_option(axis, getattr(cell, axis))
    return "default" if value in (None, UNSET) else format_value(value)


def _render_cell(rows: Sequence[Row], url_for: Link) -> str:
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
    return f'{_render_marks(shown, url_for)}<span class="note">{escape_html(summary)}</span>'


def _render_marks(rows: Iterable[Row], url_for: Link) -> str:
    """Return a mark for each run, which links to its page."""
    return f'<div class="runs">{"".join(_render_mark(row, url_for) for row in rows)}</div>'


def _render_mark(row: Row, url_for: Link) -> str:
    """Render a run as an empty link that is styled by its verdict."""
    name = escape_html(f"{row.verdict}: seed {row.seed}, {row.cell}")
    target = _render_target(url_for(row.run))
    return f'<a class="run {row.verdict.value}" {target} title="{name}" aria-label="{name}"></a>'


def _render_target(url: str | None) -> str:
    """Return the attribute that makes a mark a link. Without a URL the mark is an image, so that its label is read."""
    return 'role="img"' if url is None else f'href="{escape_html(url)}"'


def _render_trend(campaigns: Sequence[CampaignCounts], current: str, url_for: Link) -> str:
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
    first = _format_start_time(shown[0])
    last = _format_start_time(shown[-1])
    return (
        '<p class="legend">Invalid runs are above the line, and runs without a verdict are below it. '
        f"A dot means that there were neither. From {escape_html(first)} to {escape_html(last)}.</p>"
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
    url_for: Link,
) -> str:
    """Render the bar of one campaign as SVG. `base` is the y coordinate of the axis, and `scale` the height per run.

    `x` and `step` are its left edge and width. `counts` are the numbers of invalid runs and of runs without a verdict.
    """
    invalid, no_verdict = counts
    width = step * 0.7
    middle = x + step / 2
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
    target = _render_target(url_for(campaign.name))
    return f'<a {target} aria-label="{name}"{mark}><title>{name}</title>{"".join(parts)}</a>'


def _format_start_time(campaign: CampaignCounts) -> str:
    return datetime.fromtimestamp(campaign.began).strftime("%Y-%m-%d %H:%M")
