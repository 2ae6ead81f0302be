"""`splitbrain try`: a short smoke test of a system adapter."""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Callable, Mapping, Sequence
from inspect import Parameter
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

from click.exceptions import Exit

from splitbrain.checkers.history.display import pluralize
from splitbrain.harness.commands.console.flags import ComposeFlag, option_parameters, select_given, with_parameters
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag
from splitbrain.harness.commands.console.preparation import clean_up_dead_runs, enter_namespace
from splitbrain.harness.definition import options as options_table
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments import AUTO, ENVIRONMENTS
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import INVALID, UNKNOWN, VALID, EnvironmentFailure, UsageError
from splitbrain.harness.nodes.proxies import ignore_proxies
from splitbrain.harness.nodes.variables import PASS_HINT
from splitbrain.harness.run.environment import choose, create_environment, require_possible, why_unavailable
from splitbrain.harness.run.launch import settle_timeouts
from splitbrain.harness.run.secrets import RunSecrets
from splitbrain.harness.run.wrapper import unwrap
from splitbrain.harness.smoke_test.runner import STEPS, Finding, Step, StepOutcome, run_smoke_test
from splitbrain.harness.smoke_test.stress import StressStep
from splitbrain.harness.store import CLIENT_LOG, HELPER_LOGS, HISTORY, RunDirectory
from splitbrain.harness.systems import SYSTEMS, choose_system
from splitbrain.harness.systems.base import System, has_built_in_nodes
from splitbrain.harness.systems.support import declares, find_client_command

if TYPE_CHECKING:
    from splitbrain.harness.smoke_test.project import Section

_EXCLUDED_OPTIONS = (
    *("system", "mutant", "nemesis", "concurrency", "rate"),
    *("interval", "time_limit", "clock", "drop_data", "preload", "look_for", "closing_faults", "fail_fast"),
)
"""The options of `splitbrain run` that are irrelevant to a smoke test."""
_NODES = 3
_CLIENTS = 6
"""Enough clients that several write to the same key."""
_NAME_WIDTH = 10

_EnvFlag = Annotated[
    str | None,
    Flag(
        metavar="ENV",
        group=Group.COMMON,
        help="Where nodes run: local, docker, ssh, attach, or sim for a Python program. With auto, splitbrain "
        "prefers local, unless the system has its own image or is a Compose project.",
    ),
]


class _Outcome(NamedTuple):
    """What a smoke test has found."""

    findings: Sequence[Finding]
    kept: Sequence[Path]
    """The copies of the logs and the history of each cluster on which a step failed."""
    section: Section | None
    is_formed: bool


def _select_shared_parameters() -> Mapping[str, Parameter]:
    """Return the options of `splitbrain run` that also apply to a smoke test, with fewer nodes by default."""
    shared = {name: parameter for name, parameter in option_parameters().items() if name not in _EXCLUDED_OPTIONS}
    return {
        **shared,
        "env": shared["env"].replace(annotation=_EnvFlag),
        "nodes": shared["nodes"].replace(default=_NODES),
    }


@with_parameters(_select_shared_parameters())
def try_command(
    options: dict[str, Any],
    *,
    system: Annotated[
        str | None,
        Argument(
            metavar="[SYSTEM]",
            help="Your adapter, as kv.py or package.module:Class, or a name from `splitbrain systems`.",
        ),
    ] = None,
    compose: ComposeFlag = None,
    json: Annotated[
        bool, Flag("--json", group=Group.OUTPUT, help="Print only the findings, as one JSON object.")
    ] = False,
) -> None:
    """Smoke-test an adapter or a Compose project: check that its nodes start, serve clients and accept faults.

        splitbrain try kv_adapter.py
        splitbrain try --compose docker-compose.yml

    If a step fails, the command keeps the nodes' logs and the clients' history, and prints their paths. A node that
    listens on the wrong port looks as if it is still starting, so a short --startup-timeout finds such mistakes sooner.

    With --compose, the command also prints the complete section x-splitbrain. For that, the section needs only the key
    `nodes`.

    Exits with 0 if all steps pass, with 1 if a step fails, and with 2 if a step was skipped.
    """
    if (system := choose_system(system, compose)) is None:
        raise UsageError("Missing argument 'SYSTEM': name an adapter such as kv.py, or give --compose FILE")
    system_class = SYSTEMS.find(system)
    given = select_given(options)
    terminal = Terminal(json)
    environment = _choose_environment(options["env"], system_class)
    options["nodes"] = given.get("nodes", len(system_class.list_fixed_nodes()) or _NODES)
    test_options = Options(
        **{**options, "env": environment, "system": system, "nemesis": "none", "concurrency": _CLIENTS}
    )
    obstacle = _find_client_obstacle(system_class, options["client"])
    test = define(test_options, seed=1, given=given.keys() & {"nodes"}, say=terminal.say, asks_client=not obstacle)
    require_possible(test, is_compose_smoke_test=bool(test.fixed_nodes))
    clean_up_dead_runs(terminal)
    enter_namespace(environment)
    ignore_proxies()
    if not json:
        workload = "no client" if obstacle else test.workload
        nodes = f"{len(test.nodes)} {pluralize('node', len(test.nodes))}"
        terminal.lines([f"{system_class.name} with {nodes}, {workload}, environment {environment}"])

    def print_finding(finding: Finding) -> None:
        if not json:
            mark = f"{finding.outcome.label}: "
            terminal.lines([f"{finding.step:{_NAME_WIDTH}} {mark}{finding.sentence}"])

    outcome = _run_steps(test, obstacle, terminal, print_finding)
    shared = {name: getattr(test_options, name) for name in (*options, "system")}
    shared |= {"client": test.client, "tuning": test.as_requested.tuning}  # these have no secrets
    words = options_table.to_arguments(shared | {"nodes": len(test.nodes)})
    _print_outcome(outcome, system_class.name, shlex.join(["splitbrain", "run", *words]), terminal)
    raise Exit(_choose_exit_code(outcome.findings))


def _find_client_obstacle(system: type[System], client: str | None) -> str | None:
    """Return why no client can be tried with a Compose project yet; None if one can, or if it is another system."""
    if not system.list_fixed_nodes():
        return None
    command = find_client_command(system, client)
    if command is None and not declares(system, "client"):
        return "there is no `client` yet; `splitbrain init --compose FILE` writes one to complete"
    if command is not None and not client:  # one that `--client` names must exist
        try:
            command.require_program()
        except UsageError as error:
            return str(error)
    if not declares(system, "port"):
        return "it needs `port` in the section; add that, and try again"
    return None


def _print_outcome(outcome: _Outcome, system: str, run: str, terminal: Terminal) -> None:
    """Print what follows the steps. `run` is the command that tests the system with faults."""
    findings, kept, section, _ = outcome
    history = next((str(copy) for copy in kept if copy.name == HISTORY), None)
    logs = [str(copy) for copy in kept if str(copy) != history]
    if terminal.json:
        is_right = _choose_exit_code(findings) == VALID
        document = {"system": system, "right": is_right, "steps": findings, "logs": logs, "history": history}
        if section:
            document["section"] = section.text
        terminal.document(document)
        return

    terminal.lines([f"{'log':{_NAME_WIDTH}} {log}" for log in logs])
    if history:
        terminal.lines([f"{'history':{_NAME_WIDTH}} {history}"])
    if section and section.has_additions:
        heading = f"replace the section in {os.path.relpath(section.file)} with this one:"
        terminal.lines([heading, "", *section.text.split("\n")])
    terminal.lines([_format_conclusion(findings, run)])


def _run_steps(
    test: Test, client_obstacle: str | None, terminal: Terminal, on_result: Callable[[Finding], None]
) -> _Outcome:
    """Run the steps on one cluster, and then the step `stress`, which has clusters of its own."""
    stress = StressStep(test)
    system_class = test.system_class
    for name, meant in _find_misspelled_names(system_class).items():
        terminal.say(f"{system_class.name}.{name} means nothing to splitbrain; did you mean `{meant}`?")
    outcome = _run_in_scratch_directory(test, client_obstacle, terminal, on_result)
    kept = [*outcome.kept]

    def try_cluster(stressed: Test, steps: Sequence[Step]) -> str | None:
        try:
            own = _run_in_scratch_directory(stressed, None, terminal, lambda finding: None, steps)
        except EnvironmentFailure as failure:  # such as a setup command that rejects the setting
            return str(failure)
        kept.extend(own.kept)
        failed = (finding for finding in own.findings if finding.outcome is StepOutcome.CHANGE)
        return next((f"`{finding.step}` failed: {finding.sentence}" for finding in failed), None)

    finding = None if client_obstacle else stress.run(outcome.findings, outcome.is_formed, try_cluster)
    if finding is None:
        return outcome
    on_result(finding)
    return outcome._replace(findings=[*outcome.findings, finding], kept=kept)


def _run_in_scratch_directory(
    test: Test,
    client_obstacle: str | None,
    terminal: Terminal,
    on_result: Callable[[Finding], None],
    steps: Sequence[Step] | None = None,
) -> _Outcome:
    """Run these steps on a new cluster, or else all that suit the system."""
    adapter = test.new_system()
    test = settle_timeouts(test, adapter)
    with TemporaryDirectory(prefix="splitbrain-try-") as scratch:
        directory = RunDirectory(Path(scratch), Path(scratch))
        secrets = RunSecrets(test, adapter, directory.path)
        say = secrets.hide_in_notices(terminal.say)
        environment = create_environment(
            test, adapter, directory.path, say, is_compose_smoke_test=bool(test.fixed_nodes)
        )
        logs = [Path(node, Path(log).name) for node in test.nodes for log in (*adapter.logs, CLIENT_LOG)]
        files = [*logs, Path(HISTORY)]
        project_steps = None
        if test.fixed_nodes and steps is None:
            from splitbrain.harness.smoke_test.project import ProjectSteps

            project_steps = ProjectSteps(environment, adapter, client_obstacle)
        steps = project_steps.list_steps() if project_steps else steps or STEPS
        try:
            with secrets.hiding_errors():
                findings = run_smoke_test(
                    test, environment, adapter, directory, lambda each: on_result(secrets.find().hide_in(each)), steps
                )
        except EnvironmentFailure:
            for log in _keep_files(directory.path, files):
                terminal.say(f"log: {log}")
            _mention_variables(environment, terminal)
            raise
        if findings and findings[0].outcome is StepOutcome.CHANGE:  # the first step starts the nodes
            _mention_variables(environment, terminal)
        has_failed = _choose_exit_code(findings) == INVALID
        kept = _keep_files(directory.path, files) if has_failed else []
        findings = secrets.find().hide_in(findings)
        section = project_steps.complete_section() if project_steps else None
        return _Outcome(findings, kept, section, environment.is_formed)


def _find_misspelled_names(system: type[System]) -> dict[str, str]:
    """Return the adapter's own attributes that look like misspellings, each with the unset attribute of `System`."""
    import difflib

    unset = [name for name in dir(System) if name[0] != "_" and getattr(system, name) == getattr(System, name)]
    declared = {*dir(System), *System.__annotations__}  # an optional attribute may have no default
    matches = {name: difflib.get_close_matches(name, unset, 1, 0.9) for name in dir(system) if name not in declared}
    return {name: similar[0] for name, similar in matches.items() if similar and name[0] != "_"}


def _mention_variables(environment: Environment, terminal: Terminal) -> None:
    if environment.passed_variables is not None:
        terminal.say(PASS_HINT)


def _keep_files(scratch: Path, files: Sequence[Path]) -> list[Path]:
    """Copy the existing files and any helpers' logs to a temporary directory, which stays. Return each copy's path."""
    existing = [file for file in files if (scratch / file).is_file()]
    existing += sorted(log.relative_to(scratch) for log in (scratch / HELPER_LOGS).glob("*"))
    if Path(HISTORY) in existing and not (scratch / HISTORY).stat().st_size:
        existing.remove(Path(HISTORY))
    if not existing:
        return []
    kept = Path(mkdtemp(prefix="splitbrain-logs-"))
    for file in existing:
        (kept / file.parent).mkdir(exist_ok=True)
        shutil.copyfile(scratch / file, kept / file)
    return [kept / file for file in existing]


def _choose_environment(name: str, system: type[System]) -> str:
    """Return the environment to use: by default the real one that starts soonest. Raises `UsageError`.

    If the system has an `image`, the default is Docker if it is available.
    """
    if name == SimEnvironment.name and has_built_in_nodes(system):
        raise UsageError(f"--env sim: the simulator does not run the command of {system.name}; use local or docker")
    if unwrap(name) != name:
        raise UsageError(f"--env {name} can execute only whole runs; try the adapter with --env {unwrap(name)}")
    if name != AUTO:
        return choose(name)[0]
    candidates = ("docker", "local") if system.image or system.list_fixed_nodes() else ("local", "docker")
    reasons = {candidate: why_unavailable(ENVIRONMENTS[candidate]) for candidate in candidates}
    for candidate, reason in reasons.items():
        if reason is None:
            return candidate
    details = "; ".join(f"no {candidate}: {reason}" for candidate, reason in reasons.items())
    raise UsageError(f"a smoke test needs real nodes, or --env sim for a Python program: {details}")


def _choose_exit_code(findings: Sequence[Finding]) -> int:
    """Return the exit code: invalid if a step failed, else unknown if a step was skipped, else valid."""
    outcomes = {finding.outcome for finding in findings}
    if StepOutcome.CHANGE in outcomes:
        return INVALID
    return UNKNOWN if StepOutcome.UNTRIED in outcomes else VALID


def _format_conclusion(findings: Sequence[Finding], run: str) -> str:
    """Return the last line of output: the failed or skipped steps, or the command to run next."""
    for outcome, label in ((StepOutcome.CHANGE, "failed steps"), (StepOutcome.UNTRIED, "skipped steps")):
        if steps := [finding.step for finding in findings if finding.outcome is outcome]:
            return f"{label}: {', '.join(steps)}"
    return f"all steps passed; to test with faults: {run}"
