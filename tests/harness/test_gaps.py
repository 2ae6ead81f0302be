"""Each gap reaches the field of the results that its effect names, and no other."""

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.completeness import apply_gaps
from splitbrain.harness.checks.exercised import FAULT, Request, derive_request, report_unmet
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.gaps import (
    Effect,
    Gap,
    derive_omissions,
    derive_skipped,
    derive_warning_rows,
    derive_warnings,
    merge_gaps,
)


def warn(message, advice=""):
    return Gap(Effect.WARN, "topic", message, advice)


@pytest.mark.parametrize("effect", Effect)
def test_an_effect_selects_one_place(effect):
    gaps = [Gap(effect, "stats", "why", "advice", request=FAULT if effect is Effect.GATE_UNKNOWN else "")]
    checks = apply_gaps({"stats": Check(Verdict.VALID, "")}, gaps)
    assert derive_skipped(gaps) == ({"stats": "why"} if effect is Effect.NOTE else {})
    assert derive_omissions(gaps) == ({"stats": "advice"} if effect is Effect.WARN_IF_ALL_RUNS else {})
    assert derive_warnings(gaps) == ({"stats": "why; advice"} if effect is Effect.WARN else {})
    assert checks["stats"].verdict is (Verdict.UNKNOWN if effect is Effect.RUN_UNKNOWN else Verdict.VALID)


@pytest.mark.parametrize("is_required", [False, True])
def test_an_unmet_request_is_listed_as_a_request_and_not_as_skipped(is_required):
    gap = report_unmet(FAULT, "kill", "why", is_required)
    assert derive_request(gap) == Request(FAULT, "kill", is_required, skipped="why")
    assert derive_skipped([gap]) == {}


def test_a_gap_never_hides_a_violation():
    checks = {"recovery": Check(Verdict.INVALID, "no leader")}
    amended = apply_gaps(checks, [Gap(Effect.RUN_UNKNOWN, "recovery", "why")])
    assert amended == {"recovery": Check(Verdict.INVALID, "no leader", is_complete=False)}


def test_an_earlier_gap_is_kept_once_with_its_first_place():
    earlier = [("first", warn("old")), ("second", warn("old")), ("second", warn("lasting"))]
    assert merge_gaps([warn("lasting")], earlier) == [warn("lasting"), warn("first, old")]


def test_a_warning_gives_shared_advice_once_and_is_bounded():
    assert derive_warnings([warn("a", "x"), warn("a", "x"), warn("b", "x")]) == {"topic": "a; b; x"}
    [text] = derive_warnings([warn(f"gap {number}") for number in range(100)]).values()
    assert text.count("gap") == 5
    assert "95" in text


def test_a_note_does_not_hide_a_warning_about_damage_with_the_same_message():
    note = Gap(Effect.WARN, "audit", "why", "advice", name="first")
    repeated = Gap(Effect.WARN, "audit", "why", "advice", name="second")
    damage = Gap(Effect.WARN, "audit", "why", "advice", name="third", may_be_damage=True)
    assert [row.name for row in derive_warning_rows([note, repeated, damage])] == ["first", "third"]


@pytest.mark.parametrize(("check", "is_inconclusive"), [("nemesis", True), ("recovery", False), ("stats", False)])
def test_only_a_gap_in_the_faults_is_called_inconclusive(check, is_inconclusive):
    (amended,) = apply_gaps({}, [Gap(Effect.RUN_UNKNOWN, check, "why")]).values()
    assert amended.verdict is Verdict.UNKNOWN
    assert ("inconclusive" in amended.reason) == is_inconclusive
