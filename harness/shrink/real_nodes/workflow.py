"""The part of `splitbrain shrink` that reduces a run of any system to a scenario, on fresh clusters."""

from __future__ import annotations

import os
import shutil
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.execute_and_print import write_reports
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.replay_command_line import replay_command, scenario_command
from splitbrain.harness.report.shrink_text import describe_measurement, render_shrink_summary
from splitbrain.harness.run.failure_timeline import timeline
from splitbrain.harness.run.judge import Results
from splitbrain.harness.scenario_file import format_scenario
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.real_nodes.fresh_clusters import FreshClusters
from splitbrain.harness.shrink.real_nodes.initial_candidates import list_candidates
from splitbrain.harness.shrink.real_nodes.measure_scenario import (
    choose_time_limit,
    run_measurements,
    summarize_measurements,
)
from splitbrain.harness.shrink.real_nodes.read_recording import read_recording
from splitbrain.harness.shrink.real_nodes.search import Search
from splitbrain.harness.shrink.real_nodes.search_caveats import list_notes
from splitbrain.harness.shrink.recorded_failure import RecordedFailure
from splitbrain.harness.shrink.summary_record import SUMMARY, Size, Summary
from splitbrain.harness.store import PAGE, SCENARIO, RunDirectory, replace_file, save
from splitbrain.harness.stored_runs.saved_run import load_results
from splitbrain.harness.test import Test


def shrink_to_scenario(
    failure: RecordedFailure,
    test: Test,
    original: Path,
    wall_s: float,
    create_directory: Callable[[], RunDirectory],
    terminal: Terminal,
) -> tuple[Summary, Test | None]:
    """Search, measure and save. Return the summary, and the test with the scenario if the failure recurred.

    `test` is the recorded one, as the user has confirmed it. Ctrl-C ends the work, and the result so far is saved.
    """
    began_s, began_cpu_s, target = time.monotonic(), time.process_time(), failure.target
    terminal.say(f"shrinking {target.signature} on {test.environment} nodes, for up to {wall_s:g} s")

    def say(text: str) -> None:
        terminal.say(f"{time.monotonic() - began_s:4.0f} s  {text}")

    with tempfile.TemporaryDirectory(prefix="splitbrain-shrink-", ignore_cleanup_errors=True) as scratch:
        clusters = FreshClusters(test, target, Path(scratch), began_s + wall_s, say)
        candidates = list_candidates(read_recording(test, failure.artefact.schedule, failure.run, target))
        search = Search(candidates, clusters.attempt, began_s + wall_s - time.monotonic())
        measured, is_interrupted = list[Results](), False
        try:
            search.run()
            if search.best is not None:
                say("measuring the result on fresh clusters")
                for results in run_measurements(search.best, test, search, clusters):
                    measured.append(results)
        except KeyboardInterrupt:
            is_interrupted = True
        summary = Summary(
            recorded_signature=target.signature,
            before=failure.size,
            ended="interrupted" if is_interrupted else "done" if search.is_finished else "budget",
            notes=list_notes(test, search, clusters),
            runs=clusters.count,
            cpu_s=round(time.process_time() - began_cpu_s, 2),
            original=str(original),
            measurement=summarize_measurements(target, measured),
            wall_s=round(time.monotonic() - began_s, 1),
        )
        if (best := search.best) is None:
            return summary, None
        shrunk, run = replace(best.apply_to(test), time_limit_s=choose_time_limit(search)), create_directory()
        path, results = clusters.failed_runs[best]
        _copy_run(path, run.path)
    size = Size(len(best.faults), results.operations["total"], best.nodes, best.clients, round(best.seconds, 2))
    return _save(replace(summary, after=size), shrunk, results, target, run, terminal), shrunk


def _copy_run(source: Path, destination: Path) -> None:
    """Copy a run's directory, without the sockets and pipes that nodes have left. Raises `EnvironmentFailure`."""

    def copy_if_regular(file: str, to: str) -> None:
        if Path(file).is_file():
            shutil.copy2(file, to)

    try:
        shutil.copytree(source, destination, symlinks=True, copy_function=copy_if_regular, dirs_exist_ok=True)
    except OSError as error:
        raise EnvironmentFailure(f"{destination}: the shrunk run cannot be saved: {error}") from error


def _save(
    summary: Summary, shrunk: Test, results: Results, target: Target, run: RunDirectory, terminal: Terminal
) -> Summary:
    """Add the scenario, the summary and the reports to the copy of a failing run. Return the completed summary."""
    signature, command = target.find_in(results), replay_command(str(run.path), shrunk)
    assert signature is not None
    results = replace(results, command=command)
    ended_s = run.results.stat().st_mtime
    save(run.results, results)
    os.utime(run.results, (ended_s, ended_s))  # listings take the length of a run from the times of its files
    summary = replace(
        summary,
        signature=signature,
        reason=load_results(run.path).with_failure_first(signature).checks[signature.checker].reason,
        seed=results.seed,
        run=str(run.path),
        artefact=str(run.artefact),
        command=command,
        scenario=shrunk.scenario or None,
        timeline=timeline(run.path, signature),
    )
    save(run.path / SUMMARY, summary)
    texts = {
        SCENARIO: format_scenario(shrunk, [str(signature), describe_measurement(summary.measurement)]),
        "timeline.txt": "".join(f"{entry}\n" for entry in summary.timeline),
    }
    for name, text in texts.items():
        terminal.best_effort(name, partial(replace_file, run.path / name, text.encode()))
    write_reports(shrunk, results, run, terminal)
    run.finish(terminal.say)
    return summary


def print_scenario_summary(summary: Summary, shrunk: Test | None, terminal: Terminal) -> None:
    """Print the summary and a verdict: invalid if the failure was reproduced, else unknown."""
    if terminal.json:
        terminal.document(summary)
        return
    terminal.lines(render_shrink_summary(summary))
    cost = f"{summary.wall_s:.0f} s, {summary.runs} run{'s' * (summary.runs != 1)}"
    if summary.run is None and summary.ended == "interrupted":
        terminal.verdict(Verdict.UNKNOWN, "unknown: interrupted before the failure was found again")
        return
    if summary.run is None or shrunk is None:
        hint = "it is fixed, or too rare to shrink in this time; try a larger --wall, or `splitbrain replay --times 10`"
        terminal.verdict(Verdict.UNKNOWN, f"unknown: the failure was not found again in {cost}: {hint}")
        return
    command = scenario_command(str(Path(summary.run, SCENARIO)), shrunk)
    terminal.lines([f"to run         {command}", f"took           {cost}", f"report page    {Path(summary.run, PAGE)}"])
    terminal.verdict(Verdict.INVALID, f"invalid: {summary.reason}")
