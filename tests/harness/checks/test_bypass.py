"""Which successes show that clients do not talk to the nodes."""

from __future__ import annotations

import pytest

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.checks.bypass import describe_bypass
from splitbrain.harness.nemesis.history import Begun, Ended
from splitbrain.harness.workloads import WORKLOADS

BOTH = ("n1", "n2")


def fault(name, nodes, begin=10, end=20, evidence=True, lost=None, **asked):
    """Return the events of a fault that is known to be active from `begin` to `end`."""
    begun = Begun(nodes=nodes, evidence={"seen": 1} if evidence else None)
    steps = [
        (begin - 2, "start", asked),
        (begin, "start", begun),
        (end, "stop", None),
        (end + 2, "stop", Ended(lost=lost)),
    ]
    return [Event(time=time, type="info", process=NEMESIS, f=f"{f}-{name}", value=value) for time, f, value in steps]


def is_bypass(faults, begin=12, end=13, f="write", value=1, outcome="ok", workload="register"):
    operation = [
        Event(time=time, type=kind, process=0, f=f, value=value) for time, kind in ((begin, "invoke"), (end, outcome))
    ]
    events = sorted([*faults, *operation], key=lambda event: event.time)
    return describe_bypass(BOTH, events, WORKLOADS[workload]().is_update) is not None


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        (fault("kill", BOTH), True),
        (fault("pause", BOTH), True),
        (fault("kill", ("n1",), end=15) + fault("pause", ("n2",), begin=11), True),
        (fault("kill", ("n1",), end=12) + fault("pause", ("n2",)), False),
        (fault("kill", ("n1",)), False),
        (fault("kill", BOTH, role="router"), False),
        (fault("kill", BOTH, evidence=False), False),
        (fault("kill", BOTH, lost="restarted from outside"), False),
        (fault("restart", BOTH), False),
    ],
)
def test_all_processes_of_all_nodes_must_be_known_to_be_down(faults, expected):
    assert is_bypass(faults) == expected


@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        ({"begin": 9}, False),
        ({"end": 21}, False),
        ({"outcome": "info"}, False),
        ({"outcome": "fail"}, False),
        ({"f": "read"}, False),
        ({"f": "txn", "value": [["r", 1, None]], "workload": "list-append"}, False),
        ({"f": "txn", "value": [["r", 1, None], ["append", 1, 2]], "workload": "list-append"}, True),
    ],
)
def test_only_an_update_that_begins_and_succeeds_meanwhile_counts(operation, expected):
    assert is_bypass(fault("kill", BOTH), **operation) == expected
