"""What the table of successes concludes from a history."""

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.successes import SuccessTable
from splitbrain.harness.testing.keywords import define_case

FAULT = "fault"


def fill_table(steps, *, concurrency="2", undisturbed=None):
    """Return the table after reads that do not overlap. A step is a fault, or a client, a key and an outcome."""
    test = define_case(seed=1, nodes=2, concurrency=concurrency, workload="register", nemesis="none")
    rows = []
    for step in steps:
        if step == FAULT:
            rows.append({"type": "info", "process": "nemesis", "f": "start-kill"})
            continue
        client, key, outcome = step
        rows += [{"type": kind, "process": client, "f": "read", "key": key} for kind in ("invoke", outcome)]
    table = SuccessTable(test, test.new_workload())
    if undisturbed is not None:
        table.adopt(undisturbed)
    table.extend(Event(index=index, time=index, value=None, **row) for index, row in enumerate(rows))
    return table


TAKING_TURNS = [(0, 1, "ok"), (1, 1, "ok"), (0, 1, "ok")]


@pytest.mark.parametrize(
    ("steps", "is_shared", "is_replicated"),
    [
        pytest.param(TAKING_TURNS, True, True, id="replicas"),
        pytest.param([(0, 1, "ok"), (0, 2, "fail"), (1, 2, "ok"), (0, 3, "ok")], True, False, id="shards"),
        pytest.param([(0, 1, "ok"), (1, 1, "fail"), (0, 1, "ok")], False, False, id="a follower"),
        pytest.param([(0, 1, "ok"), (1, 1, "ok"), (1, 1, "ok")], False, False, id="a new leader"),
        pytest.param([(0, 1, "ok"), (0, 1, "fail"), (1, 1, "ok"), (0, 1, "ok")], False, False, id="a leader returns"),
        pytest.param([FAULT, *TAKING_TURNS], False, False, id="after a fault"),
    ],
)
def test_a_kind_is_shared_only_if_all_nodes_serve_it_at_one_time(steps, is_shared, is_replicated):
    table = fill_table(steps)
    assert table.kinds == {"read"}
    assert ("read" in table.shared_kinds) == is_shared
    assert table.is_replicated == is_replicated


def test_the_only_node_with_a_client_may_be_the_leader():
    assert not fill_table([(0, 1, "ok")] * 3, concurrency="1").shared_kinds


def test_a_cluster_owes_what_an_undisturbed_cluster_did_but_does_not_inherit_the_successes():
    table = fill_table([FAULT], undisturbed=fill_table(TAKING_TURNS))
    assert table.shared_kinds == {"read"}
    assert table.list_nodes("read") == []


def test_successes_count_from_their_invocation():
    table = fill_table(TAKING_TURNS)
    assert table.list_nodes("read", since_index=2) == ["n1", "n2"]
    assert table.list_nodes("read", since_index=3) == ["n1"]
