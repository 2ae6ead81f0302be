"""Which revision a test gets, and that whatever repeats the test keeps it."""

import json
import runpy
import shlex
from pathlib import Path

import pytest
from msgspec import UNSET

from splitbrain import simulate
from splitbrain.harness.definition.builder import define, format_command
from splitbrain.harness.definition.default_revision import SeedSource
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.revisions import FIRST, LATEST
from splitbrain.harness.definition.scenario_file import format_scenario
from splitbrain.harness.errors import UsageError
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.report.regression import render_simulated_test
from splitbrain.harness.stored_runs.artefact import build_artefact
from splitbrain.harness.stored_runs.jobs import parse_run_command
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.stored_runs.verification import read_run_row
from splitbrain.harness.testing.keywords import define_case, parse_case
from splitbrain.harness.testing.run import run_case
from support import SUPPORT
from support.preloaded import run_forked

PROGRAM = str(Path(__file__).parents[3] / "examples/job_queue/job_queue.py")
WITH_SIZES = f"{SUPPORT / 'matrix_system.py'}:Matrix"
SHORT = {"seed": 1, "nodes": 3, "rate": 10, "time_limit": 2}
STEPS = ["start kill on n1"]

every_revision = pytest.mark.parametrize("revision", range(FIRST, LATEST + 1))


@pytest.mark.parametrize(
    ("options", "of_run", "pinned", "unpinned"),
    [
        ({"env": "sim"}, FIRST, FIRST, FIRST),
        ({"env": "sim", "nemesis": "all"}, FIRST, FIRST, FIRST),
        ({"env": "sim", "preload": 5}, LATEST, 5, LATEST),
        ({"env": "sim", "nemesis": "explore"}, LATEST, 3, LATEST),
        ({"env": "sim", "system": PROGRAM}, LATEST, 3, LATEST),
        ({"env": "sim", "system": WITH_SIZES}, LATEST, 5, LATEST),
        ({"env": "sim", "system": PROGRAM, "revision": 2}, 2, 2, 2),
        ({"env": "docker"}, LATEST, LATEST, LATEST),
        ({"env": "vm"}, LATEST, LATEST, LATEST),
    ],
)
def test_the_default_depends_on_what_runs_and_on_the_source_of_the_seed(options, of_run, pinned, unpinned):
    assert define(Options(**options), 1).revision_number == of_run
    assert parse_case(SeedSource.PINNED, seed=1, **options).test.revision_number == pinned
    assert parse_case(SeedSource.SESSION, seed=1, **options).test.revision_number == unpinned


@pytest.mark.parametrize(
    ("options", "pinned", "unpinned"),
    [({}, FIRST, FIRST), ({"system": PROGRAM}, 3, LATEST), ({"system": PROGRAM, "operations": []}, FIRST, LATEST)],
)
def test_auto_gets_the_default_of_the_environment_that_is_chosen(options, pinned, unpinned):
    for source, revision in ((SeedSource.PINNED, pinned), (SeedSource.SESSION, unpinned)):
        case = parse_case(source, seed=1, env="auto", **options)
        assert case.define_for("sim").revision_number == revision


@pytest.mark.parametrize(
    ("options", "revision"), [({}, 5), ({"revision": None}, 5), ({"revision": 3}, 3), ({"operations": []}, FIRST)]
)
def test_a_client_that_deletes_moves_only_the_default_of_a_generated_workload(options, revision):
    case = parse_case(SeedSource.PINNED, seed=1, system=PROGRAM, **options)
    assert case.define_for("sim", client_deletes=True).revision_number == revision


@pytest.mark.parametrize(
    ("options", "stored"),
    [
        ({"env": "local", "scenario": STEPS}, LATEST),
        ({"env": "local", "schedule": []}, LATEST),
        ({"env": "local", "operations": []}, UNSET),
        ({"env": "local", "operations": [], "nemesis": "membership"}, 2),
        ({"system": PROGRAM, "operations": []}, UNSET),
    ],
)
def test_only_explicit_operations_keep_a_scripted_test_as_it_was(options, stored):
    assert define_case(seed=1, **options).behaviour_revision == stored


@pytest.mark.parametrize("stated", [0, LATEST + 1, True, 3.0, "3"])
def test_an_unknown_revision_is_refused(stated):
    with pytest.raises(UsageError, match="revision"):
        define_case(seed=1, revision=stated)


@every_revision
@pytest.mark.parametrize(("nemesis", "default"), [("all", FIRST), ("explore", LATEST)])
def test_the_command_and_its_cell_state_a_revision_that_differs(nemesis, default, revision):
    test = define_case(seed=1, nemesis=nemesis, revision=revision)
    command = format_command(test)
    assert (f"--revision {revision}" in command) == (revision != default)
    cell, _ = parse_run_command(command)
    assert cell.revision == (UNSET if revision == default else revision)


def test_the_command_of_a_simulation_repeats_its_digest(tmp_path):
    results = simulate(nemesis="explore:elections", revision=FIRST, **SHORT).results
    _, *arguments = shlex.split(results.command)
    done = run_forked(*arguments, "--json", cwd=tmp_path)
    assert json.loads(done.stdout)["digest"] == results.digest


def test_the_command_that_an_earlier_release_stored_gets_its_revision(tmp_path):
    run = run_case(define_case(nemesis="explore:elections", revision=2, **SHORT), tmp_path)
    assert load_results(run.directory).command == run.results.command
    assert read_run_row(tmp_path, run.directory).cell.revision == 2
    file = run.directory / "results.json"
    file.write_text(file.read_text().replace(" --revision 2", ""))
    assert load_results(run.directory).command.endswith("--seed 1 --revision 2")
    assert read_run_row(tmp_path, run.directory).cell.revision is UNSET


@every_revision
@pytest.mark.parametrize("options", [{}, {"nemesis": "explore"}, {"system": PROGRAM}, {"operations": []}])
def test_an_exported_simulation_keeps_its_revision(options, revision, tmp_path):
    test = define_case(seed=1, revision=revision, **options)
    file = tmp_path / "exported.py"
    file.write_text(render_simulated_test(build_artefact(test, None, ()), Path.cwd()))
    (function,) = (value for name, value in runpy.run_path(str(file)).items() if name.startswith("test_"))
    keywords = dict(function.pytestmark[0].kwargs)
    (seed,) = keywords.pop("seeds")
    assert define_case(seed=seed, **keywords).revision_number == revision


@every_revision
@pytest.mark.parametrize(("recorded", "replayed"), [("sim", "docker"), ("docker", "sim")])
def test_a_replay_elsewhere_keeps_its_revision(recorded, replayed, revision):
    artefact = build_artefact(define_case(seed=1, env=recorded, revision=revision), None, ())
    assert build_replay_test(artefact, replayed, 0).revision_number == revision


@every_revision
def test_a_scenario_file_keeps_its_revision_unless_another_is_stated(revision, tmp_path):
    file = tmp_path / "scenario.toml"
    file.write_text(format_scenario(define_case(seed=1, env="local", scenario=STEPS, revision=revision), []))
    assert define_case(seed=1, scenario=file).revision_number == revision
    assert define_case(seed=1, scenario=file, revision=2).revision_number == 2


@pytest.mark.integration
def test_a_failure_of_simulate_prints_the_keywords_that_repeat_it():
    options = {"nodes": 3, "nemesis": "partition:leader", "interval": 1, "time_limit": 3, "rate": 100, "mutant": "C1"}
    with pytest.raises(AssertionError, match="seed=2, revision=1"):
        simulate(seed=2, **options).assert_valid()
