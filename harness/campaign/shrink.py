"""Shrink the first run of each new kind of failure, after a campaign has finished its runs.

`splitbrain shrink` does the work in a subprocess. Shrinking never changes a row or a verdict.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.campaign.completeness import check_completeness
from splitbrain.harness.campaign.directory import CampaignDirectory, remove_draft
from splitbrain.harness.campaign.gate.baseline import Baseline
from splitbrain.harness.campaign.gate.failures import FailureGroup, group_failures
from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.campaign.pools.local import ChildProcesses, terminate_process
from splitbrain.harness.campaign.prune import files
from splitbrain.harness.definition.command_lines import sensitive_settings, user_code_flags
from splitbrain.harness.definition.options import to_arguments
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.untrusted import require_inside
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, Summary
from splitbrain.harness.shrink.workflow import uses_simulator
from splitbrain.harness.store import Say
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.stored_runs.run import read_json

_MIN_BUDGET_S = 1.0
"""With a smaller budget, a failure is hardly ever reproduced."""

_MAX_WALL_TO_CPU_RATIO = 30
"""How much longer than its CPU time shrinking may take on a busy machine."""


class _Job(NamedTuple):
    """A failure to shrink, the directory of its run, and whether `splitbrain shrink` will use the simulator."""

    failure: FailureGroup
    run: Path
    is_simulated: bool


def shrink_failures(campaign: CampaignDirectory, plan: Plan, baseline: Baseline, say: Say) -> None:
    """Shrink new failures within the plan's budgets: one for the simulator, and one for real nodes."""
    if not (plan.shrink.budget_s or plan.shrink.wall_s):
        return
    jobs = _list_jobs(campaign, baseline)
    for is_simulated, budget_s in ((True, plan.shrink.budget_s), (False, plan.shrink.wall_s)):
        if budget_s:
            _shrink_in_turn([job for job in jobs if job.is_simulated == is_simulated], budget_s, plan, say)


def _shrink_in_turn(jobs: Sequence[_Job], remaining_s: float, plan: Plan, say: Say) -> None:
    """Shrink the failures, most frequent first. Each may use half of the remaining budget, and the last all of it."""
    for index, job in enumerate(jobs):
        if index and remaining_s < _MIN_BUDGET_S:
            say(f"the budget for shrinking is spent: {len(jobs) - index} of {len(jobs)} were not shrunk")
            return
        budget_s = remaining_s if job is jobs[-1] else min(remaining_s, max(remaining_s / 2, _MIN_BUDGET_S))
        say(f"shrinking {job.failure.title}")
        remaining_s -= _shrink_run(job, budget_s, plan, say)


def _list_jobs(campaign: CampaignDirectory, baseline: Baseline) -> list[_Job]:
    """Return the new failures that have not been shrunk yet, at most one per run.

    A failure that has runs of both kinds gets a job in the simulator, and a job on real nodes.
    """
    completeness = check_completeness(campaign)
    # A row may refer to user code, and the user has only agreed to run the code in the campaign's own cells.
    cells = set(completeness.definition.cells)
    rows = [row for row in completeness.rows if row.cell in cells and row.failures]
    rows_by_place = defaultdict[bool, list[Row]](list)
    for row in rows:
        try:
            is_simulated = uses_simulator(read_artefact(campaign.store / row.run).definition)
        except UsageError:  # the run was pruned, so there is nothing to shrink
            continue
        if is_simulated or row.cell.hosts is None:  # existing machines cannot provide fresh clusters
            rows_by_place[is_simulated].append(row)

    jobs: dict[Path, _Job] = {}  # a run has room for one shrunk failure
    for is_simulated, alike in rows_by_place.items():
        for failure in group_failures(alike, baseline.accepts):
            run = require_inside(campaign.path, campaign.store / failure.example.run)
            if not failure.known and not (run / SHRUNK / SUMMARY).exists():
                jobs.setdefault(run, _Job(failure, run, is_simulated))
    return list(jobs.values())


def _shrink_run(job: _Job, budget_s: float, plan: Plan, say: Say) -> float:
    """Shrink one run into its `SHRUNK` subdirectory, replacing any earlier attempt.

    Return the part of the budget that it took, or all of `budget_s` if there is no shrunk run.
    """
    failure, run, is_simulated = job
    shrunk_directory = run / SHRUNK
    cell = failure.example.cell
    _delete_shrunk(shrunk_directory)
    arguments = ["shrink", str(run), "--directory", str(shrunk_directory)]
    if failure.signature:
        arguments += ["--signature", str(failure.signature)]
    arguments += shlex.split(" ".join(user_code_flags(cell.system, cell.workload or "")))
    if is_simulated:
        arguments += ["--budget", str(budget_s)]
        timeout_s = budget_s * _MAX_WALL_TO_CPU_RATIO + 60
        where = "in the simulator"
    else:
        arguments += ["--wall", str(budget_s), *to_arguments(sensitive_settings(cell))]
        timeout_s = budget_s + plan.choose_run_wall_s(0)  # its last run may begin late
        where = "on fresh clusters"
    last_line = _run_splitbrain(arguments, timeout_s, plan.limits.memory_mb)
    summary = read_json(shrunk_directory / SUMMARY, Summary)
    if summary is None or summary.after is None:
        _delete_shrunk(shrunk_directory)
        is_error = last_line.startswith("splitbrain: ")
        say(f"not shrunk: {last_line if is_error else f'not found again {where} within {budget_s:.3g} s'}")
        return budget_s
    say(f"shrunk: {summary.before.format_change(summary.after)}: {shrunk_directory}")
    return summary.wall_s or summary.cpu_s


def _delete_shrunk(directory: Path) -> None:
    """Delete the generated files of an earlier attempt at shrinking, and keep the user's files."""
    if directory.is_dir() and not directory.is_symlink():
        files.delete(files.append_directory_if_emptied(directory, files.list_run_files(directory)))
    else:
        remove_draft(directory)


def _run_splitbrain(arguments: Sequence[str], wall_s: float, memory_mb: int) -> str:
    """Run `splitbrain`, and return the last line of its standard error.

    After `wall_s`, the process gets SIGTERM, on which `splitbrain shrink` saves its progress and exits.
    """
    children = ChildProcesses()
    with scratch_directory() as scratch:
        output = scratch / "output"
        output.touch()
        process = children.start(arguments, memory_mb, output)
        assert process is not None
        try:
            process.wait_for_exit(wall_s)
        finally:
            terminate_process(process)
            children.reap(process)
            children.stop()
        return output.read_text(errors="replace").strip().rpartition("\n")[2]
