"""`splitbrain demo`: show that a correct Raft passes and that a mutant of it is caught."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from click.exceptions import Exit

from splitbrain.checkers.result import Verdict
from splitbrain.harness.commands.console.execution import execute, print_results
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag, StoreFlag
from splitbrain.harness.commands.console.preparation import clean_up_dead_runs, enter_namespace
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.errors import INVALID, VALID
from splitbrain.harness.run.environment import choose
from splitbrain.harness.store import create_run_directory

MUTANT = "Q1"


def demo_command(
    env: Annotated[
        str,
        Flag(
            metavar="ENV",
            help="Where nodes run: docker, local or sim. With auto, splitbrain takes the first that works here.",
        ),
    ] = "auto",
    time_limit: Annotated[
        float, Flag(metavar="SECONDS", help="For how long clients work in each test while faults are injected.")
    ] = 45.0,
    seed: Annotated[int, Flag(help="The random seed.")] = 7,
    store: StoreFlag = Path("store"),
) -> None:
    """Test a correct Raft, and then a Raft with a deliberate bug, under partitions, clock skew, kills and pauses.

        splitbrain demo --env sim

    Exits with 0 if the first run is valid and the second run is invalid, and otherwise with 1.
    """
    terminal = Terminal()
    environment, reason = choose(env)
    terminal.say(f"environment {environment}: {reason}")
    if environment == "docker":
        terminal.say("the first run builds an image for the nodes, which takes one to two minutes")
    clean_up_dead_runs(terminal)
    enter_namespace(environment)
    verdicts = []
    for mutant, title in (
        (None, "a correct Raft"),
        (MUTANT, "a Raft with a bug: the leader serves reads without contacting a quorum"),
    ):
        terminal.lines([f"== {title}"])
        test = define(Options(env=environment, time_limit=time_limit, mutant=mutant), seed)
        directory = create_run_directory(store, test.name, say=terminal.say)
        results = execute(test, directory, terminal)
        print_results(test, results, directory, terminal)
        verdicts.append(results.verdict)
    as_expected = verdicts == [Verdict.VALID, Verdict.INVALID]
    terminal.lines(["", f"expected valid, then invalid; found {verdicts[0]}, then {verdicts[1]}"])
    raise Exit(VALID if as_expected else INVALID)
