"""The morning report: what a campaign found, compared with earlier ones, in Markdown."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.campaign.compare import compare, count_flaky
from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.gate import FailureGroup
from splitbrain.harness.catalogue import index as catalogue
from splitbrain.harness.catalogue.row import Row, counts_of
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.escape import markdown as escape
from splitbrain.harness.report.campaign_history import look_back, since
from splitbrain.harness.report.campaign_page import campaign_page
from splitbrain.harness.report.markdown import changes, failure_table, section
from splitbrain.harness.store import replace_file


def write_morning_report(campaign: CampaignDirectory) -> None:
    """Write `report.md` and `report.html` for a finished campaign, from its rows and those of earlier campaigns."""
    with catalogue.opened(campaign.store) as known:
        known.refresh()
        night = look_back(campaign, known)
    text = morning_report(campaign.name, night.found.rows, night.previous, night.history, night.found.planned.missing)
    for path, content in ((campaign.report, text), (campaign.page, campaign_page(night))):
        try:
            replace_file(path, content.encode(errors="backslashreplace"))
        except OSError as error:
            raise EnvironmentFailure(f"{path} cannot be written: {error.strerror}") from error


def morning_report(
    name: str, rows: Sequence[Row], previous: Sequence[Row], history: Sequence[Row], missing: Sequence[str] = ()
) -> str:
    """Return the report on a campaign's rows.

    `previous` are the rows of the campaign before it; `history` are all rows of the store, these included. A failure is
    known if any earlier row has it.
    """
    began = min((row.began for row in rows), default=0.0)
    since_ever = compare([row for row in history if row.began < began], rows)
    counts = ", ".join(f"{count} {kind}" for kind, count in counts_of(rows).items())
    tested = ", ".join(dict.fromkeys(row.cell.tested for row in rows)) or "nothing"
    lines = [f"# {escape(name)}", "", f"{len(rows)} runs: {counts}. Tested: {escape(tested)}.", ""]
    lines += section("Missing", [f"- {escape(one)}" for one in missing]) if missing else []
    lines += _failures("New failures", since_ever.new, history) or ["No new failure.", ""]
    lines += _failures("Known failures", since_ever.known, history)
    lines += changes(compare(previous, rows))
    flaky, repeated = count_flaky(history)
    share = f" ({100 * flaky / repeated:.1f} %)" if repeated else ""
    lines += section("Flaky", [f"{flaky} of {repeated} repeated runs had a different verdict{share}."])
    return "\n".join(lines)


def _failures(title: str, failures: Sequence[FailureGroup], history: Sequence[Row]) -> list[str]:
    return section(title, failure_table(failures, [since(one, history) for one in failures])) if failures else []
