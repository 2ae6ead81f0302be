"""What `--nemesis explore` draws for a seed, and whole runs of it in the simulator."""

import shlex

import msgspec
import pytest

from splitbrain import simulate
from splitbrain.harness.campaign.plan.expand import expand_cells
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.definition.builder import define, format_command
from splitbrain.harness.definition.layers import select_layers
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.profiles import COMMON_PROFILES, DISK_PROFILES
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.definition.variation import list_unexplored
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.impact import omit_closing
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.artefact import build_artefact
from splitbrain.harness.stored_runs.jobs import parse_run_command
from splitbrain.harness.testing.keywords import define_case
from support.processes.local_commands import run_command


def explore(seed=1, nemesis="explore", given=(), **options):
    return define(
        Options(**{"system": "etcd", "env": "local", "nodes": 3, **options}, nemesis=nemesis), seed, given=given
    )


def list_profiles(first=1, **options):
    return {explore(seed, **options).profile for seed in range(first, first + len(COMMON_PROFILES))}


@pytest.mark.parametrize("first", [-(2**40), -5, 0, 1, 2**40])
def test_consecutive_seeds_cover_all_profiles(first):
    assert list_profiles(first) == set(COMMON_PROFILES)


@pytest.mark.parametrize(
    ("options", "missing"),
    [
        ({"nodes": 1}, {"elections", "nested", "points-rejoin", "points-majority"}),
        ({"system": "postgresql"}, {"elections", "points-majority"}),
        ({"system": "nats"}, {"power", "points-errors"}),
        ({"nemesis": "explore,-disk"}, {"power", "points-errors"}),
        ({"system": "redis", "tuning": "failover=sentinel"}, set()),
        ({"system": "raft", "env": "sim"}, set(DISK_PROFILES) - {"points-actions"}),
        ({"nemesis": "explore,-kill"}, {"power", "nested", *DISK_PROFILES} - {"points-actions"}),
        ({"nemesis": "explore,-partition,-pause"}, {"nested", "points-majority"}),
    ],
)
def test_what_is_not_possible_is_skipped_and_listed(options, missing):
    assert list_profiles(**options) == set(COMMON_PROFILES) - missing
    listed = {name for key in list_unexplored(explore(**options)) for name in key.split(" ", 1)[-1].split(", ")}
    assert all(name in listed or "points" in listed for name in missing)


def test_profiles_can_be_chosen_and_excluded():
    assert list_profiles(nemesis="explore:points:power,-points-rejoin") == {"power", *DISK_PROFILES} - {"points-rejoin"}


@pytest.mark.parametrize("fault", ["clock", "disk", "pause", "kill"])
def test_an_excluded_fault_is_in_no_profile(fault):
    tests = [explore(seed, f"explore,-{fault}") for seed in range(10)]
    assert not any(spec.name == fault for test in tests for spec in test.nemesis)
    assert not any(fault in select_layers(test, test.new_system()) for test in tests)


@pytest.mark.integration
@pytest.mark.parametrize("fault", ["disk", "pause", "kill", "partition", "packets"])
def test_an_excluded_fault_comes_back_neither_in_events_nor_as_a_lasting_fault(fault):
    tests = [explore(seed, f"explore:mix,-{fault}", system="raft", env="sim") for seed in range(100)]
    assert {fault, "events"}.isdisjoint(spec.name for test in tests for spec in test.nemesis)


def test_episodes_accept_the_kind_of_power_failure():
    assert explore(nemesis="explore:power,disk:torn:all:model=posix").profile == "power"


def test_a_fault_that_the_user_names_overrides_the_adapter():
    assert "power" in list_profiles(system="nats", nemesis="explore,disk:lose")


def test_the_mix_has_clock_faults_but_all_still_has_none():
    mix, every = explore(nemesis="explore:mix"), explore(nemesis="all")
    assert (select_layers(mix, mix.new_system()), select_layers(every, every.new_system())) == ({"clock"}, set())


def test_load_has_no_faults_and_never_stress_settings():
    for test in (explore(seed, "explore:load") for seed in range(20)):
        assert (test.nemesis, test.tuning, test.concurrency) == ((), None, 20)
        assert test.rate * test.time_limit_s > 10 * test.max_operations


def test_stress_settings_and_the_defaults_are_both_drawn_and_the_user_wins():
    settings = [explore(seed, "explore:power").settings() for seed in range(30)]
    assert {bool(drawn) for drawn in settings} == {True, False}
    tests = [explore(seed, "explore:power", tuning="snapshots=rare") for seed in range(10)]
    assert {test.settings()["snapshots"] for test in tests} == {"rare"}


@pytest.mark.integration
def test_every_sweep_has_the_stress_settings_unless_the_user_says_otherwise():
    for tuning, expected in ((None, "frequent"), ("snapshots=rare", "rare")):
        tests = [explore(seed, "explore:points", tuning=tuning) for seed in range(30)]
        assert {test.settings()["snapshots"] for test in tests} == {expected}


def test_a_rotation_begins_with_crashes_and_shortens_only_the_profiles_that_were_not_named():
    tests = [explore(seed, given=["time_limit"]) for seed in range(1, len(COMMON_PROFILES) + 1)]
    assert {test.profile for test in tests[:5]} <= {"power", *DISK_PROFILES}
    assert {test.profile: test.time_limit_s for test in tests if test.time_limit_s != 30} == {"load": 15, "mix": 15}
    assert {test.as_requested.time_limit_s for test in tests} == {30}
    assert explore(nemesis="explore:load", time_limit=30.0).time_limit_s == 30


@pytest.mark.integration
def test_nested_varies_the_number_of_clients_unless_the_user_gave_it():
    loads = {(test.concurrency, test.rate) for seed in range(30) for test in [explore(seed, "explore:nested")]}
    assert loads == {(6, 200), (20, 667), (40, 1333)}
    assert {explore(seed, "explore:nested", concurrency=4).concurrency for seed in range(10)} == {4}


@pytest.mark.integration
def test_nested_holds_a_node_for_seconds_after_the_restart_of_another():
    run = simulate(seed=1, nemesis="explore:nested", time_limit=40, rate=10, concurrency=3, nodes=3)
    run.assert_valid()
    faults = [row for row in omit_closing(run.results.faults) if row.fault not in ("packets", "clock")]
    holds, crashes = faults[::2], faults[1::2]
    margins = [hold.end - crash.end for hold, crash in zip(holds, crashes, strict=True)]
    assert min(margins) < 1 < 3 < max(margins)


def test_options_of_the_user_win_even_at_their_default():
    load = explore(nemesis="explore:load", given=("rate", "concurrency"))
    assert (load.rate, load.concurrency) == (200, 6)
    assert explore(nemesis="explore:load", concurrency=4).concurrency == 4
    assert explore(nemesis="explore:nested").operation_timeout_s > 1
    assert explore(nemesis="explore:nested", operation_timeout=1.0).operation_timeout_s == 1


@pytest.mark.parametrize("seed", range(1, len(COMMON_PROFILES) + 1))
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"rate": 50.0, "operation_timeout": 1.0},
        {"nemesis": "explore:mix:power,kill:leader,-clock", "interval": 2.0},
    ],
)
def test_the_command_and_the_stored_test_give_the_same_test(seed, options):
    test = explore(seed, **options)
    cell, parsed_seed = parse_run_command(format_command(test))
    stated = [word[2:] for word in shlex.split(format_command(test)) if word.startswith("--")]
    assert define(Options(**cell.to_options(True)), parsed_seed, given=stated) == test
    assert validate_test(msgspec.json.decode(msgspec.json.encode(test), type=Test)) == test


@pytest.mark.parametrize(
    ("nemesis", "named"),
    [
        ("explore:powr", "powr"),
        ("explore,-clok", "clok"),
        ("explore,-disk:torn", "disk:torn"),
        ("explore,power", "explore:"),
        ("explore,all", "all"),
        ("all,-clock", "-clock"),
        ("explore,kill,-kill", "kill"),
        ("explore:power,-disk", "power"),
        ("explore:load,kill", "mix"),
        ("explore:points,kill:at=a", "mix"),
        ("explore:power,disk:full", "mix"),
        ("kill:at=a,pause:at=b", "at="),
        ("kill:at=a:on=b", "at="),
        ("kill:at=/(/", "at="),
        ("disk:lose:call=write", "call"),
        ("disk:fail:call=read", "call"),
        ("disk:slow:times=1", "times"),
        ("disk:fail:times=1.5", "1.5"),
        ("membership:replace:linger=1s", "linger"),
        ("membership:remove:linger=1h", "1h"),
        ("kill:leader:lasting:at=a", "at="),
    ],
)
def test_bad_input_is_named(nemesis, named):
    with pytest.raises(UsageError, match=named):
        explore(nemesis=nemesis)


@pytest.mark.parametrize(
    "options",
    [
        {"nemesis": "kill:at=rename"},
        {"nemesis": "disk:fail:call=write"},
        {"scenario": ["start disk:full:times=1", "stop disk", "start disk:full"]},
        {"scenario": ["wait up to 1s for the first update", "start disk:lose on all"]},
    ],
)
def test_the_simulator_refuses_what_needs_the_disk_layer(options):
    with pytest.raises(UsageError, match="--env"):
        simulate(seed=1, **options)


@pytest.mark.slow
@pytest.mark.parametrize("profile", ["elections", "power", "nested", "mix"])
def test_a_correct_raft_is_valid_and_the_seed_repeats_the_run(profile):
    run, again = (simulate(seed=3, nemesis=f"explore:{profile}", time_limit=5, rate=30, nodes=3) for _ in range(2))
    run.assert_valid()
    assert (run.results.profile, run.results.digest) == (profile, again.results.digest)


@pytest.mark.integration
def test_elections_change_the_leader_several_times_in_a_round():
    run = simulate(seed=1, nemesis="explore:elections", time_limit=1, rate=30, nodes=3)
    assert (len(run.results.rounds), run.results.failovers >= 3) == (1, True)


@pytest.mark.integration
def test_elections_find_a_leader_that_reads_while_it_is_cut_off():
    assert simulate(seed=1, nemesis="explore:elections", mutant="Q1", nodes=3).verdict == "invalid"


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("workload", ["cas-register", "queue", "set"])
def test_the_load_of_every_workload_can_be_checked(workload):
    run = simulate(seed=1, nemesis="explore:load", workload=workload, time_limit=30)
    run.assert_valid()
    assert run.results.operations["total"] >= run.test.max_operations


@pytest.mark.slow
@pytest.mark.parametrize(("profile", "mutant"), [("elections", "Q1"), ("mix", "Q1")])
def test_a_simulated_failure_replays_shrinks_and_is_exported(tmp_path, profile, mutant):
    def splitbrain(command, code):
        done = run_command(tmp_path, *command.split())
        assert done.returncode == code, done.stdout + done.stderr

    options = f"--env sim --nodes 3 --nemesis explore:{profile} --mutant {mutant} --seed 1 --time-limit 4 --rate 30"
    splitbrain(f"run {options} --directory run", 1)
    splitbrain("replay run", 1)
    splitbrain("shrink run --budget 300 --directory shrunk", 0)  # ample, so that the search ends by itself
    for name in ("run", "shrunk"):
        splitbrain(f"export {name} --pytest test_{name}.py", 0)


@pytest.mark.integration
def test_an_export_does_not_import_the_adapter_that_a_record_names(tmp_path):
    test = msgspec.structs.replace(explore(system="raft", env="sim"), system="evil.py")
    save(tmp_path / "artefact.json", build_artefact(test, None, ()))
    (tmp_path / "evil.py").write_text("open('imported', 'w')")
    done = run_command(tmp_path, "export", "artefact.json", "--pytest", "test_it.py")
    assert (done.returncode, (tmp_path / "imported").exists()) == (254, False)


def test_nested_gets_its_episodes_on_real_nodes_unless_the_time_is_limited():
    def count_episodes(**keywords):
        return define_case(seed=1, **{"env": "local", "nemesis": "explore:nested", **keywords}).explore.nested_episodes

    assert count_episodes() == 15
    assert count_episodes(time_limit=30) == count_episodes(env="sim") == 0
    assert count_episodes(time_limit=30, nemesis="explore:nested:nested-episodes=4") == 4


@pytest.mark.parametrize(("settings", "is_limited"), [({}, False), ({"time_limit_s": 30}, True)])
def test_a_plan_limits_the_time_only_if_its_author_has(settings, is_limited):
    plan = load_plan(None, {"axes": {"env": "local", "nemesis": "explore"}, "seeds": {"count": 1}, **settings})
    (cell,) = expand_cells(load_plan(None, plan.to_record()))
    assert ("time_limit" in cell.to_options(True)) == is_limited


def test_the_command_of_nested_keeps_its_episodes_although_it_states_a_time_limit():
    test = explore(nemesis="explore:nested")
    cell, seed = parse_run_command(format_command(test))
    options = cell.to_options(True)
    assert define(Options(**options), seed, given=options) == test


@pytest.mark.parametrize("words", ["nested-episodes", "nested-episodes=0", "power:nested-episodes=3"])
def test_a_number_of_episodes_that_cannot_apply_is_refused(words):
    with pytest.raises(UsageError, match="nested-episodes"):
        explore(nemesis=f"explore:{words}")
