"""Shrink a run of any system to a scenario on fresh clusters, and store a failing run of it."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.command_lines import replay_command
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.replay.proof import RECURRENCES, MeasuredRate, save_rate
from splitbrain.harness.replay.recurrence import tally_replays
from splitbrain.harness.shrink.comparison import add_comparison
from splitbrain.harness.shrink.original import RecordedFailure
from splitbrain.harness.shrink.real_nodes.candidate import Candidate
from splitbrain.harness.shrink.real_nodes.causes import list_candidates, list_episodes
from splitbrain.harness.shrink.real_nodes.clusters import (
    FreshClusters,
    choose_time_limit,
    list_notes,
    run_measurements,
    summarize_measurements,
)
from splitbrain.harness.shrink.real_nodes.recording import read_recording
from splitbrain.harness.shrink.real_nodes.search import AttemptOutcome, ScenarioSearch
from splitbrain.harness.shrink.shrunk_run import ShrunkRun
from splitbrain.harness.shrink.summary import Size, Summary
from splitbrain.harness.store import RunDirectory, Say, save, save_keeping_time
from splitbrain.harness.stored_runs.artefact import read_artefact


def shrink_to_scenario(
    failure: RecordedFailure,
    test: Test,
    original: Path,
    wall_s: float,
    create_directory: Callable[[Test], RunDirectory],
    say: Say,
) -> tuple[Summary, ShrunkRun | None]:
    """Search, measure and save. Return the summary, and a run of the scenario if the failure recurred.

    `test` is the recorded one, as the user has confirmed it. Ctrl-C ends the work, and the result so far is saved.
    """
    began_s = time.monotonic()
    began_cpu_s = time.process_time()
    target = failure.target
    test = target.apply_to(test)
    say(f"shrinking {target.signature} on {test.environment} nodes, with a budget of {wall_s:g} s")

    def say_with_time(text: str) -> None:
        say(f"{time.monotonic() - began_s:4.0f} s  {text}")

    def attempt(candidate: Candidate, time_limit_s: float) -> AttemptOutcome:
        clusters.drop_data_except(candidate, search.best)
        return clusters.attempt(candidate, time_limit_s)

    with scratch_directory() as scratch:
        clusters = FreshClusters(test, target, scratch, began_s + wall_s, say_with_time, failure.size.faults)
        search = ScenarioSearch(_list_first_candidates(failure, test), attempt, began_s + wall_s - time.monotonic())
        ended, measured = _search_and_measure(search, test, clusters, say_with_time)
        best = clusters.choose_result(search.best)
        summary = Summary(
            recorded_signature=target.signature,
            before=failure.size,
            ended=ended,
            notes=list_notes(test, search, clusters),
            runs=clusters.count,
            cpu_s=round(time.process_time() - began_cpu_s, 2),
            original=str(original),
            measurement=summarize_measurements(target, measured) if best == search.best else None,
            wall_s=round(time.monotonic() - began_s, 1),
        )
        if best is None:
            return summary, None
        shrunk = replace(best.apply_to(test), time_limit_s=choose_time_limit(search))
        run = create_directory(test)
        _, path, results, _ = clusters.failed_runs[best]
        _copy_run(path, run.path)
    size = Size(len(best.faults), results.operations["total"], best.nodes, best.clients, round(best.seconds, 2))
    signature = target.find_in(results)
    results = replace(results, command=replay_command(str(run.path), shrunk))
    assert signature is not None
    save_keeping_time(run.results, results)
    if summary.measurement is not None:
        _save_rate(run, shrunk, signature, measured)
    shrunk_run = ShrunkRun(shrunk, run, results, signature)
    summary = add_comparison(summary, failure, test.tuning, _set_time_limit(run, shrunk.time_limit_s))
    summary = shrunk_run.save_summary(replace(summary, after=size, scenario=shrunk.scenario or None))
    run.finish(say)
    return summary, shrunk_run


def _search_and_measure(
    search: ScenarioSearch, test: Test, clusters: FreshClusters, say: Say
) -> tuple[Literal["done", "budget", "interrupted"], list[Results]]:
    """Return why the work ended, and the measurements of the best scenario. Ctrl-C keeps those made so far."""
    measured: list[Results] = []
    try:
        search.run()
        if search.best is not None:
            say("measuring the result on fresh clusters")
            for results in run_measurements(search.best, test, search, clusters):
                measured.append(results)  # noqa: PERF402 - `list` would lose them all on Ctrl-C
            clusters.repeat_until_kept(search.best)
    except KeyboardInterrupt:
        return "interrupted", measured
    if search.is_finished:
        return "done", measured
    return "budget", measured


def _save_rate(run: RunDirectory, test: Test, signature: Signature, measured: Sequence[Results]) -> None:
    """Keep the rate with the shrunk run, for `replay --prove-fix` and for its exported test."""
    tally = tally_replays(signature, measured)
    if tally.failed >= RECURRENCES:
        save_rate(run.path, MeasuredRate(tally=tally, seconds=test.time_limit_s, environment=test.environment))


def _list_first_candidates(failure: RecordedFailure, test: Test) -> list[Candidate]:
    if failure.artefact.scenario:
        own_tuning = failure.artefact.definition.as_requested.tuning
        return list_episodes(test, test.has_leader, own_tuning, failure.size.faults)
    return list_candidates(read_recording(test, failure.artefact.schedule, failure.run, failure.target))


def _copy_run(source: Path, destination: Path) -> None:
    """Copy a run's directory, without the sockets and pipes that nodes have left. Raises `EnvironmentFailure`."""

    def copy_if_regular(file: str, to: str) -> None:
        if Path(file).is_file():
            try:
                os.link(file, to)  # a copy would fill the holes of the nodes' sparse files
            except OSError:
                shutil.copy2(file, to)

    try:
        shutil.copytree(source, destination, symlinks=True, copy_function=copy_if_regular, dirs_exist_ok=True)
    except OSError as error:
        raise EnvironmentFailure(f"{destination}: the shrunk run cannot be saved: {error}") from error


def _set_time_limit(run: RunDirectory, time_limit_s: float) -> Test:
    """Give a copied run the time limit that was measured, and return its test.

    An attempt of the search may have had time for a single round, and its replay would fail less often than reported.
    """
    artefact = read_artefact(run.path)
    test = replace(artefact.definition, time_limit_s=time_limit_s)
    save_keeping_time(run.definition, test)
    save(run.artefact, replace(artefact, definition=test))
    return test
