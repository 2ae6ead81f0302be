"""Whole runs that call an operator's action under conditions, or that learn that a system has no failover."""

import json

import pytest

from splitbrain import simulate
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.report.evidence import describe_evidence
from support import SUPPORT
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command

SYSTEM = f"{SUPPORT}/toys/operated_store.py:Operated"
RESTART = ["wait 300ms", "start kill on n1", "stop kill"]

pytestmark = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")


def run(bug="none", **options):
    defaults = {"system": SYSTEM, "seed": 1, "nodes": 2, "rate": 10, "time_limit": 0.1}
    return simulate(**{**defaults, "tuning": f"bug={bug}", **options}).results


def sweep(bug="none", more="", **options):
    return run(bug, **{"nemesis": f"explore:points-actions{more}", "time_limit": 45, **options})


def count_calls(row):
    return {node: calls["worked"] for node, calls in row.evidence["calls"].items()}


# -- steps


@pytest.mark.integration
def test_a_step_that_waits_for_its_target_records_that():
    results = run("starting", scenario=[*RESTART, "start inspect on n1"])
    (delay,) = results.rounds[0].delays
    assert (results.verdict, delay.step, 1 < delay.seconds < 3) == ("valid", 4, True)


@pytest.mark.integration
@pytest.mark.parametrize(("bug", "verdict"), [("starting", "invalid"), ("none", "valid")])
def test_a_step_that_does_not_wait_meets_a_starting_node(bug, verdict):
    results = run(bug, scenario=[*RESTART, "wait 500ms", "start inspect:no-wait on n1"])
    assert (results.verdict, results.rounds[0].delays) == (verdict, ())
    assert results.faults[1].begin - results.faults[0].end < 1


@pytest.mark.integration
@pytest.mark.parametrize("option", ["no-wait", "repeat"])
def test_refusals_do_not_let_an_action_pass_that_never_works(option):
    results = run(scenario=[f"start broken:{option} on n1", "wait 100ms"])
    assert (results.verdict, results.checks["nemesis"].verdict) == ("unknown", "unknown")


@pytest.mark.integration
@pytest.mark.parametrize(("bug", "verdict"), [("stuck", "invalid"), ("none", "valid")])
def test_a_repeated_action_must_work_again_after_a_crash(bug, verdict):
    steps = ["start inspect:repeat on all", "wait 100ms", "start restart on n2", "wait 300ms"]
    assert run(bug, scenario=steps).checks["recovery"].verdict == verdict


@pytest.mark.integration
def test_repeated_calls_go_to_all_nodes_and_never_overlap():
    results = run(scenario=["start seal:repeat on all", "wait 500ms"])
    assert results.verdict == "valid", results.reason
    counts = count_calls(results.faults[0])
    assert min(counts.values()) > 5
    assert f"n2 ({counts['n2']} worked)" in describe_evidence(results.faults[0])


@pytest.mark.integration
def test_an_action_that_restarts_its_node_is_repeated_only_in_a_healthy_cluster():
    results = run(scenario=["start bounce:repeat on all", "wait 5s"])
    assert results.verdict == "valid", results.reason
    assert len(results.downtime) == sum(count_calls(results.faults[0]).values()) > 2


@pytest.mark.integration
def test_a_step_waits_until_a_node_is_ready():
    results = run(scenario=[*RESTART, "wait up to 5s for n1 to be ready", "start inspect on n1"])
    kill, inspect = results.faults
    assert (results.rounds[0].delays, inspect.begin - kill.end > 1) == ((), True)
    assert run(scenario=[*RESTART, "wait up to 500ms for n1 to be ready"]).rounds[0].problem.startswith("step 4")


# -- the sweep


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(
    ("bug", "condition"),
    [
        ("repeated", "repeated"),
        ("starting", "starting"),
        ("slow", "300 ms"),
        ("clock-back", "set back"),
        ("clock-forward", "set forward"),
    ],
)
def test_the_sweep_finds_a_bug_that_needs_its_condition(bug, condition):
    results = sweep(bug, preload=60)
    assert results.verdict == "invalid"
    assert condition in results.rounds[-1].condition
    assert results.rounds[-1].condition in results.reason
    assert condition not in str(results.checks["exits"].violation)


@pytest.mark.slow
@pytest.mark.rotated
def test_a_lost_write_names_its_condition_although_later_reads_show_it_too():
    results = sweep("forgets", nodes=1, preload=60)
    assert results.deciding_check == "linearizable"
    assert results.rounds[-1].condition in results.reason


@pytest.mark.parametrize("step", ["start inspect:repeat=3", "start kill:repeat", "stop inspect:repeat"])
def test_a_misplaced_option_is_refused(step):
    with pytest.raises(UsageError):
        run(scenario=["start seal on n1", step])


@pytest.mark.slow
@pytest.mark.rotated
def test_a_correct_system_passes_every_pair_although_it_refuses_some_calls():
    results = sweep(more=",seal", time_limit=80)
    assert results.verdict == "valid", results.reason
    assert (len(results.conditions), [row for row in results.conditions if row.is_left]) == (16, [])
    assert any(calls["failed"] for row in results.faults for calls in row.evidence.get("calls", {}).values())


@pytest.mark.integration
def test_every_action_is_first_called_undisturbed_even_after_the_time_limit():
    results = sweep(more=",seal,only-last,shutdown", time_limit=0.1)
    assert results.verdict == "valid", results.reason
    assert {row.fault for row in results.faults if not row.is_closing} == {"inspect", "seal", "only-last", "shutdown"}
    assert all(row.is_left for row in results.conditions)


@pytest.mark.integration
def test_an_action_that_never_works_is_noticed():
    assert sweep(more=",broken", time_limit=0.1).verdict == "unknown"


@pytest.mark.parametrize("item", ["shutdown:repeat", "wipe:no-wait"])
def test_a_custom_fault_with_a_built_in_name_refuses_options_that_its_stored_run_could_not_have(item):
    with pytest.raises(UsageError):
        parse_nemesis(item, 1, custom=["shutdown", "wipe"])


# -- what the store remembers


@pytest.fixture
def command(tmp_path):
    require_layers("disk")

    def run_locally(name, options, system=SYSTEM):
        done = run_command(tmp_path, name, "--system", system, "--env", "local", "--json", *options.split())
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    return run_locally


@pytest.mark.slow
@pytest.mark.rotated
def test_a_failed_pair_is_avoided_by_its_campaign_and_retried_by_the_next(command, tmp_path):
    options = "--nodes 1 --nemesis explore:points-actions,-disk --tuning bug=starting --preload 0 --rate 20"
    first, second = command("campaign", f"{options} --time-limit 15 --seeds 1..2")["runs"]
    assert (first["verdict"], second["verdict"]) == ("invalid", "valid")
    assert run_command(tmp_path, "replay", first["run"], "--system", SYSTEM).returncode == 1

    (retry,) = command("campaign", f"{options} --time-limit 0.1 --seeds 3..3")["runs"]
    assert retry["verdict"] == "invalid"


@pytest.mark.slow
@pytest.mark.rotated
def test_damage_that_only_a_later_restart_shows_is_found_again_by_the_next_campaign(command):
    options = "--nodes 1 --nemesis explore:points-actions,-disk --tuning bug=truncates --preload 0 --rate 20 --seeds 1"
    runs = [command("campaign", f"{options} --time-limit {limit_s}")["runs"][0] for limit_s in (20, 0.1)]
    assert [run["verdict"] for run in runs] == ["invalid", "invalid"]


@pytest.mark.slow
@pytest.mark.rotated
def test_runs_continue_the_sweep_of_their_store(command):
    options = "--nodes 1 --nemesis explore:points-actions,-kill --preload 0 --rate 20 --time-limit 4"
    runs = [command("run", f"{options} --seed {seed}")["conditions"] for seed in (1, 2)]
    played = [{row["condition"] for row in rows if row["episodes"]} for rows in runs]
    left = [sum(row["is_left"] for row in rows) for rows in runs]
    assert played[1] - played[0]
    assert left[1] < left[0] == 3 - len(played[0])


@pytest.mark.slow
@pytest.mark.rotated
def test_io_errors_are_injected_although_the_system_has_no_failover(command):
    options = "--nodes 3 --nemesis explore:points-errors --tuning bug=no-failover --preload 0 --rate 20 --time-limit 1"
    first, second = (command("run", f"{options} --seed {seed}") for seed in (1, 2))
    for results, partitions in ((first, 1), (second, 0)):
        faults = [row["fault"] for row in results["faults"]]
        assert (faults.count("partition"), "disk" in faults) == (partitions, True)
        assert "has_failover" in results["warnings"]["failover"]


@pytest.mark.slow
@pytest.mark.parametrize(("adapter", "learns"), [("Operated", True), ("Declared", False)])
def test_only_the_first_wait_for_a_failover_is_in_vain_unless_the_adapter_promises_one(adapter, learns):
    system = SYSTEM.replace(":Operated", f":{adapter}")
    nemesis = "explore:elections,-packets,-clock,-inspect"
    results = run("no-failover", system=system, nodes=3, nemesis=nemesis, time_limit=20, rate=5, seed=2)
    incomplete = [played for played in results.rounds if played.problem]
    assert (len(incomplete) == 1, "failover" in results.warnings) == (learns, learns)
