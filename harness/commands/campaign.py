"""`splitbrain campaign`: many runs, from a plan to a verdict on all of them.

Turns options into a plan and prints the results. `harness.campaign` makes the runs.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
from click.exceptions import Exit

from splitbrain.harness.commands.console.arguments import Argument, Flag
from splitbrain.harness.commands.console.parameters import axes, expanded, fields_of, picked
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.commands.gate_options import GateOptions, Judge, print_decision
from splitbrain.harness.errors import HEAL_HINT, EnvironmentFailure, Interrupted, UsageError, missing_package
from splitbrain.harness.escape import short
from splitbrain.harness.undo_log import find_uncleaned_runs

if TYPE_CHECKING:  # otherwise imported inside functions, so that `--help` is fast
    from splitbrain.harness.campaign.audit import Summary
    from splitbrain.harness.campaign.directory import CampaignDirectory, Definition
    from splitbrain.harness.campaign.plan import Gate, Plan
    from splitbrain.harness.campaign.runner import Executor


@dataclass(frozen=True, kw_only=True)
class PlanOptions:
    """The options that replace settings of a plan, besides its axes. Each field is a flag of the command line."""

    hosts: Annotated[str | None, Flag(help="The machines of ssh or attach: a file or a list.")] = None
    seeds: Annotated[str | None, Flag(help="The seeds of every cell: 100, 1..100, or fresh:20.")] = None
    time_limit: Annotated[float | None, Flag(help="Seconds of operations and faults in each run.")] = None
    jobs: Annotated[int | None, Flag(help="Number of simultaneous runs.")] = None
    wall: Annotated[float | None, Flag(help="Start no more runs after this many seconds.")] = None
    runs: Annotated[int | None, Flag(help="Start at most this many runs.")] = None
    run_wall: Annotated[float | None, Flag(help="Seconds for one run, with setup and checking.")] = None
    memory: Annotated[int | None, Flag(help="Megabytes of address space for each run.")] = None
    keep: Annotated[str | None, Flag(help="Valid runs to keep in full: all, a number, or failures (none).")] = None
    disk: Annotated[float | None, Flag(help="Megabytes above which old valid runs are pruned.")] = None
    shrink_budget: Annotated[float | None, Flag(help="CPU seconds for shrinking new failures; 0 for none.")] = None
    name: Annotated[str | None, Flag(help="The name of the plan and its campaigns.")] = None

    def table(self) -> dict[str, Any]:
        """Return the settings in the shape of a plan."""
        from splitbrain.harness.campaign.load_plan import parse_seeds

        return _given(
            name=self.name,
            hosts=self.hosts,
            seeds=None if self.seeds is None else parse_seeds(self.seeds),
            time_limit_s=self.time_limit,
            jobs=self.jobs,
            budget=_given(wall_s=self.wall, runs=self.runs),
            limits=_given(wall_s=self.run_wall, memory_mb=self.memory),
            keep=_given(valid=self.keep, disk_mb=self.disk),
            shrink=_given(budget_s=self.shrink_budget),
        )


@expanded({**axes(), **fields_of(PlanOptions), **fields_of(GateOptions)})
def campaign_command(
    given: dict[str, Any],
    *,
    plan: Annotated[Path | None, Argument(help="A plan in TOML; with --resume, a campaign's directory.")] = None,
    shard: Annotated[str, Flag(help="Run only shard I of N, such as 2/8.")] = "1/1",
    engine: Annotated[str, Flag(help="Where to run: pool (this machine) or dask.")] = "pool",
    scheduler: Annotated[str | None, Flag(help="The address of the dask scheduler.")] = None,
    resume: Annotated[bool, Flag("--resume", help="Continue a campaign that was interrupted.")] = False,
    on_failure: Annotated[str | None, Flag(help="A shell command to call for each new kind of failure.")] = None,
    gate: Annotated[bool, Flag("--gate", help="Judge this campaign at its end, with the options of the gate.")] = False,
    dry_run: Annotated[bool, Flag("--dry-run", help="Show what would run, and how long it would take.")] = False,
    schema: Annotated[bool, Flag("--schema", help="Print the JSON schema of a plan.")] = False,
    store: Annotated[Path, Flag(help="Where runs are stored.")] = Path("store"),
    json: Annotated[bool, Flag("--json", help="Print only the summary, as a JSON object.")] = False,
) -> None:
    """Run every combination of options with every seed. A run that crashes or hangs does not affect the others.

    Options of `splitbrain run` take several values here, separated by commas; repeat --nemesis and --tuning instead.
    Exits with 0 if all runs are valid, 1 if any is invalid, 2 if any is unknown. With --gate, it exits with the
    decision of `splitbrain gate` on exactly this campaign.
    """
    if schema:
        _print_schema()
        return
    if resume and dry_run:
        raise UsageError("--dry-run: only for new campaigns; omit --resume")
    terminal = Terminal(json)
    part = parse_shard(shard)
    options = _given(axes=_axes(given), **picked(PlanOptions, given).table())
    judge = _judge(picked(GateOptions, given), gate, options, terminal)
    if judge is not None and not dry_run:
        judge.remove_reports()
    if resume:
        campaign, definition, wanted = _resumed(store, plan, options, part)
        maker = _engine(engine, scheduler, wanted, terminal)
        _prune(campaign.store, wanted, terminal, campaign)
    else:
        from splitbrain.harness.campaign.load_plan import load_plan

        wanted = load_plan(plan, options)
        if dry_run:
            _print_dry_run(wanted, store, part, terminal)
            return
        maker = _engine(engine, scheduler, wanted, terminal)
        _prune(store, wanted, terminal)
        campaign, definition = _created(store, wanted, part)
    with nullcontext() if resume else _started(campaign):
        summary = _conduct(campaign, definition, wanted, maker, on_failure, judge, terminal)
    _prune(campaign.store, wanted, terminal, campaign)
    raise Exit(_finish(campaign, summary, judge, wanted.gate, terminal))


def parse_shard(text: str) -> tuple[int, int]:
    """Return (index, count) of `2/8`. Raises `UsageError`."""
    match = re.fullmatch(r"([0-9]{1,6})/([0-9]{1,6})", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise UsageError(f"--shard {short(text)}: must be I/N with I from 1 to N, such as 2/8")
    return int(match[1]), int(match[2])


def _given(**options: object) -> dict[str, Any]:
    """Return the options that were given."""
    return {name: value for name, value in options.items() if value is not None and value != {}}


def _axes(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of each axis that was given."""
    values = {name: given[name] for name in axes() if given[name]}
    return {name: value.split(",") if isinstance(value, str) else value for name, value in values.items()}


def _judge(given: GateOptions, wanted: bool, options: dict[str, Any], terminal: Terminal) -> Judge | None:
    """Return what judges the campaign at its end, if that is wanted; its settings become those of the plan."""
    if not wanted:
        if given.flags:
            raise UsageError(f"{', '.join(given.flags)}: only with --gate")
        return None
    options["gate"] = given.settings
    return Judge(given, terminal)


def _prune(store: Path, plan: Plan, terminal: Terminal, own: CampaignDirectory | None = None) -> None:
    """Keep the store within the plan's budget. The campaign's `own` directory stays, even if another one is newer."""
    from splitbrain.harness.campaign.prune import prune_store

    def step() -> None:
        pruned = prune_store(store, plan.store, time.time(), terminal.say, spared=own.path if own else None)
        if pruned.removed or pruned.reduced or not pruned.within_budget:
            terminal.say(f"pruned {store}: {pruned}")

    if plan.store.is_bounded and store.is_dir():
        terminal.best_effort(f"pruning {store}", step)


def _created(store: Path, plan: Plan, part: tuple[int, int]) -> tuple[CampaignDirectory, Definition]:
    from splitbrain.harness.campaign.create import create_campaign

    campaign = create_campaign(store, plan, part)
    with _started(campaign):
        return campaign, campaign.definition()


def _resumed(
    store: Path,
    path: Path | None,
    options: dict[str, Any],
    part: tuple[int, int],
) -> tuple[CampaignDirectory, Definition, Plan]:
    """Return the campaign to resume: the one named, the latest of the given plan or name, or the latest of all."""
    from splitbrain.harness.campaign.create import require_unchanged
    from splitbrain.harness.campaign.find import find_campaign, find_campaign_to_resume, require_resumable
    from splitbrain.harness.campaign.load_plan import apply_overrides, load_plan

    if path is not None and not path.is_file():
        campaign = find_campaign(store, str(path))
        definition = campaign.definition()
        plan = load_plan(None, apply_overrides(definition.plan, options))
    else:
        recorded = path is None and "seeds" not in options
        given = None if recorded else load_plan(path, options)
        name = given.name if given else options.get("name")
        campaign = find_campaign_to_resume(store, name, None if recorded else part, time.time())
        definition = campaign.definition()
        plan = given or load_plan(None, apply_overrides(definition.plan, options))
    require_unchanged(definition, plan)
    require_resumable(campaign)
    named = plan if path is not None and path.is_file() else load_plan(None, {"seeds": {"count": 1}, **options})
    _require_named_code(definition, named)
    return campaign, definition, plan


def _require_named_code(definition: Definition, named: Plan) -> None:
    """Raise `UsageError` if the recorded campaign would run code that the user has not named himself."""
    from splitbrain.harness.test import user_code_flags

    asked = {name for axis in (named.axes.system, named.axes.workload) for name in axis}
    flags = {word for cell in definition.cells for word in user_code_flags(cell.system, cell.workload or "")}
    if any(shlex.split(flag)[1] not in asked for flag in flags):
        missing = " ".join(definition.user_code_options() or sorted(flags))
        raise UsageError(f"--resume: the campaign runs code of its own: if you trust that, add {missing}")


def _engine(name: str, scheduler: str | None, plan: Plan, terminal: Terminal) -> Executor:
    if name == "pool":
        from splitbrain.harness.campaign.pool import run_all

        return lambda tasks: run_all(tasks, plan.parallelism)
    if name != "dask":
        raise UsageError(f"--engine {name}: unknown engine; choose pool or dask")
    if plan.hosts is not None:
        raise UsageError("--engine dask: several runs would share the machines in --hosts; omit --engine")
    if scheduler is None:
        raise UsageError("--engine dask: needs the address of a scheduler, such as --scheduler tcp://10.0.0.1:8786")
    try:
        from splitbrain.harness.campaign.dask_pool import connect
    except ImportError as error:
        raise UsageError(f"--engine dask: {missing_package(error) or error}") from error

    terminal.say(f"connecting to the scheduler at {scheduler}")
    return connect(scheduler, keep_all_files=plan.keep.valid != "failures")


@contextmanager
def _started(campaign: CampaignDirectory) -> Iterator[None]:
    """Leave nothing of a new campaign that fails before its first run, and raise `UsageError`: it has not started."""
    try:
        yield
    except (UsageError, EnvironmentFailure) as error:
        if any(campaign.runs()):
            raise
        shutil.rmtree(campaign.path, ignore_errors=True)
        raise UsageError(f"the campaign could not start: {error}") from error


def _conduct(
    campaign: CampaignDirectory,
    definition: Definition,
    plan: Plan,
    executor: Executor,
    on_failure: str | None,
    judge: Judge | None,
    terminal: Terminal,
) -> Summary:
    """Run the campaign and return its summary."""
    from splitbrain.harness.campaign.baseline import EMPTY_BASELINE
    from splitbrain.harness.campaign.on_failure_hook import FailureHook
    from splitbrain.harness.campaign.runner import CampaignRunner, build_shared_images
    from splitbrain.harness.campaign.shrinking import shrink_failures
    from splitbrain.harness.commands.console.progress import CampaignProgress
    from splitbrain.harness.report.campaign_summary import write_campaign_reports

    with campaign.locked(), CampaignProgress(campaign.name) as progress:
        build_shared_images({cell.system for cell in definition.cells if cell.env == "docker"}, progress.say)
        try:
            hook = FailureHook(campaign.store, on_failure)
            summary = CampaignRunner(campaign, plan, executor, progress, hook).run()
            if summary.counts["invalid"] and plan.shrink.budget_s and not os.environ.get("SPLITBRAIN_NO_SHRINK"):
                accepted = judge.accepted if judge else EMPTY_BASELINE
                terminal.best_effort("shrinking", lambda: shrink_failures(campaign, plan, accepted, progress.say))
            terminal.best_effort("the morning report", lambda: write_campaign_reports(campaign))
        except (KeyboardInterrupt, Interrupted, EnvironmentFailure) as end:
            if isinstance(end, EnvironmentFailure) and not any(campaign.runs()):
                raise
            progress.say(f"to resume: {definition.resume_command(campaign.path)}")
            if isinstance(end, KeyboardInterrupt) and (runs := find_uncleaned_runs(campaign.path)):
                raise Interrupted(f"some processes may still be running: {HEAL_HINT} of {', '.join(runs)}") from None
            raise
    return summary


def _finish(campaign: CampaignDirectory, summary: Summary, judge: Judge | None, gate: Gate, terminal: Terminal) -> int:
    """Print the summary, and the decision if there is to be one. Return the exit code."""
    from splitbrain.harness.report.campaign_text import format_verdict_line, render_summary

    made = judge.decide(campaign, gate) if judge is not None else None
    if terminal.json:
        decision = {} if made is None else {"gate": made.decision}
        terminal.document({**msgspec.to_builtins(summary), **decision})
    else:
        terminal.lines(render_summary(summary))
        terminal.verdict(summary.verdict, format_verdict_line(summary))
    if judge is None or made is None:
        return summary.verdict.exit_code
    if not terminal.json:
        print_decision(made, terminal)
    judge.report(made)
    return made.decision.verdict.exit_code


def _print_schema() -> None:
    from splitbrain.harness.campaign.plan import Plan

    Terminal(json=True).indented(msgspec.json.encode(Plan.model_json_schema()))


def _print_dry_run(plan: Plan, store: Path, part: tuple[int, int], terminal: Terminal) -> None:
    from splitbrain.harness.campaign.create import estimate_campaign

    expected = estimate_campaign(plan, store, part)
    if terminal.json:
        terminal.document(expected)
    else:
        terminal.lines(expected.lines())
