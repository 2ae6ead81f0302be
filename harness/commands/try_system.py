"""`splitbrain try`: ten seconds that show what is right about a new adapter, and what to change."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from inspect import Parameter
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, Any

from click.exceptions import Exit

from splitbrain.harness import exit_codes
from splitbrain.harness import options as options_table
from splitbrain.harness.commands.console.arguments import Argument, Flag
from splitbrain.harness.commands.console.parameters import expanded, one_value_each
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.commands.run_common import clean_up_dead_runs, enter_namespace
from splitbrain.harness.environments import AUTO, ENVIRONMENTS
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.options import Options
from splitbrain.harness.run import choose_environment
from splitbrain.harness.run.compose import ignore_proxies
from splitbrain.harness.smoke_test.runner import Finding, Outcome, run_smoke_test
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.test import define

_LEFT_OUT = ("system", "mutant", "nemesis", "concurrency", "rate", "interval", "time_limit", "clock")
"""Options of a run that make no difference to an adapter."""
_NODES = 3
_CLIENTS = 6
"""So many that several write to the same key."""
_NAME_WIDTH = 10


def _parameters() -> Mapping[str, Parameter]:
    """Return the options of `splitbrain run` that a trial has as well."""
    shared = {name: parameter for name, parameter in one_value_each().items() if name not in _LEFT_OUT}
    return {**shared, "nodes": shared["nodes"].replace(default=_NODES)}


@expanded(_parameters())
def try_command(
    options: dict[str, Any],
    *,
    system: Annotated[str, Argument(help="Your class, as kv.py or package.module:Class.", metavar="SYSTEM")],
    json: Annotated[bool, Flag("--json", help="Print only the findings, as one JSON object.")] = False,
) -> None:
    """Try a class of your own: does it start its nodes, talk to them, and let them be broken?

    Exits with 0 if all is right, 1 if something is to be changed, 2 if something could not be tried.
    """
    environment = _environment(options["env"], SYSTEMS.find(system).image is not None)
    given = Options(**{**options, "env": environment, "system": system, "nemesis": "none", "concurrency": _CLIENTS})
    test = define(given, seed=1)
    choose_environment.require_possible(test)
    terminal = Terminal(json)
    clean_up_dead_runs(terminal)
    enter_namespace(environment)
    ignore_proxies()
    kind = SYSTEMS.find(system)
    if not json:
        terminal.lines([f"{kind.name} with {len(test.nodes)} nodes, {test.workload}, environment {environment}"])

    def tell(finding: Finding) -> None:
        if not json:
            mark = f"{finding.outcome.label}: "
            terminal.lines([f"{finding.step:{_NAME_WIDTH}} {mark}{finding.sentence}"])

    with TemporaryDirectory(prefix="splitbrain-try-") as scratch:
        directory = RunDirectory(Path(scratch), Path(scratch))
        adapter = kind(tuning=kind.parse_tuning(test.tuning))
        found = run_smoke_test(
            test,
            choose_environment.create_environment(test, adapter, directory.path, terminal.say),
            adapter,
            directory,
            tell,
        )
    code = _code(found)
    if json:
        terminal.document({"system": kind.name, "right": code == exit_codes.VALID, "steps": found})
    else:
        shared = ("env", "nodes", "workload", "system", "tuning")
        words = options_table.words({name: getattr(given, name) for name in shared})
        terminal.lines([_conclusion(found, shlex.join(["splitbrain", "run", *words]))])
    raise Exit(code)


def _environment(name: str, has_image: bool) -> str:
    """Return the environment to use: by default the one that starts soonest. Raises `UsageError`."""
    if name == SimEnvironment.name:
        raise UsageError("--env sim: a trial needs real nodes; use local or docker")
    if name != AUTO:
        return choose_environment.choose(name)[0]
    candidates = ("docker", "local") if has_image else ("local", "docker")
    reasons = {one: choose_environment.why_unavailable(ENVIRONMENTS[one]) for one in candidates}
    for one, reason in reasons.items():
        if reason is None:
            return one
    raise UsageError(f"a trial needs real nodes: {'; '.join(f'no {one}: {reason}' for one, reason in reasons.items())}")


def _code(found: Sequence[Finding]) -> int:
    outcomes = {finding.outcome for finding in found}
    if Outcome.CHANGE in outcomes:
        return exit_codes.INVALID
    return exit_codes.UNKNOWN if Outcome.UNTRIED in outcomes else exit_codes.VALID


def _conclusion(found: Sequence[Finding], run: str) -> str:
    """Return the last line: what to do now."""
    for outcome, what in ((Outcome.CHANGE, "failed steps"), (Outcome.UNTRIED, "skipped steps")):
        if steps := [finding.step for finding in found if finding.outcome is outcome]:
            return f"{what}: {', '.join(steps)}"
    return f"all steps passed; to test with faults: {run}"
