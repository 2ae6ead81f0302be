"""`splitbrain gate`: decide whether a campaign passes."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated, Any

import msgspec
from click.exceptions import Exit

from splitbrain.harness.commands.console.click_from_signature import Argument, Flag
from splitbrain.harness.commands.console.flags_from_option_table import dataclass_parameters, with_parameters
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.gate_options_and_runner import GateOptions, GateRunner, print_decision


@with_parameters(dataclass_parameters(GateOptions))
def gate_command(
    flag_values: dict[str, Any],
    *,
    campaign: Annotated[str, Argument(help="A campaign or a plan, by name or path.")],
    store: Annotated[Path, Flag(help="The directory where runs are stored.")] = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only the decision, as a JSON object.")] = False,
) -> None:
    """Decide whether a campaign passes, for use in CI.

    Exits with 0 if the campaign passes, 1 if it fails a condition of the gate, 2 if its runs prove too little to
    decide.

    To select a plan's newest campaign, give the plan's name or its file as CAMPAIGN. The command rejects a plan file
    whose options or seeds differ from those that the campaign ran with.

    To apply the gate as soon as a campaign ends, use `splitbrain campaign --gate`.
    """
    from splitbrain.harness.campaign.find_campaign import find_campaign_for_gate

    options = GateOptions(**flag_values)
    terminal = Terminal(json)
    gate_runner = GateRunner(options, terminal)
    gate_runner.remove_reports()
    directory, gate = find_campaign_for_gate(store, campaign, options.settings, time.time())
    result = gate_runner.decide(directory, gate)
    if json:
        terminal.document({"campaign": str(directory.path), **msgspec.to_builtins(result.decision)})
    else:
        print_decision(result, terminal)
    gate_runner.report(result)
    raise Exit(result.decision.verdict.exit_code)
