"""Which successes show that clients do not talk to the nodes."""

from __future__ import annotations

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.bypass import describe_bypass
from splitbrain.harness.cluster.ledger import Downtime
from splitbrain.harness.workloads import WORKLOADS

BOTH = ("n1", "n2")


def down(nodes, begin=10, end=20):
    return [Downtime(node, "killed", begin, end) for node in nodes]


def is_bypass(downtime, begin=12, end=13, f="write", value=1, outcome="ok", workload="register"):
    steps = ((begin, "invoke"), (end, outcome))
    events = [Event(time=time * 10**9, type=kind, process=0, f=f, value=value) for time, kind in steps]
    return describe_bypass(BOTH, downtime, events, WORKLOADS[workload]().is_update) is not None


@pytest.mark.parametrize(
    ("downtime", "expected"),
    [
        (down(BOTH), True),
        (down(["n1"], end=15) + down(["n2"], begin=11), True),
        (down(["n1"], end=12) + down(["n2"]), False),
        (down(["n1"]), False),
    ],
)
def test_all_nodes_must_be_known_to_be_down(downtime, expected):
    assert is_bypass(downtime) == expected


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
    assert is_bypass(down(BOTH), **operation) == expected
