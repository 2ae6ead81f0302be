"""Shrinking, and the timelines of failing runs."""

from __future__ import annotations

import json
import multiprocessing
import os
import runpy
import shutil
from collections import deque
from contextlib import redirect_stdout
from functools import partial
from io import StringIO
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain import FaultWindow, ScheduledOperation, simulate
from splitbrain.harness.cli import call
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.shrink import variants
from splitbrain.harness.shrink.attempt import Target, try_candidate
from splitbrain.harness.shrink.original import read_failure, to_original
from splitbrain.harness.shrink.pool import WorkerPool
from splitbrain.harness.shrink.search import SimulatorSearch
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.artefact import first_signature, read_artefact
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.harness.timeline.build import timeline

MS = 1_000_000


def shrink(path, *words):
    with redirect_stdout(StringIO()) as out:
        code = call(["shrink", str(path), "--json", *map(str, words)])
    return code, json.loads(out.getvalue() or "null")


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="module")
def failed(tmp_path_factory):
    """A stale read, which needs a fault."""
    options = {"mutant": "Q1", "nemesis": "partition:leader,clock", "interval": 3, "time_limit": 6, "rate": 50}
    runs = (run_case(define_case(seed=seed, **options), tmp_path_factory.mktemp("store")) for seed in range(30))
    return next(run for run in runs if run.results.checks["linearizable"].verdict == "invalid")


def changed(run, **definition):
    artefact = read_artefact(run.directory)
    save(Path("artefact.json"), replace(artefact, definition=replace(artefact.definition, **definition)))
    return Path("artefact.json")


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(("environment", "jobs"), [("sim", 1), ("docker", 2)])
def test_a_failure_becomes_a_small_test_that_needs_each_fault_and_the_bug(failed, environment, jobs):
    code, found = shrink(changed(failed, environment=environment), "--jobs", jobs, "--pytest", "test_small.py")
    assert (code, found["minimal"]) == (0, True)
    assert [note for note in found["notes"] if not note.endswith("--check invariants")] == []
    (function,) = (value for name, value in runpy.run_path("test_small.py").items() if name.startswith("test_"))
    options = dict(function.pytestmark[0].kwargs)
    (options["seed"],), _ = options.pop("seeds"), options.pop("env")
    faults, target = options["schedule"], Target(first_signature(failed.results))
    assert 1 <= len(faults) == found["after"]["faults"] <= 3
    assert len(options["operations"]) == found["after"]["operations"] <= 12
    again = simulate(**options).results
    assert (again.digest, target.find_in(again)) == (found["digest"], first_signature(again))
    for fault in faults:
        assert not target.find_in(simulate(**options | {"schedule": [one for one in faults if one != fault]}).results)
    simulate(**options | {"mutant": None}).assert_valid()
    assert {"node", "fault", "operation", "violation"} <= {moment["kind"] for moment in found["timeline"]}
    assert "<h2>Timeline</h2>" in Path(found["run"], "report.html").read_text()


@pytest.mark.slow
def test_faults_that_only_happened_to_be_there_go(failed):
    code, found = shrink(failed.directory, "--check", "invariants")
    assert (code, found["signature"]["checker"]) == (0, "invariants")
    assert [found["after"][name] for name in ("faults", "operations", "nodes")] == [0, 1, 3]
    assert call(["replay", found["artefact"]]) == 1


@pytest.mark.integration
def test_a_bug_that_was_fixed_is_not_found_again(failed):
    code, found = shrink(changed(failed, mutant=None), "--budget", 0.5, "--pytest", "test_small.py")
    assert (code, found["after"], found["ended"], found["minimal"]) == (2, None, "budget", False)
    assert (os.listdir("store"), Path("test_small.py").exists()) == ([], False)


@pytest.mark.slow
def test_an_interruption_keeps_the_best_so_far(failed, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(SimulatorSearch, "_generate_candidates", interrupt)
    before = multiprocessing.active_children()
    code, found = shrink(failed.directory)
    assert (code, found["ended"], found["minimal"]) == (130, "interrupted", False)
    assert "5 nodes left" in found["notes"][0]
    assert read_artefact(Path(found["artefact"])).failure.rule == first_signature(failed.results).rule
    assert multiprocessing.active_children() == before


@pytest.mark.integration
@pytest.mark.parametrize(
    ("definition", "words", "message"),
    [
        ({}, ["--budget", "nan"], "greater than 0"),
        ({}, ["--same", "bug"], "rule or shape"),
        ({}, ["--check", "stats"], "no check named stats failed"),
        ({}, ["--pytest", "artefact.json"], "name a new file"),
        ({}, ["--store", "artefact.json"], "writable directory"),
        ({"system": "etcd", "mutant": None}, [], "etcd is not written in Python"),
        ({"system": "etcd", "environment": "ssh"}, [], "etcd is shrunk on fresh clusters"),
        ({"workload": "theirs.py"}, [], "if you trust that"),
        ({"concurrency": 0}, [], "--concurrency"),
    ],
)
def test_bad_input_is_refused_before_the_search(failed, capsys, definition, words, message):
    assert shrink(changed(failed, **definition), *words) == (254, None)
    (line,) = capsys.readouterr().err.splitlines()
    assert message in line


@pytest.mark.integration
def test_the_shape_counts_only_if_that_is_asked_for(failed):
    other = replace(first_signature(failed.results), shape="another")
    assert Target(other).find_in(failed.results)
    assert not Target(other, same_shape=True).find_in(failed.results)
    assert not Target(replace(other, rule="another")).find_in(failed.results)


@pytest.mark.integration
def test_random_tuning_is_kept_as_it_was_drawn(tmp_path):
    run = run_case(define_case(seed=3, mutant="Q1", tuning="random", nemesis="none", time_limit=0.5), tmp_path)
    test = to_original(read_failure(run.directory)).test
    assert test.tuning != "random"
    assert run_case(test, tmp_path).results.digest == run.results.digest


@pytest.mark.integration
def test_a_fault_is_not_shown_to_be_needed_by_a_candidate_that_crashes(failed, monkeypatch):
    original = to_original(read_failure(failed.directory))
    monkeypatch.setattr(variants, "without_each_fault", lambda test: [None])
    with WorkerPool(1) as simulators:
        search = SimulatorSearch(original, simulators, 600, lambda search: None)
        search.best = try_candidate(original.target, original.test)
        search._make_minimal()
    assert (len(simulators.problems), search.summary().minimal) == (1, False)


@pytest.mark.integration
def test_candidates_that_hang_or_crash_end_alone():
    with WorkerPool(4) as simulators:
        calls = [partial(deque, range(1 << 60), 0), partial(os._exit, 3), partial(int, "x"), partial(int, "7")]
        assert simulators.map(calls, 1) == [None, None, None, 7]
        assert simulators.map([partial(int, "8")] * 4, 1) == [8] * 4
        assert (len(simulators.problems), simulators.cpu_s >= 0.25) == (2, True)


def test_faults_and_clients_follow_their_nodes_into_a_smaller_cluster():
    cut = {"nodes": ["n2", "n5"], "drops": {"n5": ["n1", "n2"], "n2": ["n5"]}}
    schedule = [
        FaultWindow("partition", MS, None, {"shape": "one"}, cut),
        FaultWindow("pause", MS, None, {"target": "one"}, {"nodes": ["n4"]}),
        FaultWindow("kill", MS, None, {"target": "minority"}, {"nodes": ["n1", "n3"]}, lasting=True),
    ]
    test = define_case(seed=1, schedule=schedule, operations=[ScheduledOperation(0, 9, "read", 0)])
    small = variants.restrict_to_nodes(test, ["n5", "n1", "n3"])
    assert [one.resolved for one in small.schedule] == [{"nodes": ["n1"], "drops": {"n1": ["n2"]}}, None]
    assert small.nodes[small.operations[0].client % 3] == "n1"
    assert next(variants.fewer_faults(small)).nemesis == ()


def test_a_wipe_of_a_minority_does_not_become_one_of_a_majority():
    schedule = [FaultWindow("wipe", MS, None, {"target": "minority"}, {"nodes": ["n1", "n3"]})]
    test = replace(define_case(seed=1), schedule=tuple(schedule))
    assert [window.resolved for window in variants.restrict_to_nodes(test, ["n1", "n2", "n3"]).schedule] == [None]


def test_the_faults_that_close_a_run_still_do_so_when_it_is_cut(tmp_path):
    run = simulate(seed=1, nodes=3, nemesis="clock,restart", interval=1, time_limit=2, rate=10)
    short = variants.with_faults(variants.make_explicit(run.test, run.schedule, run.operations), run.schedule, 500 * MS)
    again = run_case(validate_test(short), tmp_path)
    closing = [(one.fault, one.asked) for one in again.schedule if variants.is_closing(one, 500 * MS)]
    assert closing == [(one.fault, one.asked) for one in run.schedule[-2:]]


def test_lasting_faults_keep_their_order():
    kill = FaultWindow("kill", 2 * MS, None, {"target": "leader"}, lasting=True)
    cut = FaultWindow("partition", MS, None, {"shape": "one"}, lasting=True)
    test = variants.with_faults(define_case(seed=1), [cut, kill])
    assert [window.fault for window in test.schedule] == ["partition", "kill"]
    assert variants.with_faults(test, test.schedule) == test


@pytest.mark.integration
def test_a_timeline_leads_up_to_the_violation(failed):
    moments = timeline(failed.directory)
    window = failed.results.checks["linearizable"].violation.window
    assert moments == sorted(moments, key=lambda moment: moment.time_s)
    assert [one.text.split("  (")[0] for one in moments if one.kind == "operation"] == [one.text for one in window]
    assert moments[-1].kind == "violation"
    assert any("leads term" in one.text for one in moments)
    assert any(one.text.startswith("partition: ") for one in moments)


@pytest.mark.integration
def test_a_timeline_survives_damaged_traces_and_stays_short(failed):
    run = Path(shutil.copytree(failed.directory, "run"))
    (run / "n1" / "trace.jsonl").write_bytes(b'{"kind":"boot","time_ns":"\xff"}\n{"kind":"truncate"')
    (run / "n2" / "trace.jsonl").write_text('{"node":"n2","kind":"boot","time_ns":1}\n' * 1000)
    kinds = [moment.kind for moment in timeline(run)]
    assert (len(kinds) < 50, kinds.count("omitted"), kinds[-1]) == (True, 1, "violation")


@pytest.mark.integration
def test_the_faults_that_a_scenario_aimed_at_the_leader_stay_aimed_at_it(tmp_path):
    steps = ["start pause on follower1", "wait 100ms", "stop pause", "start partition on leader", "wait 1s"]
    run = run_case(define_case(seed=1, nodes=3, mutant="Q1", rate=20, time_limit=1, scenario=steps), tmp_path)
    pause, partition = to_original(read_failure(run.directory)).test.schedule[:2]
    assert pause.asked["target"] == "one"
    assert partition.asked == {"shape": "leader"}


@pytest.mark.integration
def test_a_rare_failure_of_an_episode_is_reproduced_without_a_search(tmp_path):
    options = {"mutant": "Q3", "nodes": 3, "nemesis": "explore:elections", "rate": 50, "time_limit": 3}
    original = to_original(read_failure(run_case(define_case(seed=5, **options), tmp_path).directory))
    assert original.target.signature.checker == "linearizable"
    assert any(try_candidate(original.target, test) for test in original.repeats)
