"""`splitbrain run`: one test, from the options of the command line to an exit code."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Annotated, Any

from click.exceptions import Exit

from splitbrain.harness.commands.console.execution import execute, print_failure, print_results
from splitbrain.harness.commands.console.flags import ComposeFlag, option_parameters, select_given, with_parameters
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.commands.console.preparation import clean_up_dead_runs, enter_namespace
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.scenario_file import load_scenario, refuse_replaced_options
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run.environment import choose, require_possible
from splitbrain.harness.store import claim_directory, create_run_directory
from splitbrain.harness.systems import choose_system


@with_parameters(option_parameters())
def run_command(
    options: dict[str, Any],
    *,
    compose: ComposeFlag = None,
    scenario: Annotated[
        Path | None,
        Flag(metavar="FILE", help="Instead of random faults, repeat the scenario in this file until a round fails."),
    ] = None,
    seed: Annotated[int | None, Flag(help="The random seed; chosen at random by default.")] = None,
    store: Annotated[Path, Flag(help="The directory where runs are stored.")] = Path("store"),
    directory: Annotated[Path | None, Flag(help="Save the run in this directory instead of STORE/NAME/TIME.")] = None,
    json: Annotated[bool, Flag("--json", help="Print only the results, as one JSON object.")] = False,
) -> None:
    """Run one test: start a cluster, inject faults while clients run a workload, and check the history.

    Exits with 0 if every check passes (valid), 1 if any fails (invalid), 2 if the result is unknown.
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
