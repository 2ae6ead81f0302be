"""Which histories show that a held lock excludes other owners."""

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.workloads.exclusion import explain_untested_exclusion

ENDS = {"ok": ("ok", None), "refused": ("fail", "refused"), "timeout": ("info", "timed out"), "down": ("fail", "reset")}


def parse(text):
    """Return the events of steps such as `a acquire` for a call, and `a ok` for its completion."""
    calls = {}
    for owner, word in map(str.split, text.split(",")):
        if word in ENDS:
            kind, error = ENDS[word]
            yield Event(type=kind, process=owner, f=calls[owner], key=0, value=owner, error=error)
        else:
            calls[owner] = word
            yield Event(type="invoke", process=owner, f=word, key=0, value=owner)


@pytest.mark.parametrize(
    ("after_grant", "is_tested"),
    [
        ("b acquire, b refused", True),
        ("b acquire, b timeout", True),
        ("b acquire, a release, a ok, b ok", True),
        ("b acquire, b ok", False),
        ("b acquire, b down", False),
        ("a acquire, a refused", False),
        ("b release, b refused", False),
        ("a release, a ok, b acquire, b refused", False),
        ("b acquire, a release, a ok, b ok, c acquire, c ok, a acquire, a ok", False),
    ],
)
def test_an_acquire_must_be_held_back_by_another_owner(after_grant, is_tested):
    reason = explain_untested_exclusion(parse(f"a acquire, a ok, {after_grant}"), has_lease=False)
    assert (reason is None) == is_tested
