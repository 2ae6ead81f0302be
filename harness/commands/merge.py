"""`splitbrain merge`: merge the shards of a campaign."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated

from click.exceptions import Exit

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag


def merge_command(
    shards: Annotated[list[Path], Argument(help="The directories of the shards.")],
    store: Annotated[Path, Flag(metavar="DIR", help="The store in which the merged campaign is created.")] = Path(
        "store"
    ),
    json: Annotated[bool, Flag("--json", help="Print only the summary, as a JSON object.")] = False,
) -> None:
    """Merge the shards of a campaign, which `splitbrain campaign --shard` has run, into one campaign.

        splitbrain merge one/wide-* two/wide-* --store whole

    If a shard is missing, the command names it, and the campaign cannot be valid. If two directories contain the same
    run, the worse outcome counts. A merged campaign cannot be resumed, so resume the shards and merge them again.

    Exits with 0 if the merged campaign is valid, with 1 if it is invalid, and with 2 if its verdict is unknown.
    """
    from splitbrain.harness.campaign.find import find_campaign
    from splitbrain.harness.campaign.merge import find_missing_shards, merge_shards
    from splitbrain.harness.report.campaign.files import write_campaign_reports
    from splitbrain.harness.report.campaign.text import format_verdict_line, render_summary

    directories = [find_campaign(store, str(path)) for path in shards]
    terminal = Terminal(json)
    if missing := find_missing_shards(directories):
        terminal.say(f"shards missing: {', '.join(map(str, missing))}")
    merged, summary = merge_shards(directories, store, time.time())
    terminal.best_effort("the campaign report", lambda: write_campaign_reports(merged))
    if json:
        terminal.document(summary)
    else:
        terminal.lines(render_summary(summary))
        terminal.verdict(summary.verdict, format_verdict_line(summary))
    raise Exit(summary.verdict.exit_code)
