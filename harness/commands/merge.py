"""`splitbrain merge`: merge the shards of a campaign."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated

from click.exceptions import Exit

from splitbrain.harness.commands.console.arguments import Argument, Flag
from splitbrain.harness.commands.console.terminal import Terminal


def merge_command(
    shards: Annotated[list[Path], Argument(help="The directories of the shards.")],
    store: Annotated[Path, Flag(help="The directory for the merged campaign.")] = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only the summary, as a JSON object.")] = False,
) -> None:
    """Merge the shards of a campaign into one. Exits with its verdict: invalid over unknown over valid."""
    from splitbrain.harness.campaign.find import find_campaign
    from splitbrain.harness.campaign.merge import find_missing_shards, merge_shards
    from splitbrain.harness.report.campaign_summary import write_campaign_reports
    from splitbrain.harness.report.campaign_text import format_verdict_line, render_summary

    found = [find_campaign(store, str(path)) for path in shards]
    terminal = Terminal(json)
    if absent := find_missing_shards(found):
        terminal.say(f"shards missing: {', '.join(map(str, absent))}")
    merged, summary = merge_shards(found, store, time.time())
    terminal.best_effort("the morning report", lambda: write_campaign_reports(merged))
    if json:
        terminal.document(summary)
    else:
        terminal.lines(render_summary(summary))
        terminal.verdict(summary.verdict, format_verdict_line(summary))
    raise Exit(summary.verdict.exit_code)
