"""`splitbrain gate`: decide whether a campaign passes."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated, Any

import msgspec
from click.exceptions import Exit

from splitbrain.harness.commands.console.arguments import Argument, Flag
from splitbrain.harness.commands.console.parameters import expanded, fields_of
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.commands.gate_options import GateOptions, Judge, print_decision


@expanded(fields_of(GateOptions))
def gate_command(
    given: dict[str, Any],
    *,
    campaign: Annotated[str, Argument(help="A campaign or a plan, by name or path.")],
    store: Annotated[Path, Flag(help="The directory of all runs.")] = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only the decision, as a JSON object.")] = False,
) -> None:
    """Decide whether a campaign passes: exit with 0 if it does, 1 if a check fails, 2 if evidence is missing.

    A name or a plan stands for its newest campaign, which must have tested what the plan says. To judge a campaign as
    soon as it has run, use `splitbrain campaign --gate`.
    """
    from splitbrain.harness.campaign.find import find_campaign_for_gate

    options = GateOptions(**given)
    terminal = Terminal(json)
    judge = Judge(options, terminal)
    judge.remove_reports()
    found, gate = find_campaign_for_gate(store, campaign, options.settings, time.time())
    made = judge.decide(found, gate)
    if json:
        terminal.document({"campaign": str(found.path), **msgspec.to_builtins(made.decision)})
    else:
        print_decision(made, terminal)
    judge.report(made)
    raise Exit(made.decision.verdict.exit_code)
