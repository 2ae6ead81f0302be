"""`splitbrain compare`: list what changed from one campaign to another."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
from click.exceptions import Exit

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag, StoreFlag
from splitbrain.harness.errors import INVALID, UNKNOWN, VALID
from splitbrain.harness.safety.escape import short

if TYPE_CHECKING:  # otherwise imported inside functions, so that `--help` is fast
    from splitbrain.harness.campaign.completeness import Completeness


def compare_command(
    before: Annotated[
        str,
        Argument(help="A campaign's directory or name. A plan's name or file stands for the plan's newest campaign."),
    ],
    after: Annotated[str, Argument(help="The later campaign, named in the same way.")],
    store: StoreFlag = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only the comparison, as a JSON object.")] = False,
) -> None:
    """Compare two campaigns, and list new failures, resolved failures and performance regressions in Markdown.

        splitbrain compare before-the-fix after-the-fix

    A combination of options has a regression if the median of its runs' latency or recovery time has grown by more than
    a quarter.

    Exits with 1 if there is a new failure. Otherwise it exits with 2 if either campaign is incomplete or has no run
    that is valid or invalid, and else with 0.
    """
    from splitbrain.harness.campaign.completeness import check_completeness
    from splitbrain.harness.campaign.find import find_campaign
    from splitbrain.harness.campaign.gate.compare import compare_campaigns
    from splitbrain.harness.report.campaign.markdown import render_comparison

    first = find_campaign(store, before)
    second = find_campaign(store, after)
    terminal = Terminal(json)
    old = check_completeness(first)
    new = check_completeness(second)
    comparison = compare_campaigns(old.rows, new.rows)
    missing = [
        f"{campaign.name}: {line}"
        for campaign, completeness in ((first, old), (second, new))
        for line in _describe_missing_results(completeness)
    ]
    for line in missing:
        terminal.say(f"missing: {short(line)}")
    if json:
        campaigns = {"before": str(first.path), "after": str(second.path)}
        terminal.document({**campaigns, **msgspec.to_builtins(comparison), "missing": missing})
    else:
        terminal.lines(render_comparison(first.name, second.name, comparison).splitlines())
    if comparison.new:
        raise Exit(INVALID)
    raise Exit(UNKNOWN if missing else VALID)


def _describe_missing_results(completeness: Completeness) -> Iterator[str]:
    """Yield each reason why the campaign's results are incomplete."""
    yield from completeness.planned.missing
    if not completeness.planned.finished:
        yield "it has not ended"
    if not any(row.verdict.conclusive for row in completeness.rows):
        yield "no run was valid or invalid"
