"""Shrinking on real nodes: the search against made-up systems, the candidates, and the whole command."""

from __future__ import annotations

import json
import subprocess
import sys
from itertools import count
from pathlib import Path
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain import FaultWindow, simulate
from splitbrain.harness.cli import call
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.shrink.real_nodes.candidate import Candidate, PlannedFault
from splitbrain.harness.shrink.real_nodes.causes import Recording, list_candidates, list_episodes
from splitbrain.harness.shrink.real_nodes.clusters import MIN_TIME_LIMIT_S
from splitbrain.harness.shrink.real_nodes.recording import read_recording
from splitbrain.harness.shrink.real_nodes.search import AttemptOutcome, ScenarioSearch
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.artefact import build_artefact
from splitbrain.harness.testing.keywords import define_case
from support import ROOT
from support.processes.local_commands import run_command
from support.toys.quirky_system import call_json, run_json, write_adapter

S = 1_000_000_000
TEST = define_case(seed=1, env="local", system="etcd", nodes=5)


def cut(begin, end, side, shape="one"):
    others = [node for node in TEST.nodes if node not in side]
    drops = {node: others if node in side else side for node in TEST.nodes}
    return FaultWindow("partition", begin * S, end * S, {"shape": shape}, {"nodes": TEST.nodes, "drops": drops})


def hit(fault, begin, end, *nodes, target="one", **asked):
    return FaultWindow(fault, begin * S, end * S, {"target": target, **asked}, {"nodes": nodes})


WINDOWS = [
    hit("pause", 1, 3, "n4"),
    cut(10, 12, ["n2"]),
    hit("kill", 11, 14, "n2"),
    hit("pause", 30, 32, "n1", "n3", "n5"),
]
RECORDING = Recording(TEST, True, WINDOWS, {window.begin_ns: "n2" for window in WINDOWS})


# -- candidates


def starts(candidate):
    return [step.removeprefix("start ") for step in candidate.to_scenario() if step.startswith("start ")]


def test_no_fault_comes_first_and_then_the_faults_closest_to_the_violations():
    lost_write = [(10.2, 10.3), (40, 40.1)]
    candidates = list_candidates(replace(RECORDING, violations=[lost_write]))
    assert [starts(candidate) for candidate in candidates[:2]] == [[], ["partition on leader"]]
    assert len(candidates[-1].faults) == len(WINDOWS)


def test_a_node_keeps_its_role_from_fault_to_fault():
    recording = replace(RECORDING, leaders={10 * S: "n1", 11 * S: "n3"})
    assert recording.to_candidate(WINDOWS[1:3]).to_scenario() == (
        *("wait 500ms", "start partition on follower1", "wait 1s", "start kill on follower1"),
        *("wait 1s", "stop partition", "wait 2s", "stop kill", "wait 1s"),
    )


def test_a_fault_on_a_later_leader_is_aimed_again():
    windows = [cut(1, 5, ["n2"], "leader"), hit("kill", 3, 4, "n3", target="leader")]
    assert starts(Recording(TEST, True, windows).to_candidate(windows)) == ["partition on leader", "kill:leader"]
    assert starts(Recording(TEST, True, windows).to_replay()) == ["partition:leader", "kill:leader"]


def test_a_system_without_a_leader_keeps_its_nodes_and_log_triggers():
    windows = [hit("flush", 1, 2, "n3"), hit("kill", 3, 4, "n3", target="source", on="flushing")]
    steps = Recording(TEST, False, windows).to_candidate(windows).to_scenario()
    assert [steps[1], *steps[4:6]] == [
        "start flush on n3",
        "wait up to 11s for any to log /flushing/",
        "start kill on source",
    ]


@pytest.mark.parametrize(("ranks", "expected"), [((0, 3), "leader"), ((2, 4), "follower2"), ((0, 1, 2, 3, 4), "all")])
def test_a_smaller_cluster_keeps_minorities_and_majorities(ranks, expected):
    candidate = Candidate(5, 10, 200, True, (PlannedFault("pause", 0, 1, ranks),))
    assert starts(candidate.with_nodes(3)) == [f"pause on {expected}"]


@pytest.mark.parametrize("item", ["wipe", "damage:flip"])
def test_a_cluster_that_loses_data_keeps_a_minority(item):
    candidate = Candidate(5, 10, 200, True, (PlannedFault(item, 0, 1, (1, 2)),))
    assert starts(candidate.with_nodes(3)) == [f"{item} on follower1"]
    assert candidate.with_nodes(2) is candidate.with_nodes(1) is None


def test_a_recorded_partition_of_unknown_nodes_is_aimed_again():
    window = replace(cut(1, 2, ["n1"]), resolved={"nodes": ["n1"], "drops": {"n1": ["n0"], "n0": ["n1"]}})
    assert starts(RECORDING.to_candidate([window])) == ["partition:one"]


def test_a_cut_link_keeps_both_its_ends():
    candidate = Candidate(5, 10, 200, True, (PlannedFault("partition:one-link", 0, 1, (0, 3)),))
    assert starts(candidate.with_nodes(3)) == ["partition:one-link on leader, follower1"]


def test_of_a_scenario_only_the_last_round_is_shrunk():
    run = simulate(seed=1, nodes=3, rate=10, time_limit=4, scenario=["start pause:one", "start kill:leader:lasting"])
    assert len(run.schedule) > 2
    assert [fault.name for fault in list_candidates(read_recording(run.test, run.schedule, None))[-1].faults] == [
        "pause",
        "kill",
    ]


@pytest.fixture(scope="module")
def all_faults():
    """A run with every kind of fault that a scenario can have."""
    nemesis = "partition,clients,packets,clock,kill,restart,pause,slow,disk,transfer,membership"
    run = simulate(seed=1, nemesis=nemesis, interval=2, time_limit=12, rate=10)
    return Recording(run.test, True, run.schedule)


@pytest.mark.integration
@given(choices=st.lists(st.integers(0, 1000), min_size=1, max_size=8))
def test_every_edit_of_every_candidate_is_a_valid_test(all_faults, choices):
    candidates = list_candidates(all_faults)
    for choice in choices:
        candidate = candidates[choice % len(candidates)]
        assert validate_test(candidate.apply_to(all_faults.test), runs_own_code=True).scenario
        candidates = [*candidate.list_simpler(), candidate.amplify()]


# -- the search


def search_for(fails, budget_s=600, recording=RECORDING, min_nodes=1):
    """Search in a system whose rounds fail with the probability `fails(candidate)`. Return the time spent too."""
    random, spent = Random(1), []

    def attempt(candidate, time_limit_s):
        rounds, has_failed = 0, False
        while not has_failed and rounds * candidate.seconds < time_limit_s:
            rounds, has_failed = rounds + 1, random.random() < fails(candidate)
        has_formed, seconds = candidate.nodes >= min_nodes, rounds * candidate.seconds
        spent.append(seconds + 2)
        return AttemptOutcome(has_failed and has_formed, seconds, spent[-1], has_formed)

    search = ScenarioSearch(list_candidates(recording), attempt, budget_s)
    search.run()
    return search, sum(spent)


def names(candidate):
    return {fault.name for fault in candidate.faults}


def test_a_failure_that_needs_no_fault_gets_none():
    search, _ = search_for(lambda candidate: candidate.nodes > 1)
    assert (search.reliable, search.is_finished) == (Candidate(2, 2, 200, True), True)


@pytest.mark.parametrize("needed", [{"kill"}, {"partition"}, {"kill", "partition"}, {"kill", "partition", "pause"}])
def test_exactly_the_needed_faults_remain(needed):
    search, _ = search_for(lambda candidate: needed <= names(candidate), budget_s=2000)
    assert sorted(fault.name for fault in search.reliable.faults) == sorted(needed)


def test_a_fault_that_only_makes_the_round_longer_is_dropped():
    search, _ = search_for(lambda candidate: candidate.seconds > 5)
    assert (search.reliable.faults, search.reliable.quiet_s) == ((), 6)


def test_a_fault_is_not_shortened_to_the_edge_of_failing():
    def fails(candidate):
        return any(fault.name == "kill" and fault.end_s - fault.begin_s >= 0.9 for fault in candidate.faults)

    (fault,) = search_for(fails)[0].reliable.faults
    assert fault.end_s - fault.begin_s == 4


@pytest.mark.parametrize("cannot_form", [True, False])
def test_the_recorded_cluster_is_used_if_a_small_one_does_not_fail(cannot_form):
    search, _ = search_for(lambda one: "kill" in names(one) and one.nodes == 5, min_nodes=5 if cannot_form else 1)
    assert (search.reliable.nodes, names(search.reliable)) == (5, {"kill"})


def test_a_cluster_that_fails_to_start_by_chance_does_not_rule_out_its_size():
    numbers = count()

    def attempt(candidate, time_limit_s):
        has_formed = next(numbers) != 1
        return AttemptOutcome(has_formed and "kill" in names(candidate) and candidate.nodes >= 3, 1, 2, has_formed)

    search = ScenarioSearch(list_candidates(RECORDING), attempt, 600)
    search.run()
    assert (search.reliable.nodes, search.impossible_sizes) == (3, set())


def test_attempts_that_another_failure_ends_do_not_make_a_scenario_unreliable():
    numbers = count()

    def attempt(candidate, time_limit_s):
        is_spoiled = next(numbers) % 2 == 0
        return AttemptOutcome("kill" in names(candidate) and not is_spoiled, 1, 2, is_spoiled=is_spoiled)

    search = ScenarioSearch(list_candidates(RECORDING), attempt, 600)
    search.run()
    assert names(search.reliable) == {"kill"}


def test_a_failure_that_every_attempt_has_does_not_delay_the_first_recurrence():
    def count_attempts_before_failure(is_spoiled):
        outcomes = []

        def attempt(candidate, time_limit_s):
            outcomes.append("kill" in names(candidate))
            return AttemptOutcome(outcomes[-1], 1, 2, is_spoiled=is_spoiled and not outcomes[-1])

        ScenarioSearch(list_candidates(RECORDING), attempt, 600).run()
        return outcomes.index(True)

    assert count_attempts_before_failure(True) == count_attempts_before_failure(False) > 0


def test_another_bug_in_the_first_start_does_not_rule_out_a_cluster():
    numbers = count()

    def attempt(candidate, time_limit_s):
        if next(numbers) == 0:
            return AttemptOutcome(False, 0, 2, has_formed=False, is_conclusive=False, is_spoiled=True)
        return AttemptOutcome("kill" in names(candidate) and candidate.nodes >= 3, 1, 2)

    search = ScenarioSearch(list_candidates(RECORDING), attempt, 600)
    search.run()
    assert (search.reliable.nodes, search.impossible_sizes) == (3, set())


@pytest.mark.parametrize("max_faults", range(5))
def test_no_episode_has_more_faults_than_its_run_got_to(max_faults):
    steps = ["start pause on n1", "wait up to 1s for any to reach /sync/", "start kill on source"]
    test = define_case(seed=1, env="local", system="etcd", scenario=[*steps, "next round", *steps])
    for episode in list_episodes(test, True, None, max_faults):
        assert min(max_faults, 2) <= len(episode.faults) <= max_faults
        validate_test(episode.apply_to(test), runs_own_code=True)


def test_a_failure_under_load_is_amplified():
    search, _ = search_for(lambda candidate: 1 if candidate.rate > 200 else 0)
    assert (search.reliable.rate, search.reliable.faults) == (800, ())


def test_a_rare_failure_is_kept_but_not_called_reliable():
    failures = iter([True])
    search, spent_s = search_for(lambda candidate: "kill" in names(candidate) and next(failures, False))
    assert (search.reliable, names(search.best), search.is_finished) == (None, {"kill"}, False)
    assert spent_s < 600


@pytest.mark.integration
@given(budget_s=st.floats(10, 1000), probability=st.floats(0, 1))
def test_the_search_ends_within_its_budget_and_one_round(budget_s, probability):
    search, spent_s = search_for(lambda candidate: probability * bool(candidate.faults), budget_s)
    assert spent_s <= budget_s + max(candidate.seconds for candidate in search.scores)
    assert (search.best is None) == (not any(score.failures for score in search.scores.values()))


# -- the command

FORGETS = """
from splitbrain import Fault

class Forget(Fault):
    def start(self, node, nodes):
        return node.run("sh", "-c", "echo forgotten >> data/marker; echo done")

class Remembers(Check):
    def check(self, history, logs, nodes):
        return FIXED or nodes[0].run("sh", "-c", "cat data/marker || true").stdout == ""

FIXED = False
"""


def run_pytest(directory, file):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", file]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=300).stdout


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.waits
def test_a_custom_fault_and_a_custom_check_are_shrunk_and_exported(tmp_path):
    adapter = write_adapter(tmp_path, "faults, checks = [Forget], [Remembers]", FORGETS)
    original = run_json(adapter, "--nemesis", "forget", "--interval", "1")
    assert original["checks"]["remembers"]["verdict"] == "invalid"
    refused = run_command(tmp_path, "shrink", original["run"])
    assert (refused.returncode, "add --system" in refused.stderr) == (254, True)

    (tmp_path / "tests").mkdir()
    words = ["--system", adapter, "--pytest"]
    shrunk = call_json(tmp_path, "shrink", original["run"], "--wall", 45, *words, "tests/test_shrunk.py")
    assert [step for step in shrunk["scenario"] if step.startswith("start")] == ["start forget on n1"]
    measurement = shrunk["measurement"]
    assert measurement["failed"] == measurement["clusters"] == len(measurement["seconds"]) > 0
    assert measurement["low"] < 0.7
    results, test = (json.loads(Path(shrunk["run"], name).read_text()) for name in ("results.json", "test.json"))
    assert (shrunk["saved"]["faults"], shrunk["saved"]["rounds"]) == (len(results["faults"]), len(results["rounds"]))
    assert shrunk["changes"]["time_limit"][1] == test["time_limit_s"] >= MIN_TIME_LIMIT_S
    assert Path(shrunk["run"], "n1/data/marker").exists()
    assert {"scenario.toml", "report.html", "artefact.json"} <= {path.name for path in Path(shrunk["run"]).iterdir()}
    assert "AssertionError: invalid: the check remembers failed" in run_pytest(tmp_path, "tests/test_shrunk.py")

    assert "--system" in run_command(tmp_path, "export", original["run"], "--pytest", "test_plain.py").stderr
    assert run_command(tmp_path, "export", original["run"], "--live", *words, "test_live.py").returncode == 0
    assert "AssertionError: invalid: the check remembers failed" in run_pytest(tmp_path, "test_live.py")
    adapter.write_text(adapter.read_text().replace("FIXED = False", "FIXED = True"))
    assert "1 passed" in run_pytest(tmp_path, "test_live.py")
    gone = run_command(tmp_path, "shrink", original["run"], "--system", adapter, "--wall", 1)
    assert (gone.returncode, "too rare to shrink" in gone.stdout) == (2, True)


@pytest.mark.slow
@pytest.mark.parametrize("wall_s", [0, 1])
def test_a_campaign_shrinks_another_system_only_if_its_plan_says_so(wall_s, tmp_path, monkeypatch):
    monkeypatch.delenv("SPLITBRAIN_NO_SHRINK", raising=False)
    options = "--workload lock --tuning bugs=yes --env local --nodes 1 --nemesis none --time-limit 60 --seeds 1..1"
    words = ["--system", ROOT / "examples/objects/objects.py", *options.split(), "--fail-fast", "--shrink-wall", wall_s]
    run_command(tmp_path, "campaign", *words)
    results = min(tmp_path.glob("store/**/results.json"), key=lambda path: len(path.parts))
    assert "ended_early" in json.loads(results.read_text())
    assert (results.parent / "shrunk" / "scenario.toml").exists() == bool(wall_s)


def test_a_run_on_existing_machines_is_not_shrunk_there(tmp_path, capsys):
    artefact = build_artefact(replace(TEST, environment="ssh", hosts="hosts.txt"), None, ())
    save(tmp_path / "artefact.json", replace(artefact, failure=Signature("linearizable", "a version goes back")))
    assert call(["shrink", str(tmp_path / "artefact.json"), "--store", str(tmp_path)]) == 254
    assert "use --env local or --env docker" in capsys.readouterr().err
