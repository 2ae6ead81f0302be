"""`--fail-fast` ends failing runs early, and changes nothing about correct ones."""

from __future__ import annotations

import json

import pytest
from msgspec import UNSET

from splitbrain import Budget, History, Operation, simulate
from splitbrain.harness.cli import call
from splitbrain.harness.systems.builtin.raft import Raft
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.harness.workloads.queue import TotalQueue
from splitbrain.harness.workloads.register import Register
from support.toys.quirky_system import run_json, write_adapter

RETRIED_TWICE = {"seed": 1, "mutant": "C4", "nemesis": "partition:leader", "interval": 2, "rate": 50, "nodes": 3}


@pytest.mark.integration
@pytest.mark.parametrize("workload", Raft.workloads)
def test_a_correct_system_runs_to_the_end(workload):
    run = simulate(
        seed=2, nodes=3, workload=workload, nemesis="partition,kill", interval=2, time_limit=4, rate=30, fail_fast=True
    )
    assert (run.verdict, run.results.ended_early) == ("valid", UNSET), run.reason


@pytest.mark.integration
def test_the_history_of_a_correct_system_is_unchanged():
    options = {"seed": 3, "nodes": 3, "nemesis": "all", "time_limit": 5, "rate": 30}
    assert simulate(**options, fail_fast=True).events == simulate(**options).events


@pytest.mark.integration
@pytest.mark.parametrize("nemesis", ["partition:leader", "partition:leader,events,restart,kill:leader:lasting"])
def test_a_failing_run_ends_early_and_still_heals_and_reads(nemesis):
    run = simulate(**{**RETRIED_TWICE, "nemesis": nemesis}, time_limit=10_000, fail_fast=True)
    results = run.results
    assert (run.verdict, results.checks["recovery"].verdict) == ("invalid", "valid")
    assert all(row.end is not None for row in results.faults)
    assert results.ended_early < run.events[-1].time / 1e9 < results.ended_early + 10
    assert results.checks["stats"].verdict == "unknown"  # so that a gate does not take the rest for tested


def test_a_violated_invariant_ends_a_simulated_run():
    run = simulate(seed=1, mutant="Q1", nemesis="none", rate=20, nodes=3, time_limit=10_000, fail_fast=True)
    assert list(run.results.failed_checks) == ["invariants"]
    assert run.events[-1].time < 5e9


def write_workload(directory, body):
    path = directory / "own.py"
    path.write_text(
        "from dataclasses import replace\nfrom splitbrain import Verdict\n"
        f"from splitbrain.harness.workloads import register\nclass Own(register.Register):\n{body}"
    )
    return str(path)


def test_an_alarm_that_the_complete_history_does_not_confirm_is_unknown(tmp_path):
    body = (
        "    def check_prefix(self, history, budget):\n"
        "        return replace(self.check(history, budget), verdict=Verdict.INVALID)\n"
    )
    run = simulate(seed=1, nodes=3, nemesis="none", workload=write_workload(tmp_path, body), fail_fast=True)
    assert run.verdict == "unknown"
    assert "the complete history does not confirm" in run.reason


def test_a_custom_check_is_not_applied_to_a_prefix_unless_it_allows_that(tmp_path):
    body = (
        "    def check(self, history, budget):\n"
        "        result = super().check(history, budget)\n"
        "        return result if len(history) > 50 else replace(result, verdict=Verdict.INVALID)\n"
    )
    workload = write_workload(tmp_path, body)
    simulate(seed=1, nodes=3, nemesis="none", workload=workload, time_limit=2, rate=50, fail_fast=True).assert_valid()


def test_promises_about_methods_are_inherited_only_with_the_methods():
    class Mixin:
        def check(self, history, budget): ...

    same = type("Same", (Register,), {})
    generating = type("Generating", (Register,), {"generator": lambda self, pace: None})
    mixed = type("Mixed", (Mixin, Register), {})
    declared = type("Declared", (mixed,), {"is_prefix_closed": True})
    flags = [(kind.is_prefix_closed, kind.is_repeatable) for kind in (same, generating, mixed, declared)]
    assert flags == [(True, True), (True, False), (False, False), (True, False)]


def test_a_prefix_of_total_queue_may_end_with_an_empty_dequeue_but_not_with_a_duplicate():
    def check_prefix(*results):
        dequeues = (
            Operation(process=0, f="dequeue", key=0, result=result, call_time=2 * at, return_time=2 * at + 1)
            for at, result in enumerate(results, 1)
        )
        enqueue = Operation(process=0, f="enqueue", key=0, value=7, call_time=0, return_time=1)
        return TotalQueue().check_prefix(History.of_operations([enqueue, *dequeues]), Budget()).verdict

    assert check_prefix(None) != "invalid"
    assert check_prefix(7, None, 7) == "invalid"


@pytest.mark.integration
def test_replay_can_fail_fast_and_names_every_failed_check(tmp_path, capsys):
    run = run_case(define_case(**RETRIED_TWICE, time_limit=10), tmp_path)
    words = ["replay", str(run.directory), "--store", str(tmp_path)]
    assert call([*words, "--fail-fast", "--json"]) == 1
    replayed = json.loads(capsys.readouterr().out)["runs"][0]["run"]
    with open(f"{replayed}/results.json") as results:
        assert json.load(results)["operations"]["total"] < run.results.operations["total"]
    assert call(words) == 1
    assert list(run.results.failed_checks) == ["linearizable", "invariants"]
    assert "; also failed: invariants: " in capsys.readouterr().out.splitlines()[-1]


@pytest.mark.slow
def test_a_crash_ends_a_run_on_real_nodes(tmp_path):
    results = run_json(write_adapter(tmp_path), "--tuning", "end=SIGSEGV", "--time-limit", "1000", "--fail-fast")
    assert results["checks"]["exits"]["verdict"] == "invalid"
    assert results["ended_early"] < 100
