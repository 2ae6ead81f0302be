"""Which of several disturbed requests a verdict names."""

import pytest

from splitbrain.checkers.history import Event
from splitbrain.checkers.result import Verdict
from splitbrain.checkers.violation import Counterexample
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.checks.points import list_suspect_requests
from splitbrain.harness.environments.points import Point
from splitbrain.harness.nemesis.impact import FaultRow

MS = 1_000_000
POINT = Point("n1", "after db: RPUSH set:#", "RPUSH set:1", 1000 * MS)
FIELDS = {"rule": "", "shape": "", "sentence": "", "model": "set", "blocked": None, "window": ()}
FAILED = Check(Verdict.INVALID, "", violation=Counterexample(key=1, shortest=True, operations=1, **FIELDS))


@pytest.mark.parametrize(
    ("asked", "key", "invoked_ms", "is_suspect"),
    [
        ("link:lose-reply:at=/RPUSH/", 1, 995, True),
        ("link:lose-reply:at=/RPUSH/", 2, 995, False),
        ("link:lose-reply:at=/RPUSH/", 1, 1030, False),
        # Without a held request, the fault hits a write that begins after the fault itself.
        ("link:lose-reply", 1, 1030, True),
        ("link:lose-reply", 1, 900, False),
        ("link:lose-reply", 1, 1200, False),
    ],
)
def test_a_request_is_suspect_if_it_may_have_served_the_key_that_failed(asked, key, invoked_ms, is_suspect):
    fault = FaultRow(fault="link", asked=asked, resolved="", begin=1.001, end=1.1, point=POINT)
    events = [
        Event(time=invoked_ms * MS, type="invoke", process=0, f="add", key=key),
        Event(time=(invoked_ms + 10) * MS, type="ok", process=0, f="add", key=key),
    ]
    assert list_suspect_requests(FAILED, [fault], events) == [POINT] * is_suspect
