"""Faults as a history records them, and the rows that results have of them."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.nemesis.impact import fault_rows
from splitbrain.harness.nemesis.option import format_fault

S = 1_000_000_000
BEGUN = {
    "asked": {"target": "leader"},
    "nodes": ["n1"],
    "told": "n1",
    "resolved": {"nodes": ["n1"]},
    "evidence": {"killed": {"n1": 7}},
    "believed_ms": 12.5,
    "leaders": ["n1"],
    "term": 3,
}
ENDED = {"undone": True, "evidence": {"killed": {"n1": 7}}, "leaders": ["n2"], "term": 4}


def event(seconds, process, type_, f, value=None, **fields):
    return Event(index=0, time=int(seconds * S), type=type_, process=process, f=f, value=value, **fields)


def nemesis(f, at, value=None, error=None, asked=None):
    """An operation of the nemesis that takes half a second and is complete at `at`."""
    failed = {"error": error} if error else {}
    return [event(at - 0.5, NEMESIS, "info", f, asked), event(at, NEMESIS, "info", f, value, **failed)]


def operation(begin, end, how, process=0):
    """A client's operation; one that never ended has no end."""
    events = [event(begin, process, "invoke", "read")]
    return events if end is None else [*events, event(end, process, how, "read")]


def rows(*groups):
    events = sorted((event for group in groups for event in group), key=lambda event: event.time)
    read_back = msgspec.json.decode(msgspec.json.encode(events), type=list[Event])
    return fault_rows(read_back)


def test_a_row_has_the_times_the_evidence_and_the_effect_of_a_fault():
    (row,) = rows(nemesis("start-kill", 5, BEGUN, asked={"target": "leader"}), nemesis("stop-kill", 9, ENDED))
    assert (row.fault, row.asked, row.resolved, row.nodes) == ("kill", "kill:leader", "n1", ("n1",))
    assert (row.begin, row.end, row.believed_ms, row.trouble) == (5.0, 9.0, 12.5, None)
    assert row.evidence == {"killed": {"n1": 7}}
    assert row.effect.leaders == (("n1",), ("n2",))
    assert row.effect.terms == (3, 4)


def test_faults_may_overlap_and_are_in_the_order_in_which_they_began():
    found = rows(
        nemesis("start-kill", 1, BEGUN),
        nemesis("start-pause", 2, BEGUN),
        nemesis("stop-kill", 3, ENDED),
        nemesis("start-kill", 4, BEGUN),
        nemesis("stop-pause", 5, ENDED),
        nemesis("stop-kill", 6, ENDED),
    )
    assert [(row.fault, row.begin, row.end) for row in found] == [("kill", 1, 3), ("pause", 2, 5), ("kill", 4, 6)]


def test_a_fault_begins_when_it_is_applied_not_when_it_is_proved():
    (row,) = rows(nemesis("start-kill", 5, {**BEGUN, "applied_ns": 4 * S}), nemesis("stop-kill", 9, ENDED))
    assert row.begin == 4.0


def test_a_fault_is_proved_by_evidence_at_each_node_until_its_end():
    def proved(evidence, lost=None):
        ended = {**ENDED, "evidence": evidence, "lost": lost}
        (row,) = rows(nemesis("start-kill", 5, BEGUN | {"evidence": None}), nemesis("stop-kill", 9, ended))
        return row.proved

    assert proved({"killed": {"n1": 7}})
    assert not proved(None)
    assert not proved({"killed": {"n1": 7}, "unseen": ["n2"]})
    assert not proved({"killed": {"n1": 7}}, "somebody has started n1 again")


@pytest.mark.parametrize(
    ("first", "last", "evidence"),
    [(None, {"a": 1}, {"a": 1}), ({"a": 1}, None, {"a": 1}), ({"a": 1}, {"a": 2}, {"a": 2}), (None, None, None)],
)
def test_the_latest_evidence_counts(first, last, evidence):
    (row,) = rows(
        nemesis("start-kill", 5, {**BEGUN, "evidence": first}), nemesis("stop-kill", 9, {**ENDED, "evidence": last})
    )
    assert row.evidence == evidence


def test_a_skipped_fault_has_no_row():
    assert rows(nemesis("start-kill", 5, {"skipped": "no node"}), nemesis("stop-kill", 9, {"skipped": "nothing"})) == ()


def test_a_fault_that_could_not_be_applied_is_a_row_with_its_error():
    (row,) = rows(
        nemesis("start-kill", 5, error="n1 is broken", asked={"target": "one"}), nemesis("stop-kill", 9, ENDED)
    )
    assert (row.trouble, row.asked, row.end) == ("n1 is broken", "kill:one", 9)


def test_a_fault_ends_when_an_attempt_to_undo_it_succeeds():
    (row,) = rows(
        nemesis("start-kill", 5, BEGUN), nemesis("stop-kill", 7, error="not undone"), nemesis("stop-kill", 9, ENDED)
    )
    assert row.end == 9


def test_a_fault_that_continues_has_not_ended():
    put_off = nemesis("stop-kill", 7, {"goes_on": "not seen yet", "evidence": None})
    begun = nemesis("start-kill", 5, {**BEGUN, "evidence": None})
    (row,) = rows(begun, put_off, nemesis("stop-kill", 9, ENDED))
    assert (row.end, row.proved) == (9, True)
    (row,) = rows(begun, put_off)
    assert (row.end, row.proved) == (None, False)


def test_a_fault_in_force_at_the_end_of_the_history_has_no_end():
    (row,) = rows(nemesis("start-kill", 5, BEGUN))
    assert row.end is None
    assert rows(nemesis("start-kill", 5, BEGUN)[:1]) == ()
    assert rows(nemesis("stop-kill", 5, {"skipped": "nothing to undo"})) == ()


def test_the_effect_counts_all_operations_that_overlap_the_fault():
    window = [nemesis("start-kill", 10, BEGUN), nemesis("stop-kill", 20, ENDED)]
    usual = [operation(second, second + 0.1, "ok") for second in range(9)]
    within = [
        operation(11, 11.1, "ok"),
        operation(12, 13, "ok"),
        operation(14, 15, "fail"),
        operation(16, 17, "info"),
    ]
    across = [operation(9.9, 10.2, "ok"), operation(19.9, 21, "fail", process=1)]
    never_ended = [
        operation(18, None, "info", process=2),
        operation(5, None, "info", process=3),
    ]  # count where they began
    outside = [operation(21.5, 22, "info")]
    (row,) = rows(*window, *usual, *within, *across, *never_ended, *outside)
    assert row.effect.counts == {"ok": 3, "fail": 2, "info": 2, "slow": 2}


def test_a_fault_is_not_undone_if_the_last_attempt_to_end_it_failed():
    events = [
        *nemesis("start-kill", 0, BEGUN),
        *nemesis("stop-kill", 1, error="not yet"),
        *nemesis("stop-kill", 2, ENDED),
        *nemesis("start-pause", 4, error="cannot be applied"),
        *nemesis("stop-pause", 5, error="the engine is gone"),
    ]
    assert [(fault.name, fault.undo_error) for fault in recorded_faults(events)] == [
        ("kill", None),
        ("pause", "the engine is gone"),
    ]


def test_a_request_is_written_as_a_user_would_write_it():
    asked = {"kind": "offset", "target": "leader", "draw": 7, "offset": 2000.0}
    assert format_fault("clock", asked) == "clock:offset:leader:offset=2000ms"
    assert format_fault("kill", {}) == "kill"
