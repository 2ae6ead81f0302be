"""Every examination of a run counts, so a later examination cannot hide what an earlier examination has found."""

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.audit import Audit
from splitbrain.harness.checks.findings import (
    FailedAudit,
    Findings,
    Lag,
    Recovery,
    merge_recovery_gaps,
    report_problem,
    report_unconfirmed,
    report_unserved,
)
from splitbrain.harness.checks.judge import judge
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.results import Coverage, Provenance, build_results
from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.run.untested import list_run_gaps
from splitbrain.harness.testing.keywords import define_case

EVENTS = [
    Event(index=index, time=index, process=0, type=kind, f="write", key=0, value=1)
    for index, kind in enumerate(["invoke", "ok"])
]


def judge_rounds(*findings):
    """Return the results of a run whose rounds have found this."""
    test = define_case(seed=1, nemesis="none", workload="register")
    audit = Audit(keys=1, keys_by_node={"n1": 1}, successes={})
    recoveries = [Recovery(findings=each, round_number=number, audit=audit) for number, each in enumerate(findings, 1)]
    clusters = [judge(test, RunObservations(recoveries=recoveries, leadership=Leadership()), EVENTS)]
    coverage = Coverage(gaps=list_run_gaps(test, test.new_system(), clusters))
    return build_results(test, clusters, coverage, Provenance())


def test_rounds_without_findings_are_valid_without_a_warning():
    results = judge_rounds(Findings(), Findings())
    assert (results.verdict, results.warnings) == ("valid", {})


@pytest.mark.parametrize(
    ("findings", "verdict"),
    [
        (report_problem("no leader"), "invalid"),
        (report_unserved([0]), "invalid"),
        (Findings(failures=(FailedAudit("write no longer succeeds", "rule"),)), "invalid"),
        (Findings(lag=Lag("n1 lacks 1", is_certain=True, shows_in_history=False)), "invalid"),
        (Findings(lag=Lag("n1 lacks 1", is_certain=False, shows_in_history=False)), "unknown"),
    ],
)
def test_a_later_round_does_not_take_back_a_failure(findings, verdict):
    assert judge_rounds(findings, Findings()).checks["recovery"].verdict == verdict


@pytest.mark.parametrize(
    ("findings", "topic"),
    [
        (report_unconfirmed("reads", "n2 did not read a key", ""), "audit"),
        (Findings(left_out=frozenset([0])), "audit"),
        (Findings(damaged=frozenset(["n2"])), "damage"),
        (Findings(gaps=(Gap(Effect.WARN, "a new stage", "why"),)), "a new stage"),
    ],
)
def test_a_later_round_does_not_take_back_a_warning(findings, topic):
    results = judge_rounds(findings, Findings())
    assert (results.verdict, list(results.warnings)) == ("valid", [topic])


def test_a_warning_from_after_the_rounds_names_no_round():
    closing = Recovery(findings=report_unconfirmed("reads", "why", ""), round_number=3, follows_rounds=True)
    (gap,) = merge_recovery_gaps([closing, Recovery(round_number=3)])
    assert "why" in gap.message
    assert "3" not in gap.message


def test_the_stored_audit_has_what_any_round_could_not_confirm():
    both = report_unconfirmed("reads", "in both", "")
    results = judge_rounds(both + report_unconfirmed("reads", "early", "") + Findings(left_out=frozenset([0])), both)
    assert results.audit.unconfirmed == ["in both", "in round 1, early"]
    assert results.audit.left_out == 1


@pytest.mark.parametrize(
    ("gap", "is_shown"),
    [
        (Gap(Effect.NOTE, "topic", "why"), lambda results: "topic" in results.skipped),
        (Gap(Effect.WARN_IF_ALL_RUNS, "topic", "why"), lambda results: "topic" in results.omissions),
        (Gap(Effect.GATE_UNKNOWN, "topic", "why", request="fault"), lambda results: results.requests[-1].is_required),
        (Gap(Effect.RUN_UNKNOWN, "recovery", "why"), lambda results: results.checks["recovery"].verdict == "unknown"),
        (Gap(Effect.RUN_UNKNOWN, "no check", "why"), lambda results: results.verdict == "unknown"),
    ],
)
def test_a_gap_of_a_stage_has_its_effect_from_any_round(gap, is_shown):
    assert is_shown(judge_rounds(Findings(gaps=(gap,)), Findings()))
