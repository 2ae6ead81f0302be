"""A frequent failure does not hide the rare one that a run, a replay or `shrink` looks for."""

import json
import runpy
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain import simulate
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, combine_rounds, failed_check
from splitbrain.harness.checks.wanted import format_without_shape
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.original import read_failure, to_original
from splitbrain.harness.shrink.simulator import run_search
from splitbrain.harness.shrink.summary import ONLY_WITH_MORE_FAULTS
from splitbrain.harness.stored_runs.artefact import build_artefact, first_signature, read_artefact
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support.processes.local_commands import run_command
from support.toys import two_bug_store
from support.toys.two_bug_store import KILLS

ADAPTER = two_bug_store.__file__
STEPS = ["wait 500ms", "start kill on all", "stop kill", "wait 500ms"]
OPTIONS = {"system": ADAPTER, "seed": 1, "nodes": 1, "rate": 60, "time_limit": 10}
LOST_WRITE = "linearizable: lost write"
SEGFAULT = "exits: a node crashed with SIGSEGV"


def name_failure(results):
    return format_without_shape(first_signature(results))


@pytest.fixture(scope="module")
def lost():
    return simulate(**OPTIONS, scenario=STEPS, look_for=LOST_WRITE)


@pytest.mark.integration
def test_rounds_continue_until_the_wanted_failure_which_comes_first(lost):
    results = lost.results
    assert (name_failure(results), len(results.rounds)) == (LOST_WRITE, KILLS)
    assert [other.violation.rule for other in results.checks["linearizable"].others] == ["unexpected value"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tuning", "wanted"),
    [("frequent=garbage", LOST_WRITE), ("frequent=aborts", LOST_WRITE), ("frequent=aborts,rare=segfaults", SEGFAULT)],
)
def test_fail_fast_passes_other_violations_and_crashes(tuning, wanted):
    results = simulate(**OPTIONS, scenario=STEPS, tuning=tuning, look_for=wanted, fail_fast=True).results
    assert (name_failure(results), len(results.rounds)) == (wanted, KILLS)


@pytest.mark.slow
def test_a_crash_that_was_passed_still_fails_the_run():
    results = simulate(
        **OPTIONS | {"time_limit": 2}, scenario=STEPS, tuning="frequent=aborts", look_for=SEGFAULT
    ).results
    assert list(results.failed_checks) == ["exits"]
    assert "look-for" in results.warnings


def test_a_custom_check_keeps_the_failures_of_earlier_rounds():
    first, second = (failed_check([CheckFailure(rule, "", DescribedViolation(rule))]) for rule in "ab")
    assert combine_rounds(first, second).failures == [*first.failures, *second.failures]
    for verdict in (Verdict.VALID, Verdict.UNKNOWN):
        assert combine_rounds(first, Check(verdict, "")).failures == first.failures


@pytest.mark.integration
def test_every_replay_but_the_exact_one_looks_for_the_recorded_failure(lost):
    artefact = build_artefact(define_case(**OPTIONS, scenario=STEPS), lost.results, lost.events)
    assert not build_replay_test(artefact, "sim", 0).look_for
    assert build_replay_test(artefact, "sim", 1).look_for == LOST_WRITE
    assert build_replay_test(artefact, "local", 0).look_for == LOST_WRITE


@pytest.mark.integration
@pytest.mark.parametrize(("rule", "is_found"), [("lost write", True), ("unexpected value", False)])
def test_another_rule_stands_for_lost_data_only_if_its_counterexample_spans_a_fault(lost, rule, is_found):
    target = Target(Signature("linearizable", "stale read"), alike_rules=(rule,))
    assert bool(target.find_in(lost.results)) == is_found


@pytest.mark.slow
def test_the_simulator_has_no_result_with_more_faults_than_the_original(tmp_path):
    test = define_case(seed=1, nodes=3, mutant="C4", nemesis="partition:leader", interval=2, rate=100, time_limit=6)
    original = to_original(read_failure(run_case(test, tmp_path).directory))
    without_faults = replace(original, size=replace(original.size, faults=0))
    summary, shrunk = run_search(without_faults, 4, 1, Terminal().status)
    assert shrunk is None
    assert ONLY_WITH_MORE_FAULTS in summary.notes


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(("environment", "limit"), [("sim", "--budget=15"), ("local", "--wall=40")])
def test_a_shrunk_run_shows_replays_and_exports_the_rare_failure(environment, limit, tmp_path):
    def splitbrain(*arguments):
        return run_command(tmp_path, *arguments, "--system", ADAPTER).stdout

    kills = [
        {"fault": "kill", "begin_ns": second * 10**9, "end_ns": second * 10**9 + 10**8, "asked": {"target": "all"}}
        for second in range(1, 1 + KILLS)
    ]
    original = run_case(define_case(**OPTIONS | {"time_limit": 4}, env=environment, schedule=kills), tmp_path)
    failures = original.results.checks["linearizable"].failures
    assert {failure.violation.rule for failure in failures} >= {"lost write", "unexpected value"}

    options = ["--signature", LOST_WRITE, limit, "--pytest", "test_rare.py", "--json"]
    summary = json.loads(splitbrain("shrink", original.directory, *options))
    run = Path(tmp_path, summary["run"])
    assert summary["saved"]["faults"] == KILLS
    assert format_without_shape(read_artefact(run).failure) == LOST_WRITE

    (replayed,) = json.loads(splitbrain("replay", run, "--json"))["runs"]
    assert replayed["failure"]["rule"] == "lost write"
    splitbrain("export", run, "--bug-report", "report")
    title = (tmp_path / "report" / "README.md").read_text().splitlines()[0]
    assert "lost write" in title
    exported = runpy.run_path(tmp_path / "test_rare.py")
    (function,) = (value for name, value in exported.items() if name.startswith("test_"))
    assert function.pytestmark[0].kwargs["look_for"] == LOST_WRITE
