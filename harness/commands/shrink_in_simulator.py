"""The part of `splitbrain shrink` that reduces a run of the built-in Raft in the simulator."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.commands.execute_and_print import write_reports
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.replay_command_line import replay_command
from splitbrain.harness.report.shrink_text import render_shrink_summary
from splitbrain.harness.run.build_and_run import run_test
from splitbrain.harness.run.failure_timeline import timeline
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.original_as_simulated_test import Original
from splitbrain.harness.shrink.search import Search
from splitbrain.harness.shrink.summary import SUMMARY, Summary
from splitbrain.harness.shrink.worker_pool import WorkerPool
from splitbrain.harness.store import PAGE, RunDirectory, replace_file, save
from splitbrain.harness.stored_runs.saved_run import load_results
from splitbrain.harness.test import Test


def run_search(original: Original, budget_s: float, jobs: int, terminal: Terminal) -> tuple[Summary, Test | None]:
    """Search for a smaller failing test, showing progress. Return the summary and the smallest test, if any.

    Ctrl-C ends the search, and the result so far is returned.
    """
    with WorkerPool(jobs) as simulators, terminal.status(f"shrinking {original.target.signature}") as show:

        def report(search: Search) -> None:
            state = original.size.format_change(search.best.size) if search.best else "reproducing it in the simulator"
            show(f"{simulators.cpu_s:.0f} of {budget_s:g} s: {state}")

        search = Search(original, simulators, budget_s, report)
        with suppress(KeyboardInterrupt):
            search.run()
    return search.summary(), search.best.test if search.best else None


def save_shrunk_run(summary: Summary, test: Test, target: Target, run: RunDirectory, terminal: Terminal) -> Summary:
    """Run the shrunk test again as an ordinary, stored run. Return the summary, completed with that run's details.

    The summary and the timeline are saved with the run. Raises `EnvironmentFailure` if the failure does not recur.
    """
    began_s = time.process_time()
    results = run_test(test, run, terminal.say)
    if (signature := target.find_in(results)) is None:
        raise EnvironmentFailure(f"{run.path}: the shrunk run did not fail as before: {results.reason}")
    write_reports(test, results, run, terminal)
    summary = replace(
        summary,
        signature=signature,
        reason=load_results(run.path).with_failure_first(signature).checks[signature.checker].reason,
        cpu_s=round(summary.cpu_s + time.process_time() - began_s, 2),
        seed=test.seed,
        digest=results.digest,
        run=str(run.path),
        artefact=str(run.artefact),
        command=replay_command(str(run.path), test),
        timeline=timeline(run.path, signature),
    )
    save(run.path / SUMMARY, summary)
    text = "".join(f"{entry}\n" for entry in summary.timeline)
    terminal.best_effort("timeline.txt", lambda: replace_file(run.path / "timeline.txt", text.encode()))
    return summary


def print_summary(summary: Summary, terminal: Terminal) -> None:
    """Print the summary and a verdict: invalid if the failure was reproduced, else unknown."""
    if terminal.json:
        terminal.document(summary)
        return
    terminal.lines(render_shrink_summary(summary))
    cost = f"{summary.runs} runs, {summary.cpu_s:.1f} CPU seconds"
    if summary.run is None:
        hint = "; it may be fixed, need real nodes, or need a larger --budget" if summary.ended == "budget" else ""
        terminal.verdict(Verdict.UNKNOWN, f"unknown: the failure was not found again in {cost}{hint}")
        return
    terminal.lines([f"took           {cost}", f"report page    {Path(summary.run, PAGE)}"])
    terminal.verdict(Verdict.INVALID, f"invalid: {summary.reason}")
