"""Failovers are counted from statuses, which may be partial, stale, or without terms."""

import pytest

from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.systems.base import NodeStatus


def leads(term=0):
    return NodeStatus(leads=True, term=term)


FOLLOWS = NodeStatus(leads=False)


@pytest.mark.parametrize(
    ("answers", "failovers"),
    [
        pytest.param([{"a": FOLLOWS}, {"a": leads(1)}], 0, id="first election"),
        pytest.param([{"a": leads(1)}, {"a": FOLLOWS}, {}, {"a": leads(5)}], 0, id="re-elected"),
        pytest.param([{"a": leads(1)}, {"b": leads(2)}, {"a": leads(3)}], 2, id="there and back"),
        pytest.param([{"a": leads(1)}, {"b": leads(2)}, {"b": FOLLOWS}, {"a": leads(1)}], 1, id="stale term"),
        pytest.param([{"a": leads(1)}, {"b": leads(2), "a": leads(1)}], 1, id="two at once"),
        pytest.param([{"a": leads()}, {"b": leads()}] * 3, 1, id="stale without terms"),
        pytest.param([{"a": leads()}, {"b": leads()}, {"a": FOLLOWS}, {"a": leads()}], 2, id="back without terms"),
        pytest.param([{"a": leads(None)}, {"b": leads(None)}, {"a": leads(None), "b": FOLLOWS}], 2, id="unseen step"),
    ],
)
def test_only_another_node_taking_over_counts(answers, failovers):
    leadership = Leadership()
    for statuses in answers:
        leadership.observe(statuses)
    assert leadership.failovers == failovers
