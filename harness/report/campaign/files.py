"""Write the reports of a campaign, and render its Markdown report, with a comparison to earlier campaigns."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from splitbrain.harness.campaign.coverage import measure_coverage
from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.gate.compare import compare_campaigns
from splitbrain.harness.campaign.gate.failures import ListedFailure, count_flaky
from splitbrain.harness.campaign.warnings import group_warnings
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.report.campaign.earlier import (
    CampaignHistory,
    describe_first_bad_version,
    load_campaign_history,
)
from splitbrain.harness.report.campaign.markdown import (
    render_changes,
    render_failure_table,
    render_section,
    render_table,
    render_warnings,
)
from splitbrain.harness.report.campaign.page import render_campaign_page
from splitbrain.harness.report.campaign.text import describe_versions
from splitbrain.harness.report.coverage import build_coverage_tables, describe_campaign_coverage, format_notes
from splitbrain.harness.report.stored_runs import read_drawn_settings
from splitbrain.harness.safety.escape import markdown as escape
from splitbrain.harness.store import replace_file
from splitbrain.harness.stored_runs import catalogue as catalogue
from splitbrain.harness.stored_runs.row import Row, count_outcomes


def write_campaign_reports(campaign: CampaignDirectory) -> None:
    """Write `report.md` and `report.html` for a campaign, from its rows and those of earlier campaigns."""
    history = _load_history(campaign)
    rows = history.completeness.rows
    missing = history.completeness.planned.gaps
    text = render_campaign_report(campaign.name, rows, history.previous_rows, history.all_rows, missing, campaign.store)
    for path, content in ((campaign.report, text), (campaign.page, render_campaign_page(history))):
        try:
            replace_file(path, content.encode(errors="backslashreplace"))
        except OSError as error:
            raise EnvironmentFailure(f"{path} cannot be written: {error.strerror}") from error


def render_standalone_page(campaign: CampaignDirectory) -> str:
    """Render the campaign's page for readers who do not have its store."""
    return render_campaign_page(_load_history(campaign), is_standalone=True)


def _load_history(campaign: CampaignDirectory) -> CampaignHistory:
    with catalogue.open_catalogue(campaign.store) as index:
        index.refresh()
        return load_campaign_history(campaign, index)


def render_campaign_report(
    name: str,
    rows: Sequence[Row],
    previous: Sequence[Row],
    history: Sequence[Row],
    missing: Sequence[str] = (),
    store: Path | None = None,
) -> str:
    """Render the Markdown report on a campaign's rows.

    `previous` has the rows of the preceding campaign. `history` has the store's rows in the cells of both campaigns,
    including `rows`. A failure is known if any earlier row in `history` has it. `store` has the drawn settings.
    """
    began = min((row.began for row in rows), default=0.0)
    comparison = compare_campaigns([row for row in history if row.began < began], rows)
    counts = ", ".join(f"{count} {kind}" for kind, count in count_outcomes(rows).items())
    tested = ", ".join(dict.fromkeys(row.cell.tested for row in rows)) or "nothing"
    lines = [f"# {escape(name)}", "", f"{len(rows)} runs: {counts}. Tested: {escape(tested)}.", ""]
    lines += [escape(describe_versions(rows)), ""]
    coverage = measure_coverage(rows)
    lines += [line for note in format_notes(describe_campaign_coverage(coverage)) for line in (escape(note), "")]
    if missing:
        lines += render_section("Missing", [f"- {escape(message)}" for message in missing])
    columns: dict[str, Callable[[ListedFailure], str]] = {
        "first bad version": lambda failure: describe_first_bad_version(failure, history),
        "drawn settings": lambda failure: read_drawn_settings(store, failure.example) if store else "",
    }
    new, known = (render_failure_table(failures, columns) for failures in (comparison.new, comparison.known))
    lines += render_section("New failures", new) if comparison.new else ["No new failure.", ""]
    if comparison.known:
        lines += render_section("Known failures", known)
    lines += render_warnings(group_warnings(rows))
    lines += render_changes(compare_campaigns(previous, rows))
    flaky, repeated = count_flaky(history)
    if repeated:
        share = f"{100 * flaky / repeated:.1f} %"
        lines += render_section("Flaky", [f"{flaky} of {repeated} repeated runs had a different verdict ({share})."])
    for table in build_coverage_tables(coverage):
        lines += render_section(escape(table.title), render_table(table.columns, table.rows))
    return "\n".join(lines)
