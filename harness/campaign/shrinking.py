"""Shrink the first run of each new kind of failure, once a campaign has made all of its runs.

`splitbrain shrink` does the work, in a process of its own. Nothing that happens there changes a row or a verdict.
"""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.campaign import generated_files
from splitbrain.harness.campaign.audit import audit
from splitbrain.harness.campaign.baseline import Baseline
from splitbrain.harness.campaign.directory import CampaignDirectory, clear
from splitbrain.harness.campaign.gate import FailureGroup, group_failures
from splitbrain.harness.campaign.plan import Plan
from splitbrain.harness.campaign.pool import end_process
from splitbrain.harness.campaign.processes import ChildProcesses
from splitbrain.harness.catalogue.saved_run import read_json
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, Summary
from splitbrain.harness.store import Say
from splitbrain.harness.systems.raft import Raft
from splitbrain.harness.test import user_code_flags
from splitbrain.harness.untrusted_files import inside

_LEAST_S = 1.0
"""With less, hardly any failure is found again."""

_SLOWEST = 30
"""How much longer than its CPU time shrinking may take on a busy machine."""


def shrink_failures(campaign: CampaignDirectory, plan: Plan, accepted: Baseline, say: Say) -> None:
    """Shrink them within the plan's budget, the most frequent first. Each may use half of what is left."""
    failures, left_s = _unshrunk(campaign, accepted), plan.shrink.budget_s
    for place, failure in enumerate(failures):
        if place and left_s < _LEAST_S:
            say(f"the budget for shrinking is spent: {len(failures) - place} of {len(failures)} failures stay whole")
            return
        budget_s = left_s if failure is failures[-1] else min(left_s, max(left_s / 2, _LEAST_S))
        say(f"shrinking {failure.title}")
        left_s -= _shrink(inside(campaign.path, campaign.store / failure.example.run), failure, budget_s, plan, say)


def _unshrunk(campaign: CampaignDirectory, accepted: Baseline) -> list[FailureGroup]:
    found = audit(campaign)
    # A row may name code. Only that of the campaign's own cells has the user's consent.
    cells = {cell for cell in found.definition.cells if cell.system == Raft.name}
    by_run: dict[str, FailureGroup] = {}  # a run has room for one shrunk failure
    for failure in group_failures((row for row in found.rows if row.cell in cells), accepted.accepts):
        if not failure.known and not (campaign.store / failure.example.run / SHRUNK / SUMMARY).exists():
            by_run.setdefault(failure.example.run, failure)
    return list(by_run.values())


def _shrink(run: Path, failure: FailureGroup, budget_s: float, plan: Plan, say: Say) -> float:
    """Shrink one run, and return the CPU seconds that it took."""
    small, cell = run / SHRUNK, failure.example.cell
    _delete_shrunk(small)
    words = ["shrink", str(run), "--directory", str(small), "--budget", str(budget_s)]
    words += ["--signature", str(failure.signature)] if failure.signature else []
    words += shlex.split(" ".join(user_code_flags(cell.system, cell.workload or "")))
    last_line = _call(words, budget_s * _SLOWEST + 60, plan.limits.memory_mb)
    summary = read_json(small / SUMMARY, Summary)
    if summary is None or summary.after is None:
        _delete_shrunk(small)
        is_error = last_line.startswith("splitbrain: ")
        say(f"not shrunk: {last_line if is_error else f'not found again in the simulator within {budget_s:.3g} s'}")
        return budget_s
    say(f"shrunk: {summary.before.format_change(summary.after)}: {small}")
    return summary.cpu_s


def _delete_shrunk(directory: Path) -> None:
    """Delete what an earlier attempt left, but no file of the user's."""
    if directory.is_dir() and not directory.is_symlink():
        generated_files.delete(generated_files.with_directory(directory, generated_files.of_run(directory)))
    else:
        clear(directory)


def _call(words: Sequence[str], wall_s: float, memory_mb: int) -> str:
    """Call `splitbrain`, and return its last notice. If it has to be stopped, it keeps what it has achieved."""
    children = ChildProcesses()
    with tempfile.NamedTemporaryFile() as output:
        process = children.start(words, memory_mb, Path(output.name))
        assert process is not None
        try:
            process.ends_within(wall_s)
        finally:
            end_process(process)
            children.reap(process)
            children.stop()
        return Path(output.name).read_text(errors="replace").strip().rpartition("\n")[2]
