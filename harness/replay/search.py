"""Replay a test with one seed after another, until its recorded failure appears."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.test import Test
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.replay.recurrence import find_recurrence
from splitbrain.harness.store import RunDirectory, Say, create_run_directory


class SeedSearch(NamedTuple):
    """The runs that a search has finished. `found` is the test of the last run, if that run failed as recorded."""

    runs: list[tuple[RunDirectory, Results]]
    found: Test | None


class _OutOfTime(BaseException):
    """An exception that ends a run when the budget of its search is spent.

    An `except Exception` in the interrupted run must not catch this.
    """


def search_seeds(
    failure: Signature | None,
    tests: Iterable[Test],
    execute: Callable[[Test, RunDirectory], Results],
    store: Path,
    wall_s: int,
    say: Say,
) -> SeedSearch:
    """Run the tests until one has the failure, or for `wall_s` seconds. A run that the limit cuts short is removed."""
    runs = []
    found = None
    directory = None
    say(f"looking for {failure}, for up to {wall_s} s")
    try:
        with _interrupt_after(wall_s):
            for test in tests:
                directory = create_run_directory(store, test.name, say=say)
                results = execute(test, directory)
                runs.append((directory, results))
                if find_recurrence(failure, results, same_shape=False):
                    found = test
                say(f"seed {test.seed}: {results.verdict}: {directory.path}: {results.reason}")
                if found is not None:
                    break
    except _OutOfTime:
        if directory is not None and not directory.results.exists():
            shutil.rmtree(directory.path)
    return SeedSearch(runs, found)


@contextmanager
def _interrupt_after(seconds: int) -> Iterator[None]:
    """Raise `_OutOfTime` in the block once the time has passed. This works only in the main thread."""

    def interrupt(*_: object) -> None:
        raise _OutOfTime

    previous = signal.signal(signal.SIGALRM, interrupt)
    signal.alarm(seconds)
    try:
        yield
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, previous)
