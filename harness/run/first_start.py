"""Run a test that crashes nodes in their first start. A cluster starts only once, so each round needs a new one.

The first cluster starts undisturbed: a crash can be blamed for a cluster that does not form only if one forms without.
Every cluster is checked in full. The run keeps the files of the last, which is the one that failed if any did.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.exercised import POINT, PointRow, sum_point_rows
from splitbrain.harness.checks.judge import Results
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run.rounds import MAX_INCOMPLETE_ROUNDS
from splitbrain.harness.run.runner import create_session, create_source, execute_and_check, save_results
from splitbrain.harness.store import DEFINITION, RunDirectory
from splitbrain.harness.systems.base import System


def run_first_starts(
    test: Test,
    environment: Environment,
    system: System,
    directory: RunDirectory,
    renew: Callable[[int], tuple[Environment, System]],
) -> Results:
    """Do what `runner.run` does, on new clusters from `renew`, until one fails or the time limit has passed."""
    kept = {DEFINITION, *(path.name for path in directory.path.iterdir())}
    now_ns = environment.now_ns
    control = None
    points = list[PointRow]()
    misses = 0
    deadline_ns = 0
    source = create_source(test, system, directory, environment.say)
    assert source is not None
    for number in count():
        session = create_session(test, environment, system, directory, source, control=control)
        results, events = execute_and_check(session)
        results = source.amend(results)
        points = sum_point_rows([*points, *(results.points or ())])
        if control is None:
            control = session.observations
            deadline_ns = now_ns() + int(test.time_limit_s * 1e9)
        control.hits = session.observations.hits
        misses = 0 if results.faults or not number else misses + 1
        has_passed = results.verdict is Verdict.VALID if results.faults else _is_valid_without_faults(results)
        if not has_passed:
            is_over = True
        elif source.substitutes.is_pending or not number:
            is_over = False
        elif results.faults:
            is_over = now_ns() >= deadline_ns or not _has_hit(results)
        else:
            retries = sum(request.count for request in results.requests if request.kind == POINT)
            is_over = misses >= MAX_INCOMPLETE_ROUNDS + retries
        if is_over:
            break
        _remove_files(directory.path, kept)
        environment, system = renew(number)
    results = replace(results, points=points) if points else results
    save_results(test, results, events, directory, environment.say)
    return results


def _has_hit(results: Results) -> bool:
    return any(row.point for row in results.faults)


def _is_valid_without_faults(results: Results) -> bool:
    return all(check.verdict is Verdict.VALID for name, check in results.checks.items() if name != "nemesis")


def _remove_files(directory: Path, kept: Collection[str]) -> None:
    """Remove what a cluster has left. Raises `EnvironmentFailure`."""
    try:
        for path in [path for path in directory.iterdir() if path.name not in kept]:
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
    except OSError as error:
        raise EnvironmentFailure(f"{directory}: the files of a cluster cannot be removed: {error}") from error
