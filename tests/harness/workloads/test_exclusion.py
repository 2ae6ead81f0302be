"""Which histories show that a held lock excludes other owners, and that a lease has ended."""

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.workloads.exclusion import explain_untested_exclusion
from splitbrain.harness.workloads.leases import has_seen_expiry

ENDS = {"ok": ("ok", None), "refused": ("fail", "refused"), "timeout": ("info", "timed out"), "down": ("fail", "reset")}


def parse(text):
    """Return the events of steps such as `a acquire` for a call, and `a ok` for its completion.

    The process `a2` acts for the owner `a`.
    """
    calls = {}
    for process, word in map(str.split, text.split(",")):
        if word in ENDS:
            kind, error = ENDS[word]
            yield Event(type=kind, process=process, f=calls[process], key=0, value=process[0], error=error)
        else:
            calls[process] = word
            yield Event(type="invoke", process=process, f=word, key=0, value=process[0])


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


@pytest.mark.parametrize(
    ("steps", "has_expired"),
    [
        ("a acquire, a ok, b acquire, b ok", True),
        ("a release, a ok, a acquire, a ok, a release, a refused, b acquire, b ok", True),
        ("a acquire, a ok, a acquire, a ok", False),
        ("a acquire, a ok, a release, a ok, b acquire, b ok", False),
        ("a acquire, a ok, a release, b acquire, b ok", False),
        ("a2 release, a2 timeout, a acquire, a ok, b acquire, b ok", False),
        ("a acquire, a2 release, a2 ok, a ok, b acquire, b ok", False),
        ("b acquire, b2 release, b2 ok, a acquire, a ok, b ok", False),
    ],
)
def test_an_expiry_is_seen_only_if_no_release_explains_the_next_grant(steps, has_expired):
    assert has_seen_expiry(parse(steps)) == has_expired
