"""Runs that version 0.1.0 recorded: their faults are read as it read them, and are written as it wrote them.

The directories in `recorded_runs` together have every fault, with drawn and with given parameters.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import msgspec
import pytest

from splitbrain.checkers.formats import jsonl
from splitbrain.checkers.formats.files import open_binary
from splitbrain.checkers.history import NEMESIS
from splitbrain.harness.checks.results import Results
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.explicit_schedule import schedule_from_history
from splitbrain.harness.nemesis.history import parse_outcome, recorded_faults
from splitbrain.harness.nemesis.impact import fault_rows
from splitbrain.harness.store import ARTEFACT, HISTORY, RESULTS
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.stored_runs.statistics import read_facts

RUNS = sorted((Path(__file__).parent / "recorded_runs").iterdir())
every_run = pytest.mark.parametrize("run", RUNS, ids=lambda run: run.name)


def events_of(run):
    with open_binary(run / HISTORY) as lines:
        return [event for _, event in jsonl.parse_events(lines, HISTORY, "error")]


def results_of(run):
    return msgspec.json.decode((run / RESULTS).read_bytes(), type=Results)


def test_every_fault_of_that_version_was_recorded():
    assert len({row.fault for run in RUNS for row in results_of(run).faults}) == 9


@every_run
def test_the_rows_of_its_faults_are_the_same(run):
    assert fault_rows(events_of(run)) == tuple(results_of(run).faults)
    assert read_facts(run).results.proven_faults() == Counter(row.fault for row in results_of(run).faults)


@every_run
def test_its_schedule_is_the_same(run):
    assert schedule_from_history(events_of(run)) == read_artefact(run / ARTEFACT).schedule


@every_run
def test_its_faults_can_be_repeated(run):
    for fault in recorded_faults(events_of(run)):
        kind = FAULTS[fault.name]
        assert kind.from_request(fault.asked)
        assert kind.decode_injection(fault.begun.resolved).describe() == fault.begun.description


@every_run
def test_the_outcomes_of_the_nemesis_are_written_as_they_were(run):
    completions = [event for event in events_of(run) if event.process == NEMESIS][1::2]
    assert completions
    for event in completions:
        assert msgspec.json.encode(parse_outcome(event)) == msgspec.json.encode(event.value)
