"""Runs of scenarios: roles, rounds, and what they may claim."""

from __future__ import annotations

import json
from itertools import pairwise

import pytest

from splitbrain import simulate
from splitbrain.harness.checks import coverage
from splitbrain.harness.checks.coverage import count_overlaps
from splitbrain.harness.cli import call
from splitbrain.harness.systems.builtin.raft import Raft
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support.toys.quirky_system import call_json, write_adapter

CUT_LEADER = ["wait 200ms", "start partition on leader", "wait 2s", "stop partition", "start kill on previous"]


def play(steps, **options):
    return simulate(**{"seed": 1, "nodes": 3, "rate": 30, "time_limit": 0.1, **options}, scenario=steps)


@pytest.mark.integration
def test_roles_are_assigned_again_in_each_round():
    run = play(CUT_LEADER, time_limit=5)
    run.assert_valid()
    leaders = [played.nodes[0] for played in run.results.rounds]
    assert len(leaders) > 1
    assert all(earlier != later for earlier, later in pairwise(leaders))
    assert [row.nodes for row in run.results.faults if row.fault == "kill"] == [(leader,) for leader in leaders]
    cuts = [row for row in run.results.faults if row.fault == "partition"]
    assert [row.resolved.split(" from ")[0] for row in cuts] == leaders
    assert all(2 <= row.end - row.begin < 2.5 for row in cuts)


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        ("start pause on follower2", "{2}"),
        ("start partition:one-way on leader", "deaf to {0}"),
        ("start clock:offset=1s on follower", "{1}"),
        ("start packets:delay=5ms on leader", "to {0}"),
        ("start disk:slow on follower1", "{1}"),
        ("start transfer on follower2", "to {2}"),
    ],
)
def test_any_fault_can_be_aimed_at_a_role(step, expected):
    run = play([step, "wait 500ms"])
    run.assert_valid()
    (row,), (played,) = run.results.faults, run.results.rounds
    assert expected.format(*played.nodes) in row.resolved
    assert "one-way" in step or len(row.nodes) == 1


def test_previous_is_the_node_that_a_random_partition_cut_off():
    run = play(["start partition:one", "wait 300ms", "start pause on previous", "wait 300ms"], nodes=5)
    cut, pause = run.results.faults
    assert pause.nodes == (cut.resolved.split(" from ")[0],)


def test_a_node_that_is_down_can_be_cut_off():
    play(["start kill on follower", "start partition on previous", "stop kill", "wait 1s"]).assert_valid()


def test_the_first_failing_round_is_the_last():
    run = play(CUT_LEADER, mutant="Q1", time_limit=1000)
    assert (run.verdict, len(run.results.rounds)) == ("invalid", 1)


@pytest.mark.integration
@pytest.mark.parametrize("workload", Raft.workloads)
def test_every_workload_is_valid_in_rounds(workload):
    run = play(["wait 700ms", "start restart on follower"], workload=workload, time_limit=2)
    run.assert_valid()
    assert len(run.results.rounds) > 1


def test_each_round_has_new_keys_and_all_are_read_at_the_end():
    run = play(["wait 500ms"], time_limit=1)
    rounds, invocations = run.results.rounds, [event for event in run.events if event.type == "invoke"]
    updates = [op for op in invocations if op.f != "read"]  # an audit also reads keys of earlier rounds
    keys = [{op.key for op in updates if played.begin <= op.time / 1e9 < played.end} for played in rounds]
    assert len(keys) > 1
    assert sum(map(len, keys)) == len(set().union(*keys))
    assert {op.key for op in invocations if op.time / 1e9 >= rounds[-1].end} >= set().union(*keys)


def test_a_custom_workload_that_does_not_allow_rounds_gets_one(tmp_path, capsys):
    (tmp_path / "own.py").write_text(
        "from splitbrain.harness.workloads import register\n"
        "class Own(register.Register):\n"
        "    def generator(self, pace):\n"
        "        return pace.staggered(register.RegisterOperations(0, 0, False))\n"
    )
    (tmp_path / "s.toml").write_text('steps = ["wait 300ms"]')
    words = ["--scenario", tmp_path / "s.toml", "--workload", tmp_path / "own.py", "--store", tmp_path, "--json"]
    assert call(["run", "--env", "sim", "--nodes", "3", *map(str, words)]) == 0
    out, err = capsys.readouterr()
    assert len(json.loads(out)["rounds"]) == 1
    assert "cannot run in rounds" in err


@pytest.mark.integration
def test_a_scenario_whose_step_never_works_is_inconclusive():
    run = play(["start kill on follower", "start pause on previous"], rate=5)
    assert run.verdict == "unknown"
    assert "no round carried out the whole scenario; in the last, step 2: pause could not be started" in run.reason
    assert len(run.results.rounds) == 3


def test_a_lasting_fault_stays_while_the_keys_are_read():
    run = play(["wait 300ms", "start kill:leader:lasting"])
    run.assert_valid()
    (kill,) = run.results.faults
    assert any(event.type == "ok" and kill.begin < event.time / 1e9 <= kill.end for event in run.events)


@pytest.mark.integration
def test_a_round_ends_with_its_steps_however_low_the_rate():
    run = play(["wait 1s"], rate=0.01)
    assert run.events[-1].time / 1e9 < run.results.rounds[0].begin + 2


@pytest.mark.slow
def test_a_later_round_does_not_make_up_for_a_custom_check_without_a_verdict(tmp_path):
    check = "calls = []\nclass Once(Check):\n    check = lambda *inputs: calls.append(True) or calls[1]"
    (tmp_path / "s.toml").write_text('env = "local"\nnodes = 1\ntime_limit = 4\nsteps = ["wait 200ms"]')
    adapter = write_adapter(tmp_path, "checks = [Once]", check)
    results = call_json(tmp_path, "run", "--scenario", "s.toml", "--system", adapter)
    assert (results["verdict"], "IndexError" in results["reason"]) == ("unknown", True)


@pytest.mark.slow
def test_a_custom_fault_works_in_every_round_and_the_run_is_listed_with_its_system(tmp_path):
    fault = "from splitbrain import Fault\nclass Poke(Fault):\n    start = lambda *arguments: 'done'"
    (tmp_path / "s.toml").write_text('env = "local"\nnodes = 1\ntime_limit = 4\nsteps = ["start poke", "wait 200ms"]')
    results = call_json(
        tmp_path, "run", "--scenario", "s.toml", "--system", write_adapter(tmp_path, "faults = [Poke]", fault)
    )
    assert results["verdict"] == "valid", results["reason"]
    assert len(results["faults"]) == len(results["rounds"])
    assert call_json(tmp_path, "runs")["runs"][0]["cell"]["system"].endswith("adapter.py")


@pytest.mark.integration
def test_a_failing_scenario_is_replayed_exactly_and_shrunk(tmp_path, capsys):
    run = run_case(define_case(seed=1, nodes=3, rate=30, mutant="Q1", scenario=CUT_LEADER), tmp_path)
    assert call(["replay", str(run.directory), "--store", str(tmp_path)]) == 1
    assert "as recorded" in capsys.readouterr().out
    assert call(["shrink", str(run.directory), "--store", str(tmp_path), "--budget", "1", "--json"]) in (0, 2)
    assert json.loads(capsys.readouterr().out)["before"]["faults"] == 2


@pytest.mark.slow
@pytest.mark.parametrize(("pattern", "verdict"), [("^serving$", "valid"), ("never printed", "unknown")])
def test_a_step_can_wait_for_a_log_line(pattern, verdict, tmp_path):
    timeout = "20s" if verdict == "valid" else "100ms"
    steps = ["start restart on n1", f"wait up to {timeout} for any to log /{pattern}/", "start pause on source"]
    (tmp_path / "s.toml").write_text(
        f'env = "local"\nnodes = 1\ntime_limit = 0.1\nsteps = {json.dumps(["wait 1s", *steps])}'
    )
    results = call_json(tmp_path, "run", "--scenario", "s.toml", "--system", write_adapter(tmp_path))
    assert results["verdict"] == verdict, results["reason"]
    if verdict == "valid":
        assert results["faults"][1]["resolved"] == 'n1, after n1 logged "serving"'
    else:
        assert "step 3: n1 logged no line that matches /never printed/" in results["reason"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("workload", "period", "expected"),
    [("rw-register", 1, "valid"), ("rw-register", 100, "unknown"), ("list-append", 1, "unknown")],
)
def test_writers_need_not_compete_in_rounds_that_give_each_key_one_update(workload, period, expected, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.run.rounds.scripted._EXCEPTION_PERIOD", period)
    monkeypatch.setattr(coverage, "count_overlaps", lambda *arguments: (count_overlaps(*arguments)[0], 0))
    run = play(["wait 15s", "start pause on follower"], workload=workload)
    assert run.results.checks["stats"].verdict == expected
