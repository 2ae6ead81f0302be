"""The gate: what it lets pass, what not, and what it says that the runs support."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate.baseline import write_baseline
from splitbrain.harness.campaign.gate.decision import PlannedRuns, evaluate_gate
from splitbrain.harness.campaign.plan.schema import Coverage, Gate
from splitbrain.harness.campaign.plan.thresholds import parse_threshold
from splitbrain.harness.failures.signature import Signature
from support.runs.campaigns import CELL, STALE, accepting, figures

LOST = Signature("linearizable", "no order explains it", "read after write")


def finding(decision, check):
    return next(one for one in decision.findings if one.check == check)


def test_sound_runs_pass_with_the_statement_that_they_support(rows):
    decision = evaluate_gate(rows.many(300), Gate())
    assert decision.passed
    assert decision.statement == "the failure rate is below 0.99 % with 95 % confidence (0 of 300)"


@pytest.mark.integration
def test_an_invalid_run_fails_it_always(rows):
    decision = evaluate_gate([*rows.many(10_000), rows("invalid")], Gate(max_rate=0.5))
    assert decision.verdict is Verdict.INVALID
    assert "1 x linearizable: a version goes back (read)" in finding(decision, "failures").reason


def test_one_bug_is_one_row_however_often_it_shows(rows):
    decision = evaluate_gate(
        [*rows.many(20), *rows.many(30, "invalid"), *rows.many(2, "invalid", signature=LOST)], Gate()
    )
    assert [(one.signature, one.count) for one in decision.failures] == [(STALE, 30), (LOST, 2)]


def test_what_is_in_the_baseline_passes_and_is_said(rows):
    mixed = [*rows.many(300), *rows.many(300, "invalid")]
    decision = evaluate_gate(mixed, Gate(), accepting(STALE))
    assert decision.passed
    assert finding(decision, "failures").reason == "no new failure; 300 known failures of 1 kind"
    assert decision.statement.endswith("(0 of 300)"), "a known failure says nothing of what is not known"


def test_another_failure_fails_it_beside_known_ones(rows):
    decision = evaluate_gate([*rows.many(5, "invalid"), rows("invalid", signature=LOST)], Gate(), accepting(STALE))
    assert decision.verdict is Verdict.INVALID
    assert decision.new_failures == 1
    assert [one.known for one in decision.failures] == [False, True]


def test_every_failed_check_of_a_run_must_be_accepted(rows):
    crash = Signature("exits", "a node exited by itself")
    both = rows.many(2, "invalid", signatures=(STALE, crash))
    mixed = [*rows.many(5), rows("invalid"), *both]
    decision = evaluate_gate(mixed, Gate(), accepting(STALE))
    assert decision.verdict is Verdict.INVALID
    assert [(one.signature, one.known, one.count) for one in decision.failures] == [(crash, False, 2), (STALE, True, 1)]
    assert evaluate_gate(mixed, Gate(), accepting(STALE, crash)).passed


def test_an_accepted_failure_that_no_run_had_is_listed(rows):
    assert evaluate_gate([*rows.many(5), rows("invalid")], Gate(), accepting(STALE, LOST)).gone == [LOST]


@pytest.mark.parametrize(
    ("layers", "clock_faults", "passed"), [((), 0, True), (("clock",), 0, False), (("clock",), 1, True)]
)
def test_a_fault_that_the_adapter_includes_is_required(rows, layers, clock_faults, passed):
    cell = msgspec.structs.replace(CELL, env="local", system="kv.py", nemesis="partition,clock,kill,pause")
    faults = {"partition": 1, "kill": 1, "pause": 1, "clock": clock_faults}
    assert evaluate_gate(rows.many(3, cell=cell, layers=layers, faults=faults), Gate()).passed == passed


def test_known_failures_alone_show_nothing(rows):
    decision = evaluate_gate(rows.many(5, "invalid"), Gate(), accepting(STALE))
    assert decision.verdict is Verdict.UNKNOWN
    assert finding(decision, "failures").verdict is Verdict.UNKNOWN


@pytest.mark.parametrize("field", ["version", "system_version"])
def test_runs_of_several_versions_decide_on_none(rows, field):
    assert evaluate_gate(rows.many(3, **{field: "2.0"}), Gate()).passed
    decision = evaluate_gate([*rows.many(3), *rows.many(2, **{field: "2.0"}), rows(**{field: "3.0"})], Gate())
    assert decision.verdict is Verdict.UNKNOWN
    assert "2.0 (2 runs), 3.0 (1 run)" in finding(decision, "versions").reason


def test_a_failure_without_a_signature_is_never_known(rows):
    assert evaluate_gate([rows("invalid", signature=None)], Gate(), accepting(STALE)).verdict is Verdict.INVALID


def test_only_conclusive_runs_count_towards_the_rate(rows):
    silent = [*rows.many(5, "unknown"), *rows.many(5, "crash"), *rows.many(5, "inconclusive")]
    decision = evaluate_gate([*rows.many(300), *silent], Gate())
    assert decision.statement.endswith("(0 of 300)")
    assert decision.conclusive == 300


def test_runs_that_were_interrupted_do_not_count_at_all(rows):
    decision = evaluate_gate([*rows.many(3), *rows.many(50, "interrupted"), *rows.many(50, "incomplete")], Gate())
    assert decision.passed
    assert sum(decision.counts.values()) == 3


def test_no_runs_do_not_pass():
    decision = evaluate_gate([], Gate())
    assert decision.verdict is Verdict.UNKNOWN
    assert "no run was valid or invalid" in decision.statement


def test_how_many_more_runs_a_rate_would_need(rows):
    decision = evaluate_gate(rows.many(100), Gate(max_rate=0.01))
    assert decision.verdict is Verdict.UNKNOWN
    assert "199 more runs" in finding(decision, "failure rate").reason
    assert evaluate_gate(rows.many(299), Gate(max_rate=0.01)).passed


@pytest.mark.parametrize(("verdict", "check"), [("unknown", "unknown"), ("crash", "unknown"), ("inconclusive",) * 2])
def test_runs_that_say_nothing_are_bounded(rows, verdict, check):
    limits = Gate(max_unknown=0.1, max_inconclusive=0.1)
    assert evaluate_gate([*rows.many(90), *rows.many(10, verdict)], limits).passed
    decision = evaluate_gate([*rows.many(89), *rows.many(11, verdict)], limits)
    assert decision.verdict is Verdict.UNKNOWN
    assert "11 of 100 runs" in finding(decision, check).reason


# -- coverage


def test_each_fault_that_a_cell_asks_for_must_be_attested_in_it(rows):
    bare = rows.many(10, faults={"partition": 3})
    decision = evaluate_gate(bare, Gate())
    assert decision.verdict is Verdict.UNKNOWN
    assert f"kill 0 times in {CELL}" in finding(decision, "coverage of faults").reason
    assert evaluate_gate([*bare, rows()], Gate()).passed
    assert not evaluate_gate([*bare, rows()], Gate(coverage=Coverage(faults=2))).passed
    assert evaluate_gate(bare, Gate(coverage=Coverage(faults=0))).passed


@pytest.mark.parametrize("silent", [0, 1])
def test_a_cell_without_a_conclusive_run_was_not_tested(rows, silent):
    other = msgspec.structs.replace(CELL, nodes=99)
    made = [*rows.many(100), *rows.many(silent, "unknown", cell=other)]
    decision = evaluate_gate(made, Gate(coverage=Coverage(faults=0)), planned=PlannedRuns([CELL, other], 200))
    assert decision.verdict is Verdict.UNKNOWN
    assert finding(decision, "cells").reason == f"no run was valid or invalid in 1 of 2 cells, such as {other}"
    assert finding(decision, "runs").reason == f"{len(made)} of 200 planned runs were made"


def test_a_budget_that_ends_a_campaign_early_is_said_and_one_that_has_not_ended_does_not_pass(rows):
    early = evaluate_gate(rows.many(10), Gate(), planned=PlannedRuns([CELL], 20))
    assert early.passed
    assert early.planned == 20
    unended = evaluate_gate(rows.many(10), Gate(), planned=PlannedRuns([CELL], 20, finished=False))
    assert unended.verdict is Verdict.UNKNOWN
    assert "has not ended" in finding(unended, "runs").reason


@pytest.mark.parametrize(
    ("field", "value"),
    [("operations", 201), ("leader_changes", 7), ("minority_leader_cuts", 1), ("majority_leader_cuts", 5)],
)
def test_what_must_have_been_exercised(rows, field, value):
    two = [rows(majority_leader_cuts=2), rows(majority_leader_cuts=2)]
    decision = evaluate_gate(two, Gate(coverage=Coverage(**{field: value})))
    assert decision.verdict is Verdict.UNKNOWN
    more = rows(minority_leader_cuts=1, majority_leader_cuts=1)
    assert evaluate_gate([*two, more], Gate(coverage=Coverage(**{field: value}))).passed


def test_only_answers_count_as_operations(rows):
    silent = rows(operations={"total": 1000, "ok": 30}, statistics=figures(availability=0.035))
    decision = evaluate_gate([silent], Gate(coverage=Coverage(operations=36)))
    assert finding(decision, "coverage of operations").reason == "35; at least 36 required"


# -- thresholds


@pytest.mark.parametrize(
    ("text", "kept", "broken"),
    [
        ("p99<500ms", {"p99_ms": 499.0}, {"p99_ms": 500.0}),
        ("p99<=0.5s", {"p99_ms": 500.0}, {"p99_ms": 501.0}),
        ("availability>99%", {"availability": 0.991}, {"availability": 0.99}),
        ("recovery<10s", {"recovery_s": 9.9}, {"recovery_s": 10.1}),
        ("rate >= 50/s", {"rate": 50.0}, {"rate": 49.0}),
        ("max<2min", {"max_ms": 119e3}, {"max_ms": 121e3}),
    ],
)
def test_a_threshold_holds_of_every_run(rows, text, kept, broken):
    good = rows.many(3, statistics=figures(**kept))
    assert evaluate_gate(good, Gate(thresholds=[text])).passed
    bad = rows(statistics=figures(**broken))
    decision = evaluate_gate([*good, bad], Gate(thresholds=[text]))
    assert decision.verdict is Verdict.INVALID
    assert bad.run in decision.findings[-1].reason
    assert "1 of 4 runs" in decision.findings[-1].reason


def test_a_figure_that_is_not_there_is_not_passed(rows):
    decision = evaluate_gate([rows(), rows(statistics=figures(recovery_s=None))], Gate(thresholds=["recovery<10s"]))
    assert decision.verdict is Verdict.UNKNOWN
    assert evaluate_gate([rows(statistics=None)], Gate(thresholds=["p99<1s"])).verdict is Verdict.UNKNOWN


def test_recovery_is_asked_only_of_runs_with_a_fault_to_recover_from(rows):
    calm = rows.many(
        3, cell=msgspec.structs.replace(CELL, nemesis="none"), faults={}, statistics=figures(recovery_s=None)
    )
    limit = Gate(thresholds=["recovery<10s"])
    assert evaluate_gate([*calm, rows()], limit).passed
    assert evaluate_gate([*calm, rows(), rows(statistics=figures(recovery_s=None))], limit).verdict is Verdict.UNKNOWN
    assert evaluate_gate(calm, limit).verdict is Verdict.UNKNOWN, "of no run it is known"


@pytest.mark.parametrize(
    "text", ["p99", "p99<", "p9<5ms", "p99<5%", "availability>5ms", "p99<ms", "p99=5ms", "availability>99"]
)
def test_what_is_no_threshold_says_what_would_be(text):
    with pytest.raises(ValueError, match=r"metrics:|the unit of|write availability>99%"):
        parse_threshold(text)


def test_bad_beats_not_shown(rows):
    decision = evaluate_gate([rows("invalid"), *rows.many(9, "unknown")], Gate(max_rate=0.001))
    assert decision.verdict is Verdict.INVALID


def test_a_cell_needs_a_fully_checked_run_of_its_own(rows, tmp_path):
    other_cell = msgspec.structs.replace(CELL, nemesis="pause")
    unchecked = rows("invalid", unchecked="n2 stayed down")
    accepted = write_baseline(tmp_path / "known.json", [unchecked])
    decision = evaluate_gate([unchecked, rows(cell=other_cell, faults={"pause": 1})], Gate(), accepted)
    assert [one.check for one in decision.findings if one.verdict is not Verdict.VALID] == ["evidence"]
    assert decision.verdict is Verdict.UNKNOWN

    decision = evaluate_gate([unchecked, rows()], Gate(), accepted)
    assert decision.passed
    assert decision.unchecked_runs == 1
