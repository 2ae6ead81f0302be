"""`splitbrain campaign`: run a plan of many tests and report one verdict.

This module turns options into a plan and prints the results. `harness.campaign` executes the runs.
"""

from __future__ import annotations

import os
import re
import shutil
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
from click.exceptions import Exit

from splitbrain.harness.cleanup.undo_log import find_uncleaned_runs
from splitbrain.harness.commands.archive import ArchiveFlag, prepare_archive, save_archive
from splitbrain.harness.commands.console.flags import (
    ComposeFlag,
    axis_parameters,
    build_dataclass,
    dataclass_parameters,
    hide_from_help,
    option_fields,
    with_parameters,
)
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag, StoreFlag
from splitbrain.harness.commands.gate import GateOptions, GateRunner, print_decision
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.definition.options import PLAN_KEYS, declare, is_omitted
from splitbrain.harness.definition.revisions import describe_stale_seed
from splitbrain.harness.errors import HEAL_HINT, EnvironmentFailure, Interrupted, UsageError, missing_package
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems import choose_system

if TYPE_CHECKING:  # otherwise imported inside functions, so that `--help` is fast
    from splitbrain.harness.campaign.directory import CampaignDirectory
    from splitbrain.harness.campaign.plan.schema import Gate, Plan
    from splitbrain.harness.campaign.runner import Executor
    from splitbrain.harness.campaign.summary import Summary


@dataclass(frozen=True, kw_only=True)
class PlanOptions:
    """The command-line options that override settings of a plan, other than its axes. Each field is a flag."""

    hosts: Annotated[
        str | None,
        Flag(
            metavar="HOSTS",
            group=Group.HOSTS,
            help="The machines for --env ssh, or the containers for --env attach, as for `splitbrain run`.",
        ),
    ] = None
    seeds: Annotated[
        str | None,
        Flag(
            metavar="SEEDS",
            group=Group.COMMON,
            help="The seeds for each combination of options: a count (100 means the seeds 1 to 100), a range "
            "(101..200), or a number of new random seeds (fresh:20). This option is required unless the plan has "
            "seeds.",
        ),
    ] = None
    time_limit: Annotated[
        float | None,
        Flag(
            metavar="SECONDS",
            group=Group.COMMON,
            help="For how long clients work in each run while faults are injected. The default is 30, which some "
            "profiles of explore exceed.",
        ),
    ] = None
    declare(vars(), option_fields(PLAN_KEYS))
    jobs: Annotated[
        int | None,
        Flag(
            group=Group.COMMON, help="How many runs execute at once. The default is 1, and ssh and attach allow only 1."
        ),
    ] = None
    wall: Annotated[
        float | None,
        Flag(
            metavar="SECONDS",
            group=Group.COMMON,
            help="Start no more runs after this time. With --nemesis explore, the campaign shortens its first runs, "
            "down to 5 s, if some profile would otherwise get no run. It never shortens runs if you give "
            "--time-limit, in the simulator, or with dask.",
        ),
    ] = None
    runs: Annotated[int | None, Flag(group=Group.CAMPAIGN, help="Start at most this many runs.")] = None
    until_all_hit: Annotated[
        bool,
        Flag(
            "--until-all-hit",
            group=Group.CAMPAIGN,
            help="Start no more runs once every profile of explore has run, and every crash point that the runs have "
            "seen has been hit.",
        ),
    ] = False
    run_wall: Annotated[
        float | None,
        Flag(
            metavar="SECONDS",
            group=Group.CAMPAIGN,
            help="How long one run may take, including its setup and its checks, before it counts as crashed. The "
            "default is the time limit plus 300, or more if the system has long timeouts.",
        ),
    ] = None
    memory: Annotated[
        int | None,
        Flag(
            metavar="MB",
            group=Group.CAMPAIGN,
            help="The limit on the address space of each run's process. The default is 8192.",
        ),
    ] = None
    keep: Annotated[
        str | None,
        Flag(
            metavar="WHICH",
            group=Group.OUTPUT,
            help="Which valid runs keep their histories and logs: all, a number of the most recent runs, or failures "
            "(the default), which means no valid runs. A run always keeps its files if it is not valid, or if it "
            "has a warning that may mean damage.",
        ),
    ] = None
    disk: Annotated[
        float | None,
        Flag(
            metavar="MB",
            group=Group.OUTPUT,
            help="Delete the files of the oldest valid runs when the campaign exceeds this size.",
        ),
    ] = None
    shrink_budget: Annotated[
        float | None,
        Flag(
            metavar="SECONDS",
            group=Group.REPRODUCTION,
            help="The total CPU time for shrinking new failures in the simulator, after the runs. The default is 60, "
            "and 0 turns it off. The variable SPLITBRAIN_NO_SHRINK=1 turns off all shrinking in campaigns.",
        ),
    ] = None
    shrink_wall: Annotated[
        float | None,
        Flag(
            metavar="SECONDS",
            group=Group.REPRODUCTION,
            help="The total time for shrinking new failures on real nodes. The default is 0, which turns it off. "
            "Failures of the built-in Raft are shrunk in the simulator instead, within --shrink-budget.",
        ),
    ] = None
    name: Annotated[
        str | None,
        Flag(
            metavar="NAME",
            group=Group.CAMPAIGN,
            help="The name of the plan, by which other commands find its campaigns. The default is the name of the "
            "plan's file, or else campaign.",
        ),
    ] = None

    def to_plan_table(self) -> dict[str, Any]:
        """Return the settings in the shape of a plan."""
        from splitbrain.harness.campaign.plan.load import parse_seeds

        return _drop_unset(
            name=self.name,
            hosts=self.hosts,
            seeds=None if self.seeds is None else parse_seeds(self.seeds),
            time_limit_s=self.time_limit,
            **{key: value for name, key in PLAN_KEYS.items() if not is_omitted(name, value := getattr(self, name))},
            jobs=self.jobs,
            budget=_drop_unset(wall_s=self.wall, runs=self.runs, until_all_hit=self.until_all_hit or None),
            limits=_drop_unset(wall_s=self.run_wall, memory_mb=self.memory),
            keep=_drop_unset(valid=self.keep, disk_mb=self.disk),
            shrink=_drop_unset(budget_s=self.shrink_budget, wall_s=self.shrink_wall),
        )


_PlanArgument = Annotated[
    Path | None,
    Argument(
        help="A plan in TOML, whose settings the options override. With --resume, it may also be the directory of "
        "a campaign."
    ),
]
_ShardFlag = Annotated[
    str,
    Flag(
        metavar="I/N",
        group=Group.MACHINES,
        help="Execute only one part of the runs, such as 2/8 for the second of eight parts. `splitbrain merge` "
        "combines the shards. All shards need the same seeds, so fresh seeds are refused.",
    ),
]
_EngineFlag = Annotated[
    str,
    Flag(
        metavar="ENGINE",
        group=Group.MACHINES,
        help="What executes the runs: pool (processes on this machine) or dask (the workers of --scheduler).",
    ),
]
_SchedulerFlag = Annotated[
    str | None,
    Flag(
        metavar="ADDRESS", group=Group.MACHINES, help="The address of the dask scheduler, such as tcp://10.0.0.1:8786."
    ),
]
_ResumeFlag = Annotated[
    bool,
    Flag(
        "--resume",
        group=Group.CAMPAIGN,
        help="Continue an interrupted campaign, without repeating its finished runs. A stopped run is checked, and "
        "then repeated. In the plan, only jobs, budget, store, shrink and gate may have changed.",
    ),
]
_OnFailureFlag = Annotated[
    str | None,
    Flag(
        metavar="COMMAND",
        group=Group.CAMPAIGN,
        help="A shell command to run, for at most 60 s, whenever a run fails with a signature that is new to this "
        "campaign. The command gets the variables SPLITBRAIN_RUN (the run's directory), SPLITBRAIN_ARTEFACT, "
        "SPLITBRAIN_VERDICT, SPLITBRAIN_REASON, SPLITBRAIN_SIGNATURE (the first new signature), "
        "SPLITBRAIN_SIGNATURES (all of the run's signatures, one on each line), SPLITBRAIN_SEED, "
        "SPLITBRAIN_CELL, SPLITBRAIN_VERSION (of splitbrain) and SPLITBRAIN_COMMAND (which repeats the run).",
    ),
]
_GateFlag = Annotated[
    bool,
    Flag(
        "--gate",
        group=Group.COMMON,
        help="Apply `splitbrain gate` to the campaign when it ends. With this option, the campaign also takes the "
        "gate's options for baselines, limits, coverage and reports, which `splitbrain gate --help` lists.",
    ),
]
_DryRunFlag = Annotated[
    bool,
    Flag(
        "--dry-run",
        group=Group.CAMPAIGN,
        help="Only show what would run, how long it would take, and whether --wall would shorten the runs.",
    ),
]
_SchemaFlag = Annotated[bool, Flag("--schema", group=Group.CAMPAIGN, help="Print the JSON schema of a plan.")]
_STOP_CHECK_S = 5.0
"""How long a stopped campaign checks its runs. CI kills it soon, and `--resume` or the gate checks the rest."""
_GATE_PARAMETERS = hide_from_help(dataclass_parameters(GateOptions))


@with_parameters({**axis_parameters(), **dataclass_parameters(PlanOptions), **_GATE_PARAMETERS})
def campaign_command(
    flag_values: dict[str, Any],
    *,
    plan: _PlanArgument = None,
    compose: ComposeFlag = None,
    shard: _ShardFlag = "1/1",
    engine: _EngineFlag = "pool",
    scheduler: _SchedulerFlag = None,
    resume: _ResumeFlag = False,
    on_failure: _OnFailureFlag = None,
    gate: _GateFlag = False,
    archive: ArchiveFlag = None,
    dry_run: _DryRunFlag = False,
    schema: _SchemaFlag = False,
    store: StoreFlag = Path("store"),
    json: Annotated[bool, Flag("--json", group=Group.OUTPUT, help="Print only the summary, as a JSON object.")] = False,
) -> None:
    """Run every combination of options with every seed. To vary an option, give it several values, as in `--nodes 3,5`.

        splitbrain campaign --env sim --nodes 3,5 --seeds 4 --time-limit 5
        splitbrain campaign kv_campaign.toml --gate

    You can vary --env, --nodes, --workload, --nemesis, --concurrency, --rate, --interval, --system, --compose,
    --mutant, --tuning and --clock. To vary --nemesis or --tuning, whose values contain commas, repeat the option. The
    defaults are as for `splitbrain run`, except that --env is sim, or docker for a Compose project.

    A run that crashes or hangs does not affect the other runs. The command exits with 0 if all runs are valid, with 1
    if a run is invalid, and with 2 if the verdict is unknown. With --gate, the exit code is the decision of the gate.
    """
    if schema:
        _print_schema()
        return
    if resume and dry_run:
        raise UsageError("--dry-run: only for new campaigns; omit --resume")
    terminal = Terminal(json)
    shard_spec = parse_shard(shard)
    options = _collect_overrides(flag_values, compose)
    gate_runner = _create_gate_runner(build_dataclass(GateOptions, flag_values), gate, options, terminal)
    if not dry_run:
        _prepare_outputs(gate_runner, archive, flag_values["to"])
    may_shorten = engine != "dask"  # it queues runs, for a number of workers that may change
    if resume:
        campaign, loaded_plan = _load_campaign(store, plan, options, shard_spec)
        executor = _create_executor(engine, scheduler, loaded_plan, terminal)
        _prune_store(campaign.store, loaded_plan, terminal, campaign)
    else:
        loaded_plan = _load_plan(plan, options, terminal)
        if dry_run:
            _print_dry_run(loaded_plan, store, shard_spec, may_shorten, terminal)
            return
        executor = _create_executor(engine, scheduler, loaded_plan, terminal)
        _prune_store(store, loaded_plan, terminal)
        campaign = _create_campaign(store, loaded_plan, shard_spec, terminal)
    with (
        _report_if_stopped(campaign, gate_runner, loaded_plan.gate, archive, terminal),
        nullcontext() if resume else _remove_if_start_fails(campaign),
    ):
        summary = _run_campaign(campaign, loaded_plan, executor, may_shorten, on_failure, gate_runner, terminal)
    _prune_store(campaign.store, loaded_plan, terminal, campaign)
    raise Exit(_report_results(campaign, summary, gate_runner, loaded_plan.gate, archive, terminal))


def parse_shard(text: str) -> tuple[int, int]:
    """Return (index, count) of `2/8`. Raises `UsageError`."""
    match = re.fullmatch(r"([0-9]{1,6})/([0-9]{1,6})", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise UsageError(f"--shard {short(text)}: must be I/N with I from 1 to N, such as 2/8")
    return int(match[1]), int(match[2])


def _collect_overrides(flag_values: Mapping[str, Any], compose: str | None) -> dict[str, Any]:
    """Return the settings of a plan that the command line gives, except the gate's settings."""
    axes = _parse_axes({**flag_values, "system": choose_system(flag_values["system"], compose)})
    return _drop_unset(axes=axes, **build_dataclass(PlanOptions, flag_values).to_plan_table())


def _drop_unset(**options: object) -> dict[str, Any]:
    """Return the options that are neither None nor an empty table."""
    return {name: value for name, value in options.items() if value is not None and value != {}}


def _parse_axes(flag_values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of each axis that was given."""
    values = {name: flag_values[name] for name in axis_parameters() if flag_values[name] not in (None, [])}
    return {name: value.split(",") if isinstance(value, str) else value for name, value in values.items()}


def _create_gate_runner(
    gate_options: GateOptions, is_enabled: bool, options: dict[str, Any], terminal: Terminal
) -> GateRunner | None:
    """With `--gate`, return the gate runner and add the gate's settings to the overrides in `options`.

    Without it, return None, or raise `UsageError` if any option of the gate was given.
    """
    if not is_enabled:
        if gate_options.flags:
            raise UsageError(f"{', '.join(gate_options.flags)}: only with --gate")
        return None
    options["gate"] = gate_options.settings
    return GateRunner(gate_options, terminal)


def _prepare_outputs(gate_runner: GateRunner | None, archive: Path | None, reports: Path | None) -> None:
    if gate_runner is not None:
        gate_runner.remove_reports()
    prepare_archive(archive, reports)


def _prune_store(store: Path, plan: Plan, terminal: Terminal, current: CampaignDirectory | None = None) -> None:
    """Prune the plan's campaigns to its budget. The `current` campaign is kept, even if another one is newer.

    Errors are only reported.
    """
    from splitbrain.harness.campaign.prune.store import prune_store

    def step() -> None:
        spared = current.path if current else None
        pruned = prune_store(store, plan.store, time.time(), terminal.say, spared=spared, plan=plan.name)
        if pruned.removed or pruned.reduced or not pruned.within_budget:
            terminal.say(f"pruned {store}: {pruned}")

    if plan.store.is_bounded and store.is_dir():
        terminal.best_effort(f"pruning {store}", step)


def _load_plan(path: Path | None, options: dict[str, Any], terminal: Terminal) -> Plan:
    """Load a new plan, and say if its seeds are stale, or if it varies the revision, which selects nothing."""
    from splitbrain.harness.campaign.plan.load import load_plan
    from splitbrain.harness.campaign.plan.secrets import conceal_plan

    plan = conceal_plan(load_plan(path, options))
    for revision in plan.axes.revision:
        if isinstance(revision, int) and (notice := describe_stale_seed(revision)):
            terminal.say(notice)
    if len(plan.axes.revision) > 1:
        terminal.say("all values of `revision` give the same runs, so remove that axis")
    return plan


def _create_campaign(store: Path, plan: Plan, shard_spec: tuple[int, int], terminal: Terminal) -> CampaignDirectory:
    from splitbrain.harness.campaign.create import create_campaign

    return create_campaign(store, plan, shard_spec, terminal.say)


def _load_campaign(
    store: Path, path: Path | None, options: dict[str, Any], shard_spec: tuple[int, int]
) -> tuple[CampaignDirectory, Plan]:
    from splitbrain.harness.campaign.resume import load_campaign_to_resume

    return load_campaign_to_resume(store, path, options, shard_spec)


def _create_executor(name: str, scheduler: str | None, plan: Plan, terminal: Terminal) -> Executor:
    """Return the executor for `--engine`: a local process pool or Dask. Raises `UsageError` for invalid options."""
    if name == "pool" and scheduler is None:
        from splitbrain.harness.campaign.pools.local import run_all

        return lambda tasks: run_all(tasks, plan.parallelism)
    if name != "dask":
        raise UsageError(f"--engine {name}: choose pool or dask, and give --scheduler only with dask")
    if plan.hosts is not None:
        raise UsageError("--engine dask: several runs would share the machines in --hosts; omit --engine")
    if scheduler is None:
        raise UsageError("--engine dask: needs the address of a scheduler, such as --scheduler tcp://10.0.0.1:8786")
    try:
        from splitbrain.harness.campaign.pools.dask import connect
    except ImportError as error:
        raise UsageError(f"--engine dask: {missing_package(error) or error}") from error

    if plan.jobs > 1:
        terminal.say("--jobs has no effect with dask, where each thread of a worker takes one run")
    if plan.has_open_time_limit and plan.budget.wall_s is not None:
        terminal.say("with dask, runs are not shortened to fit --wall; give --time-limit if profiles are missed")
    terminal.say(f"connecting to the scheduler at {scheduler}")
    return connect(scheduler, keep_all_files=plan.keep.valid != "failures", say=terminal.say)


@contextmanager
def _remove_if_start_fails(campaign: CampaignDirectory) -> Iterator[None]:
    """If a new campaign fails before its first run, delete its directory and raise `UsageError`."""
    try:
        yield
    except (UsageError, EnvironmentFailure) as error:
        if any(campaign.runs()):
            raise
        shutil.rmtree(campaign.path, ignore_errors=True)
        raise UsageError(f"the campaign could not start: {error}") from error


@contextmanager
def _report_if_stopped(
    campaign: CampaignDirectory, gate_runner: GateRunner | None, gate: Gate, archive: Path | None, terminal: Terminal
) -> Iterator[None]:
    """If the campaign ends early, as when CI cancels its job, check its stopped runs, and still write its reports."""
    from splitbrain.harness.campaign.stopped import check_stopped_runs, list_code
    from splitbrain.harness.report.campaign.files import write_campaign_reports

    def report() -> None:
        terminal.best_effort("the campaign report", lambda: write_campaign_reports(campaign))
        if gate_runner is None:
            save_archive(campaign, archive, terminal)
        else:
            gate_runner.report(gate_runner.decide(campaign, gate), archive)

    try:
        yield
    except (KeyboardInterrupt, EnvironmentFailure):
        terminal.best_effort(
            "the stopped runs", lambda: check_stopped_runs(campaign, list_code(campaign), _STOP_CHECK_S)
        )
        terminal.best_effort("the reports", report)
        raise
    except Interrupted:  # the user is in a hurry, or runs are still writing
        terminal.best_effort("the reports", report)
        raise


def _run_campaign(
    campaign: CampaignDirectory,
    plan: Plan,
    executor: Executor,
    may_shorten: bool,
    on_failure: str | None,
    gate_runner: GateRunner | None,
    terminal: Terminal,
) -> Summary:
    """Run the campaign under its lock, shrink its new failures, write its reports, and return its summary.

    If the campaign is interrupted, or its environment fails after a run has started, print the command that resumes it.
    Docker images that the runs share are built first.
    """
    from splitbrain.harness.campaign.gate.baseline import EMPTY_BASELINE
    from splitbrain.harness.campaign.hook import FailureHook
    from splitbrain.harness.campaign.runner import CampaignRunner, build_shared_images
    from splitbrain.harness.campaign.shrink import shrink_failures
    from splitbrain.harness.commands.console.progress import CampaignProgress
    from splitbrain.harness.report.campaign.files import write_campaign_reports

    definition = campaign.definition()
    with campaign.hold_lock(), CampaignProgress(campaign.name, wall_s=plan.budget.wall_s) as progress:
        build_shared_images({cell.system for cell in definition.cells if cell.env == "docker"}, progress.say)
        try:
            hook = FailureHook(campaign.store, on_failure)
            summary = CampaignRunner(campaign, plan, executor, progress, hook, may_shorten=may_shorten).run()
            if summary.counts["invalid"] and not os.environ.get("SPLITBRAIN_NO_SHRINK"):
                accepted = gate_runner.accepted if gate_runner else EMPTY_BASELINE
                terminal.best_effort("shrinking", lambda: shrink_failures(campaign, plan, accepted, progress.say))
            terminal.best_effort("the campaign report", lambda: write_campaign_reports(campaign))
        except (KeyboardInterrupt, Interrupted, EnvironmentFailure) as error:
            if isinstance(error, EnvironmentFailure) and not any(campaign.runs()):
                raise
            progress.say(f"to resume: {definition.resume_command(campaign.path)}")
            if isinstance(error, KeyboardInterrupt) and (runs := find_uncleaned_runs(campaign.path)):
                raise Interrupted(f"some processes may still be running: {HEAL_HINT} of {', '.join(runs)}") from None
            raise
    return summary


def _report_results(
    campaign: CampaignDirectory,
    summary: Summary,
    gate_runner: GateRunner | None,
    gate: Gate,
    archive: Path | None,
    terminal: Terminal,
) -> int:
    """Print the summary, write the archive, and return the exit code.

    With `--gate`, also evaluate the gate and write its reports. Its decision is printed, and determines the exit code.
    """
    from splitbrain.harness.report.campaign.text import format_verdict_line, render_summary

    result = gate_runner.decide(campaign, gate) if gate_runner is not None else None
    if terminal.json:
        decision = {} if result is None else {"gate": result.decision}
        terminal.document({**msgspec.to_builtins(summary), **decision})
    else:
        terminal.lines(render_summary(summary, with_failures=result is None))  # the gate lists them
        terminal.verdict(summary.verdict, format_verdict_line(summary))
    if gate_runner is None or result is None:
        save_archive(campaign, archive, terminal)
        return summary.verdict.exit_code
    if not terminal.json:
        print_decision(result, terminal)
    gate_runner.report(result, archive)
    return result.decision.verdict.exit_code


def _print_schema() -> None:
    from splitbrain.harness.campaign.plan.schema import Plan

    Terminal(json=True).pretty_json(msgspec.json.encode(Plan.model_json_schema()))


def _print_dry_run(plan: Plan, store: Path, shard_spec: tuple[int, int], may_shorten: bool, terminal: Terminal) -> None:
    """Print the estimated duration of the plan, without running it."""
    from splitbrain.harness.campaign.estimate import estimate_campaign

    estimate = estimate_campaign(plan, store, shard_spec, may_shorten)
    if terminal.json:
        terminal.document(estimate)
    else:
        terminal.lines(estimate.lines())
