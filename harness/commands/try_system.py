"""`splitbrain try`: a ten-second smoke test of a system adapter."""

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
from splitbrain.harness.commands.console.click_from_signature import Argument, Flag
from splitbrain.harness.commands.console.flags_from_option_table import option_parameters, with_parameters
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.commands.execute_and_print import clean_up_dead_runs, enter_namespace
from splitbrain.harness.environments import AUTO, ENVIRONMENTS
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.options import Options
from splitbrain.harness.run import choose_environment
from splitbrain.harness.run.build_and_run import ignore_proxies
from splitbrain.harness.smoke_test.runner import Finding, Outcome, run_smoke_test
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.test import define

_EXCLUDED_OPTIONS = ("system", "mutant", "nemesis", "concurrency", "rate", "interval", "time_limit", "clock")
"""The options of `splitbrain run` that are irrelevant to a smoke test."""
_NODES = 3
_CLIENTS = 6
"""Enough clients that several write to the same key."""
_NAME_WIDTH = 10


def _select_shared_parameters() -> Mapping[str, Parameter]:
    """Return the options of `splitbrain run` that also apply to a smoke test, with fewer nodes by default."""
    shared = {name: parameter for name, parameter in option_parameters().items() if name not in _EXCLUDED_OPTIONS}
    return {**shared, "nodes": shared["nodes"].replace(default=_NODES)}


@with_parameters(_select_shared_parameters())
def try_command(
    options: dict[str, Any],
    *,
    system: Annotated[str, Argument(help="The adapter, as kv.py or package.module:Class.", metavar="SYSTEM")],
    json: Annotated[bool, Flag("--json", help="Print only the findings, as one JSON object.")] = False,
) -> None:
    """Smoke-test a system adapter: check that its nodes start, serve clients, and can have faults injected.

    Exits with 0 if all steps pass, 1 if a step fails, 2 if a step was skipped.
    """
    environment = _choose_real_environment(options["env"], SYSTEMS.find(system).image is not None)
    test_options = Options(
        **{**options, "env": environment, "system": system, "nemesis": "none", "concurrency": _CLIENTS}
    )
    test = define(test_options, seed=1)
    choose_environment.require_possible(test)
    terminal = Terminal(json)
    clean_up_dead_runs(terminal)
    enter_namespace(environment)
    ignore_proxies()
    system_class = SYSTEMS.find(system)
    if not json:
        terminal.lines(
            [f"{system_class.name} with {len(test.nodes)} nodes, {test.workload}, environment {environment}"]
        )

    def print_finding(finding: Finding) -> None:
        if not json:
            mark = f"{finding.outcome.label}: "
            terminal.lines([f"{finding.step:{_NAME_WIDTH}} {mark}{finding.sentence}"])

    with TemporaryDirectory(prefix="splitbrain-try-") as scratch:
        directory = RunDirectory(Path(scratch), Path(scratch))
        adapter = system_class(tuning=system_class.parse_tuning(test.tuning))
        findings = run_smoke_test(
            test,
            choose_environment.create_environment(test, adapter, directory.path, terminal.say),
            adapter,
            directory,
            print_finding,
        )
    code = _choose_exit_code(findings)
    if json:
        terminal.document({"system": system_class.name, "right": code == exit_codes.VALID, "steps": findings})
    else:
        shared = ("env", "nodes", "workload", "system", "tuning")
        words = options_table.to_arguments({name: getattr(test_options, name) for name in shared})
        terminal.lines([_format_conclusion(findings, shlex.join(["splitbrain", "run", *words]))])
    raise Exit(code)


def _choose_real_environment(name: str, has_image: bool) -> str:
    """Return the environment to use: by default the one that starts soonest. Raises `UsageError`.

    With `has_image`, the default is Docker if it is available.
    """
    if name == SimEnvironment.name:
        raise UsageError("--env sim: a smoke test needs real nodes; use local or docker")
    if name != AUTO:
        return choose_environment.choose(name)[0]
    candidates = ("docker", "local") if has_image else ("local", "docker")
    reasons = {candidate: choose_environment.why_unavailable(ENVIRONMENTS[candidate]) for candidate in candidates}
    for candidate, reason in reasons.items():
        if reason is None:
            return candidate
    details = "; ".join(f"no {candidate}: {reason}" for candidate, reason in reasons.items())
    raise UsageError(f"a smoke test needs real nodes: {details}")


def _choose_exit_code(findings: Sequence[Finding]) -> int:
    """Return the exit code: invalid if a step failed, else unknown if a step was skipped, else valid."""
    outcomes = {finding.outcome for finding in findings}
    if Outcome.CHANGE in outcomes:
        return exit_codes.INVALID
    return exit_codes.UNKNOWN if Outcome.UNTRIED in outcomes else exit_codes.VALID


def _format_conclusion(findings: Sequence[Finding], run: str) -> str:
    """Return the last line of output: the failed or skipped steps, or the command to run next."""
    for outcome, label in ((Outcome.CHANGE, "failed steps"), (Outcome.UNTRIED, "skipped steps")):
        if steps := [finding.step for finding in findings if finding.outcome is outcome]:
            return f"{label}: {', '.join(steps)}"
    return f"all steps passed; to test with faults: {run}"
