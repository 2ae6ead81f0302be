"""Which failures of an operator's action are excused, and what the audit makes of an action that has failed."""

import pytest

from splitbrain import simulate
from support import SUPPORT

pytestmark = pytest.mark.integration


def complete(node, action="compact"):
    return [f"start {action} on {node}", f"stop {action}", "wait 1s"]


def crash_during(node, action="compact"):
    start = f"start {action} on {node} in the background"
    return [start, "wait 0.1s", f"start kill on {node}", "wait 0.5s", "stop kill", f"stop {action}", "wait 1s"]


def compact_under(fault, node):
    start = "start compact on n2 in the background"
    return [f"start {fault} on {node}", start, "wait 2s", f"stop {fault}", "stop compact", "wait 1s"]


def play(rule, *steps, adapter="Store"):
    system = f"{SUPPORT / 'toys' / 'compacting_store.py'}:{adapter}"
    options = {"seed": 1, "nodes": 3, "rate": 30, "time_limit": 0.1}
    return simulate(system=system, tuning=f"rule={rule}", scenario=["wait 0.5s", *steps], **options)


def list_outcomes(run):
    obligations = run.results.audit.obligations
    return [(each.outcome, *each.nodes) for each in obligations if each.topic == "custom fault"]


@pytest.mark.parametrize(
    ("rule", "worked_at", "verdict", "outcome"),
    [
        ("none", "n2", "valid", ("met", "n2")),
        ("busy", "n2", "valid", ("met", "n2")),
        ("skip", "n2", "valid", ("not tried", "n2")),
        ("local", "n2", "invalid", ("failed", "n2")),
        ("local", "n3", "unknown", ("failed", "n2")),
        ("global", "n3", "invalid", ("failed", "n3")),
    ],
)
def test_an_action_that_had_worked_is_called_again(rule, worked_at, verdict, outcome):
    run = play(rule, *complete(worked_at), *crash_during("n2"))
    assert (run.verdict, list_outcomes(run)) == (verdict, [outcome])
    assert ("audit" in run.results.warnings) == (rule == "skip")
    assert [window.fault for window in run.schedule] == ["compact", "compact", "kill"]


def test_a_former_leader_may_refuse_an_action_for_leaders():
    run = play("leader", *complete("n2"), *crash_during("n2"), adapter="LedStore")
    assert (run.verdict, "audit" in run.results.warnings) == ("valid", True)


def test_the_call_is_stopped_and_may_crash_its_node():
    run = play("none", *complete("n2", "bounce"), *crash_during("n2", "bounce"))
    assert (run.verdict, list_outcomes(run)) == ("valid", [("met", "n2")])
    assert run.results.audit.keys_by_node["n2"] == run.results.audit.keys


@pytest.mark.slow
def test_the_call_follows_another_failure_of_the_audit():
    run = play("deaf", *complete("n2"), *crash_during("n2"))
    failed = {each.topic for each in run.results.audit.obligations if each.outcome == "failed"}
    assert failed > {"custom fault"}


@pytest.mark.parametrize(
    ("rule", "steps"),
    [
        pytest.param("local", crash_during("n2"), id="it never worked"),
        pytest.param("none", [*crash_during("n2"), *complete("n2")], id="it has worked since"),
    ],
)
def test_no_other_action_is_called_again(rule, steps):
    run = play(rule, *steps)
    assert run.verdict == "valid"
    assert not any(row.is_repeat for row in run.results.faults)


@pytest.mark.parametrize(
    ("fault", "node", "is_excused"),
    [("pause", "n3", False), ("pause", "n1", True), ("partition", "n3", True)],
)
def test_only_a_fault_that_can_have_reached_the_action_excuses_it(fault, node, is_excused):
    results = play("local", *crash_during("n2"), *compact_under(fault, node)).results
    assert [excuse.used_by for excuse in results.excuses] == [("nemesis",)] * (1 + is_excused)
    assert results.checks["nemesis"].verdict == ("valid" if is_excused else "unknown")
    assert ("interrupted" in (results.faults[-1].evidence or {})) == is_excused
