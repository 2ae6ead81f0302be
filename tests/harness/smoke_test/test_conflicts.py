"""Only the definite refusal of a call that had company is a conflict."""

from __future__ import annotations

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.smoke_test.conflicts import count_overlaps, list_completions


def write(process, kind, error=None):
    return Event(process=process, type=kind, f="write", key=1, value=process, error=error)


def compete(kind, error):
    return [write(0, "invoke"), write(1, "invoke"), write(1, kind, error), write(0, "ok")]


def test_a_refused_write_beside_another_write_is_no_error_and_has_competed():
    events = compete("fail", "try again")
    assert list_completions(events) == [events[-1]]
    assert count_overlaps(events, ["read"])[1] == 1


@pytest.mark.parametrize(
    ("kind", "error"), [("info", "try again"), ("fail", "timed out"), ("fail", "ConnectionRefusedError")]
)
def test_a_call_without_a_definite_reply_is_an_error(kind, error):
    events = compete(kind, error)
    assert list_completions(events) == events[2:]
    assert count_overlaps(events, ["read"])[1] == 0


def test_a_refusal_of_the_only_call_is_an_error():
    alone = [write(1, "invoke"), write(1, "fail", "try again")]
    assert alone[-1] in list_completions([*compete("ok", None), *alone])
