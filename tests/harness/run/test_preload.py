"""`--preload`: many keys are written before the first fault, rounds read a sample, and the last phase reads all."""

import json
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain import simulate
from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.builder import format_command
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import UsageError
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.run.final_phase import FinalPhase
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support.defects import ailing_server

needs_programs = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")

ADAPTERS = Path(ailing_server.__file__).with_name("forgetful_store.py")
KEY_COUNT = 80
RESTART = ["wait 1s", "start kill on n2", "stop kill"]
SMALL = {"seed": 1, "nodes": 3, "rate": 40, "time_limit": 1, "recovery_timeout": 5, "preload": KEY_COUNT}
WORKLOADS = [
    *("register", "cas-register", "eventual-register", "set", "set-full", "counter", "log", "lock"),
    *("watch", "scan", "feed", "list-append", "rw-register", "predicate"),
]


def sweep(names):
    """Return parameters of which only the first runs for every change."""
    return [names[0], *(pytest.param(name, marks=[pytest.mark.slow, pytest.mark.rotated]) for name in names[1:])]


def run_store(adapter, workload="register", roles="equal", **options):
    transactions = "registers" if workload == "rw-register" else "lists"
    tuning = f"roles={roles},transactions={transactions}"
    system = f"{ADAPTERS}:{adapter}"
    return simulate(system=system, workload=workload, tuning=tuning, scenario=RESTART, **SMALL | options)


def list_keys(run, f, begin_s, end_s):
    events = [event for event in run.events if begin_s <= event.time / 1e9 <= end_s]
    return {event.key for event in events if event.f == f and event.type == "ok"}


@pytest.mark.integration
def test_rounds_read_a_sample_and_the_last_phase_reads_all():
    run = simulate(workload="register", scenario=RESTART, **SMALL | {"time_limit": 4})
    run.assert_valid()
    assert run.results.preloaded == KEY_COUNT
    written = list_keys(run, "write", 0, run.results.began_ns / 1e9)
    assert len(written) >= KEY_COUNT

    rounds = run.results.rounds
    samples = [frozenset(written & list_keys(run, "read", played.begin, played.end)) for played in rounds]
    assert len(set(samples)) == len(rounds) > 1
    assert all(0 < len(sample) < KEY_COUNT / 2 for sample in samples)
    assert written <= list_keys(run, "read", rounds[-1].end, float("inf"))


@pytest.mark.integration
@pytest.mark.parametrize("workload", sweep(["queue", "total-queue", "at-least-once-queue", "lock"]))
def test_keys_that_a_look_changes_may_be_sampled_again(workload):
    run = simulate(workload=workload, scenario=RESTART, **SMALL | {"time_limit": 6, "preload": 20})
    run.assert_valid()
    assert len(run.results.rounds) > 1


@needs_programs
@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("workload", WORKLOADS)
def test_a_correct_store_passes(workload):
    run = run_store("Store", workload, time_limit=4)
    run.assert_valid()
    counts = run.results.audit.keys_by_node.values()
    # A look at a lock takes it, so each look goes to one node.
    assert (sum(counts) if workload == "lock" else min(counts)) > KEY_COUNT


@needs_programs
@pytest.mark.integration
@pytest.mark.parametrize("workload", sweep(WORKLOADS))
def test_the_loss_of_one_key_is_found(workload):
    run = run_store("LosesKey", workload)
    check = "recovery" if workload == "log" else "linearizable"  # a poll may lag
    assert run.results.checks[check].verdict == "invalid", run.reason


@needs_programs
@pytest.mark.integration
@pytest.mark.parametrize("roles", sweep(["followers-refuse", "followers-hang", "shards", "moving-leader"]))
def test_all_keys_are_written_although_some_nodes_refuse(roles):
    run = run_store("Store", roles=roles)
    run.assert_valid()
    assert run.results.preloaded == KEY_COUNT


@needs_programs
@pytest.mark.integration
def test_too_few_keys_are_inconclusive():
    run = run_store("Full", recovery_timeout=0.3)
    assert run.verdict == "unknown"
    assert 0 < run.results.preloaded < KEY_COUNT
    assert "the quota is used up" in run.reason


@pytest.mark.integration
def test_unread_keys_are_inconclusive(monkeypatch):
    monkeypatch.setattr(FinalPhase, "examine_all_keys", FinalPhase.examine)
    assert simulate(nemesis="none", **SMALL).verdict == "unknown"


@pytest.mark.integration
def test_explicit_operations_keep_their_keys_and_times():
    read = {"time_ns": 500_000_000, "client": 0, "f": "read", "key": 7}
    run = simulate(nemesis="none", operations=[read], **SMALL)
    run.assert_valid()
    events = [event for event in run.events if event.key == 7]
    assert {event.f for event in events} == {"read"}
    assert events[0].time == run.results.began_ns + read["time_ns"]


@pytest.mark.parametrize(
    "options", [{"workload": "bank"}, {"workload": "unique-ids"}, {"preload": -1}, {"preload": 1.5}]
)
def test_an_impossible_preload_is_refused(options):
    with pytest.raises(UsageError, match="preload"):
        define_case(**SMALL | options)


@needs_programs
@pytest.mark.slow
def test_preloaded_directories_do_not_count_as_writes_that_streams_have_missed():
    run_store("Store", "watch", preload=300).assert_valid()


# -- explore


def count_preloads(nemesis, seed_count, **options):
    tests = [define_case(seed=1 + number, env="local", nemesis=nemesis, **options) for number in range(seed_count)]
    return Counter(test.profile for test in tests if test.draws_preload)


def test_each_profile_with_points_preloads_once_in_four_runs():
    expected = Counter(set(profiles.DISK_PROFILES) - {profiles.FIRST_START})
    assert count_preloads("explore", 4 * len(profiles.COMMON_PROFILES)) == expected
    assert count_preloads("explore", len(profiles.COMMON_PROFILES))
    assert count_preloads("explore:points-service", 8) == {profiles.SERVICE: 2}


@pytest.mark.parametrize("options", [{"preload": 0}, {"preload": 5}, {"workload": "bank"}])
def test_no_profile_preloads_against_the_test(options):
    assert not count_preloads("explore:points-service", 4, **options)


@pytest.mark.slow
@pytest.mark.local
def test_the_number_that_a_profile_has_reached_is_replayed(tmp_path):
    options = {"env": "local", "nodes": 1, "time_limit": 1, "operation_timeout": 5}
    test = define_case(system=f"{ADAPTERS}:Store", nemesis="explore:points-service", seed=4, **options)
    run = run_case(test, tmp_path)
    assert run.results.preloaded > 0
    assert json.loads((run.directory / "test.json").read_text())["preload"] == run.results.preloaded

    artefact = read_artefact(run.directory)
    assert format_command(artefact.definition) == format_command(replace(test, closing_faults="restart"))
    replay = build_replay_test(artefact, "local", 0)
    assert replay.options()["preload"] == run.results.preloaded
