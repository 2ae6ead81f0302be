"""The part of `splitbrain shrink` that reduces a run in the simulator."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.execute_and_print import write_reports
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.escape import shell
from splitbrain.harness.failure_signature import Signature
from splitbrain.harness.replay_command_line import replay_command
from splitbrain.harness.report.diagram.build_by_replay import build_diagram
from splitbrain.harness.report.shrink_text import render_shrink_summary
from splitbrain.harness.run.build_and_run import run_test
from splitbrain.harness.run.failure_timeline import find_earlier_violations, timeline
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.original_as_simulated_test import Original
from splitbrain.harness.shrink.program_search import ProgramSearch
from splitbrain.harness.shrink.search import Search
from splitbrain.harness.shrink.summary_record import SUMMARY, Summary
from splitbrain.harness.shrink.worker_pool import WorkerPool, measure_cpu_s
from splitbrain.harness.store import DIAGRAM, PAGE, RunDirectory, replace_file, save
from splitbrain.harness.stored_runs.saved_run import SavedResults, load_results
from splitbrain.harness.test import Test


def run_search(original: Original, budget_s: float, jobs: int, terminal: Terminal) -> tuple[Summary, Test | None]:
    """Search for a smaller failing test, showing progress. Return the summary and the smallest test, if any.

    Ctrl-C ends the search, and the result so far is returned. Raises `UsageError` if a program cannot be simulated.
    """
    has_programs = original.test.simulates_programs
    with (
        WorkerPool(jobs, has_programs) as simulators,
        terminal.status(f"shrinking {original.target.signature}") as show,
    ):

        def report(search: Search) -> None:
            state = original.size.format_change(search.best.size) if search.best else "reproducing it in the simulator"
            show(f"{simulators.cpu_s:.0f} of {budget_s:g} s: {state}")

        search = (ProgramSearch if has_programs else Search)(original, simulators, budget_s, report)
        with suppress(KeyboardInterrupt):
            search.run()
    return search.summary(), search.best.test if search.best else None


def save_shrunk_run(summary: Summary, test: Test, target: Target, run: RunDirectory, terminal: Terminal) -> Summary:
    """Run the shrunk test again as an ordinary, stored run. Return the summary, completed with that run's details.

    The summary, the timeline and the diagram are saved with the run. Raises `EnvironmentFailure` if the failure does
    not recur.
    """
    began_s = measure_cpu_s(test.simulates_programs)
    results = run_test(test, run, terminal.say)
    if (signature := target.find_in(results)) is None:
        cause = ", so the programs are unrepeatable" if test.simulates_programs else ""
        raise EnvironmentFailure(f"{run.path}: the shrunk run did not fail as before{cause}: {results.reason}")
    if results.is_repeatable is False:
        note = "the shrunk run is unrepeatable, so its replay and its exported test may pass"
        summary = replace(summary, minimal=False, notes=[*summary.notes, note])
    _save_diagram(test, run.path, results.digest, signature, terminal)
    saved = load_results(run.path).with_failure_first(signature)
    summary = replace(
        summary,
        signature=signature,
        reason=saved.checks[signature.checker].reason,
        notes=[*summary.notes, *_suggest_earlier_checks(saved, signature.checker, run.path)],
        cpu_s=round(summary.cpu_s + measure_cpu_s(test.simulates_programs) - began_s, 2),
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
    write_reports(test, results, run, terminal)
    return summary


def _save_diagram(test: Test, run: Path, digest: str | None, signature: Signature, terminal: Terminal) -> None:
    """Save the diagram for the run's page. The shrunk run is of use without it, so an error is only reported."""
    try:
        replace_file(run / DIAGRAM, msgspec.json.encode(build_diagram(test, run, digest, signature)))
    except Exception as error:  # noqa: BLE001 - see above
        terminal.say(f"{run / DIAGRAM}: no diagram could be written: {error!r}")


def _suggest_earlier_checks(results: SavedResults, check: str, run: Path) -> Iterator[str]:
    """Yield a note for each check that was violated earlier, and so is probably closer to the cause."""
    for name, entry in find_earlier_violations(results, check).items():
        command = f"splitbrain shrink {shell(str(run))} --check {shell(name)}"
        yield f"the check {name} was violated earlier, at {entry.time_s:.3f} s; to follow it instead: {command}"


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
