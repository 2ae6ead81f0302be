"""Apply a baseline to the failures of replays, which belong to no campaign."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.campaign.gate.baseline import read_baseline
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.test import Test
from splitbrain.harness.failures.preceding import find_kinds
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.replay.recurrence import IsAccepted, accept_nothing
from splitbrain.harness.stored_runs.jobs import Cell


def read_accepted(path: Path | None, test: Test) -> IsAccepted:
    """Return what the baseline in this file, if any, accepts in replays of the test. Raises `UsageError`."""
    if path is None:
        return accept_nothing
    baseline = read_baseline(path)
    tuning = test.as_requested.tuning  # a campaign's scope does not have the settings that a run has drawn
    cell = Cell(env=test.environment, system=test.system, workload=test.workload, tuning=tuning, mutant=test.mutant)

    def is_accepted(results: Results, failure: Signature) -> bool:
        kinds = find_kinds(results.preceding_faults or (), failure)
        entries = [entry for entry in baseline.failures if entry.names(failure) and entry.allows(kinds)]
        return any(entry.scope and entry.scope.includes(cell, results.spellings) for entry in entries)

    return is_accepted
