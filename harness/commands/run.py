"""`splitbrain run`: one test, from the options of the command line to an exit code."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Annotated, Any

from click.exceptions import Exit

from splitbrain.harness.commands.console.execution import execute, print_failure, print_results
from splitbrain.harness.commands.console.flags import ComposeFlag, option_parameters, select_given, with_parameters
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag, StoreFlag
from splitbrain.harness.commands.console.preparation import clean_up_dead_runs, enter_namespace
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.scenario_file import load_scenario, refuse_replaced_options
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run.environment import choose, require_possible
from splitbrain.harness.store import claim_directory, create_run_directory
from splitbrain.harness.systems import choose_system

_ScenarioFlag = Annotated[
    Path | None,
    Flag(
        metavar="FILE",
        group=Group.FAULTS,
        help="Instead of injecting random faults, play the scenario in this file in rounds, until a round fails.",
    ),
]
_SeedFlag = Annotated[
    int | None,
    Flag(
        group=Group.COMMON,
        help="The seed, which is random by default. In sim and vm, the seed determines the whole run. Elsewhere "
        "it determines the schedule of faults, but not the exact timing.",
    ),
]
_DirectoryFlag = Annotated[
    Path | None,
    Flag(metavar="DIR", group=Group.OUTPUT, help="Save the run in this directory instead of STORE/NAME/TIME."),
]
_JsonFlag = Annotated[bool, Flag("--json", group=Group.OUTPUT, help="Print only the results, as one JSON object.")]


@with_parameters(option_parameters())
def run_command(
    options: dict[str, Any],
    *,
    compose: ComposeFlag = None,
    scenario: _ScenarioFlag = None,
    seed: _SeedFlag = None,
    store: StoreFlag = Path("store"),
    directory: _DirectoryFlag = None,
    json: _JsonFlag = False,
) -> None:
    """Run one test: start a cluster, inject faults while clients run a workload, and check the history.

        splitbrain run --env sim --time-limit 10 --seed 7
        splitbrain run --system kv_adapter.py --env local --nodes 3 --nemesis explore

    Exits with 0 if every check passes (valid), with 1 if a check fails (invalid), and with 2 if the verdict is unknown.

    With --nemesis explore, the seed's profile may change --rate, --concurrency and --time-limit, unless you give them.

    The run's directory in the store holds the history, the results and each node's log. The link STORE/latest points to
    the run that finished last.

    If you repeat --nemesis or --tuning, the values add up. Any other repeated option except --compose takes its last
    value, and a notice says so.
    """
    steps = None
    given = select_given(options)
    if (system := choose_system(given.get("system"), compose)) is not None:
        options["system"] = given["system"] = system
    if scenario is not None:
        refuse_replaced_options(given)
        steps, merged = load_scenario(scenario, given)
        options = {**options, **merged}
    environment, reason = choose(options["env"])
    test_options = Options(**{**options, "env": environment})
    seed = random.SystemRandom().randrange(1 << 31) if seed is None else seed
    terminal = Terminal(json)
    test = define(test_options, seed, scenario=steps, given=given, say=terminal.say)
    require_possible(test)
    if options["env"] != environment:
        terminal.say(f"environment {environment}: {reason}")
    clean_up_dead_runs(terminal)
    enter_namespace(environment)
    run_directory = (
        create_run_directory(store, test.name, say=terminal.say)
        if directory is None
        else claim_directory(store, directory)
    )
    try:
        results = execute(test, run_directory, terminal)
    except EnvironmentFailure as failure:
        print_failure(failure, run_directory, terminal)
        raise
    print_results(test, results, run_directory, terminal)
    raise Exit(results.verdict.exit_code)
