"""A baseline accepts a failure only after the kinds of fault that preceded it when it was accepted."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.campaign.gate.baseline import SCHEMA, AcceptedFailure, Baseline, Scope, write_baseline
from splitbrain.harness.campaign.gate.decision import evaluate_gate
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.checks.outcome import CheckFailure, DescribedViolation, failed_check
from splitbrain.harness.checks.preceding import list_preceding_faults
from splitbrain.harness.failures.preceding import PrecedingFaults
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis.impact import FaultRow
from support.runs.campaigns import CELL, Rows

LOST = Signature("linearizable", "lost write")
PANIC = Signature("exits", "panic in log.rs: entry _ is gone")
SCOPE = Scope.from_cell(CELL)
ROWS = Rows()


def failed(signature, *kinds):
    preceding = (PrecedingFaults(signature, tuple(sorted(kinds))),)
    return ROWS(
        "invalid", signature=signature, signatures=(signature,), preceding_faults=preceding, is_fully_checked=True
    )


@pytest.mark.parametrize(
    ("accepted", "later", "passes"),
    [
        (["disk:lose"], ["disk:lose"], True),
        (["disk:lose"], ["disk:lose", "partition"], True),
        ([], ["partition"], True),
        (["disk:lose"], [], False),
        (["disk:lose"], ["partition"], False),
        (["disk:lose"], ["disk:slow"], False),
        (["disk:lose", "partition"], ["partition"], False),
        (["any"], ["any"], True),
        (["any"], [], False),
    ],
)
def test_the_faults_of_a_failure_must_include_a_list_of_its_entry(tmp_path, accepted, later, passes):
    known = write_baseline(tmp_path / "known.json", [failed(LOST, *accepted)])
    assert evaluate_gate([failed(LOST, *later)], Gate(), known).passed == passes


KINDS = st.sets(st.sampled_from(["kill", "pause", "partition", "disk:lose"]))


@given(st.lists(st.lists(KINDS, min_size=1, max_size=3), min_size=1, max_size=3), KINDS)
def test_nights_add_up_to_one_entry_that_accepts_what_was_seen_and_no_more(tmp_path_factory, nights, later):
    path = tmp_path_factory.mktemp("baseline") / "known.json"
    for night in nights:
        known = write_baseline(path, [failed(LOST, *kinds) for kinds in night])
    [entry] = known.failures
    assert known.accepts(failed(LOST, *later), LOST) == any(seen <= later for night in nights for seen in night)
    assert not any({*first} < {*second} for first in entry.faults for second in entry.faults)


def test_a_further_list_keeps_the_note_and_the_users_own_fields(tmp_path):
    path = tmp_path / "known.json"
    write_baseline(path, [failed(LOST, "kill")])
    stored = json.loads(path.read_text())
    stored["failures"][0] |= {"note": "#7", "owner": "storage"}
    path.write_text(json.dumps(stored | {"version": "0.0.1"}))
    write_baseline(path, [failed(LOST, "pause")])
    [entry] = json.loads(path.read_text())["failures"]
    assert (entry["note"], entry["owner"], entry["faults"]) == ("#7", "storage", [["kill"], ["pause"]])


@pytest.mark.parametrize(
    ("stored", "failure"),
    [
        (LOST, LOST),
        (
            Signature("recovery", "liveness keys were not served s after the last operation"),
            Signature("recovery", "keys are not served"),
        ),
        (Signature("exits", "a node exited with code 101 after a Rust panic"), PANIC),
    ],
)
def test_an_entry_without_faults_accepts_no_new_run_until_a_rewrite_gives_its_note_to_a_new_entry(
    tmp_path, stored, failure
):
    old = Baseline(SCHEMA, [AcceptedFailure(stored, "#7", SCOPE)], version="0.3.0")
    row = failed(failure, "kill")
    assert not old.accepts(row, failure)
    assert old.find_successions([row])
    rewritten = write_baseline(tmp_path / "known.json", [row], old)
    assert [(entry.signature, entry.note[:2]) for entry in rewritten.failures] == [(failure, "#7")]
    assert rewritten.accepts(row, failure)


def test_an_entry_for_a_symptom_accepts_no_title():
    symptoms = [Signature(check, "a node crashed with SIGSEGV") for check in ("exits", "recovery")]
    known = Baseline(SCHEMA, [AcceptedFailure(symptom, "", SCOPE, faults=((),)) for symptom in symptoms])
    title = Signature("exits", "SIGSEGV in replyFlush")
    assert not known.accepts(failed(title), title)


@pytest.mark.parametrize(
    ("row", "resembled"),
    [
        (failed(LOST), f"{LOST} in {SCOPE}, after disk:lose"),
        (failed(Signature("exits", "panic in vote.rs: no quorum"), "any"), str(PANIC)),
        (failed(Signature("linearizable", "G2-item")), None),
        (failed(LOST, "disk:lose"), None),
    ],
)
def test_the_gate_says_which_accepted_failure_a_new_one_resembles(tmp_path, row, resembled):
    known = write_baseline(tmp_path / "known.json", [failed(LOST, "disk:lose"), failed(PANIC, "any")])
    notices = evaluate_gate([row], Gate(), known).notices
    assert [resembled in notice for notice in notices] == ([True] if resembled else [])


@pytest.mark.parametrize(
    ("title", "time_s", "kinds"),
    [
        ({}, 0.5, ()),
        ({}, 2.5, ("disk:lose", "partition")),
        ({"title": "panic"}, 2.5, ("any",)),
        ({"title": "panic"}, 0.5, ()),
    ],
)
def test_a_failure_lists_the_kinds_that_had_begun_without_their_targets(title, time_s, kinds):
    asked = {1: "partition:leader", 2: "disk:lose:all", 3: "kill:one"}
    faults = [FaultRow(fault=text.partition(":")[0], asked=text, resolved="", begin=at) for at, text in asked.items()]
    checks = {"exits": failed_check([CheckFailure("", "", DescribedViolation("a rule", **title))])}
    assert [each.kinds for each in list_preceding_faults(checks, faults, lambda *_: time_s)] == [kinds]
