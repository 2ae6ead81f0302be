"""The profiles of `--nemesis all`: what is drawn, what is left alone, and that such runs can be repeated."""

from __future__ import annotations

import ast
import json
import shlex

import msgspec
import pytest
from msgspec import UNSET
from msgspec.structs import replace

from splitbrain import simulate
from splitbrain.harness.cli import call
from splitbrain.harness.definition import presets
from splitbrain.harness.definition.builder import format_command
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.stored_runs.artefact import build_artefact, read_artefact
from splitbrain.harness.systems.builtin.raft import Raft
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case

SEEDS = range(4 * len(presets.PRESETS))
LEASES = next(seed for seed in SEEDS if presets.select_preset(seed).name == "leases")
SHORT = {"nemesis": "all", "nodes": 3, "time_limit": 4, "interval": 1, "rate": 10}


def define_all(nemesis="all", **options):
    return [define_case(seed=seed, nemesis=nemesis, **options) for seed in SEEDS]


def spec_of(test, name):
    (spec,) = [spec for spec in test.nemesis if spec.name == name]
    return spec


def export(run, path):
    """Return the arguments of the marker in the test that is exported from the run."""
    assert call(["export", str(run), "--pytest", str(path)]) == 0
    (marker,) = ast.parse(path.read_text()).body[-1].decorator_list
    options = {keyword.arg: ast.literal_eval(keyword.value) for keyword in marker.keywords}
    return {"seed": options.pop("seeds")[0], **options}


@pytest.mark.integration
def test_any_seven_consecutive_seeds_have_every_profile_and_every_fault():
    tests = define_all()
    for first in (0, 1, 10):
        seven = tests[first : first + 7]
        assert {test.variation.profile for test in seven} == {profile.name for profile in presets.PRESETS}
        assert {"reads", "snapshot_entries", "apply_per_tick"} == {name for test in seven for name in test.settings()}
    for test in tests:
        assert validate_test(test).lasting
        assert [spec.name for spec in test.nemesis] == [spec.name for spec in parse_nemesis("all", 5)]


@pytest.mark.parametrize("options", [{"nemesis": "partition,clock,transfer"}, {"env": "local"}, {"schedule": []}])
def test_only_all_faults_in_the_simulator_have_a_profile(options):
    assert {(test.variation, test.tuning, test.lasting) for test in define_all(**options)} == {
        (UNSET, None, frozenset())
    }


def test_a_subclass_of_the_built_in_adapter_has_no_profile(tmp_path):
    adapter = tmp_path / "own_raft.py"
    adapter.write_text(
        "from splitbrain.harness.systems.builtin import raft\n\nclass Own(raft.Raft):\n    name = 'own'\n"
    )
    test = define_case(seed=LEASES, nemesis="all", system=f"{adapter}:Own")
    assert (test.variation, test.tuning, test.lasting) == (UNSET, None, frozenset())


def test_explicit_settings_and_named_faults_win():
    named = "partition:bridge,packets:loss,kill:one:lasting"
    for test in define_all(f"all,{named}", tuning="reads=quorum,snapshot-entries=77,apply-per-tick=0"):
        assert test.settings() == {"reads": "quorum", "snapshot_entries": 77, "apply_per_tick": 0}
        assert set(map(repr, parse_nemesis(named, 5))) <= set(map(repr, test.nemesis))
        assert test.lasting == {"kill"}


@pytest.mark.integration
def test_leases_never_meet_clock_faults_that_may_break_them():
    for test in [*define_all(), *define_all(tuning="random"), *define_all(tuning="reads=lease")]:
        has_leases = test.settings().get("reads") == "lease"
        assert (Raft.find_caveat({"reads": "lease"}, "clock", spec_of(test, "clock").given) is None) == has_leases
    assert not any("reads" in test.settings() for test in define_all("all,clock"))


@pytest.mark.parametrize("options", [{"nodes": 1}, {"nodes": 2}, {"concurrency": 2}, {"operation_timeout": 0.1}])
def test_no_lasting_fault_is_drawn_that_a_correct_cluster_might_not_survive(options):
    assert not any(validate_test(test).lasting for test in define_all(**options))


def test_small_chunks_never_meet_a_lasting_delay():
    assert any("packets" in test.lasting for test in define_all())
    assert not any("packets" in test.lasting for test in define_all(tuning="chunk-bytes=100"))


@pytest.mark.integration
def test_a_drawn_lasting_fault_waits_until_the_membership_is_complete():
    run = simulate(seed=LEASES, **{**SHORT, "nemesis": "all,membership:remove:interval=60"})
    (lasting,) = [window for window in run.schedule if window.lasting]
    (membership,) = [window for window in run.schedule if window.fault == "membership"]
    assert 4e9 <= membership.end_ns < lasting.begin_ns
    assert run.results.checks["recovery"].verdict == "valid"
    assert simulate(seed=LEASES, schedule=run.schedule, **SHORT).results.digest == run.results.digest


def test_the_command_has_the_options_as_requested_unless_they_would_draw_another_test():
    test = define_case(seed=LEASES, nemesis="all", tuning="random")
    assert "--nemesis all:interval=5 " in format_command(test)
    assert "--tuning random " in format_command(test)
    assert format_command(replace(test, seed=LEASES + 1), "RUN") == "splitbrain replay RUN"


def test_what_a_record_says_was_requested_is_validated():
    test = define_case(seed=LEASES, nemesis="all")
    with pytest.raises(UsageError, match="--tuning"):
        validate_test(replace(test, variation=replace(test.variation, tuning="$(id)")))


def test_a_replay_on_real_nodes_keeps_the_drawn_settings():
    artefact = build_artefact(define_case(seed=LEASES, nemesis="all"), None, ())
    assert build_replay_test(artefact, "local", 0).options()["tuning"] == "reads=lease"


@pytest.mark.slow
def test_a_run_shows_its_profile_and_is_repeated_by_its_command_schedule_and_export(tmp_path, capfd):
    run = run_case(define_case(seed=LEASES, mutant="C1", **SHORT), tmp_path)
    assert run.verdict == "invalid"
    assert "Leases and clock faults" not in run.reason
    call([*shlex.split(run.results.command)[1:], "--directory", str(tmp_path / "again"), "--store", str(tmp_path)])
    printed = "".join(capfd.readouterr())
    assert "preset leases, with partition:" in printed
    assert "nodes run with reads=lease" in printed
    scheduled = simulate(seed=LEASES, mutant="C1", schedule=run.schedule, **SHORT)
    assert scheduled.schedule == run.schedule
    exported = run_case(define_case(**export(run.directory, tmp_path / "test_it.py")), tmp_path)
    digests = {read_artefact(tmp_path / "again").digest, scheduled.results.digest, exported.results.digest}
    assert digests == {run.results.digest}


@pytest.mark.slow
def test_a_run_that_was_stored_without_a_profile_gets_none(tmp_path):
    old = run_case(define_case(seed=LEASES, **SHORT).as_requested, tmp_path)
    assert "swarm" not in json.loads((old.directory / "test.json").read_text())
    assert old.results.command.startswith("splitbrain replay ")
    replayed = build_replay_test(read_artefact(old.directory), "sim", 0)
    assert msgspec.json.encode(replayed) == msgspec.json.encode(old.test)
    exported = run_case(define_case(**export(old.directory, tmp_path / "test_it.py")), tmp_path)
    assert exported.results.digest == old.results.digest


@pytest.mark.slow
@pytest.mark.parametrize(("mutant", "seed", "rate"), [("Q7", 12, 100), ("E13", 3, 10)])
def test_bugs_that_need_leases_or_a_lasting_fault_are_found(mutant, seed, rate):
    options = {"seed": seed, "nemesis": "all", "time_limit": 15, "rate": rate}
    assert simulate(mutant=mutant, **options).verdict == "invalid"
    assert simulate(**options).verdict == "valid"
