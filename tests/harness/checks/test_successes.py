"""What the table of successes concludes from a history."""

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.successes import SuccessTable
from splitbrain.harness.testing.keywords import define_case

FAULT = "fault"


def fill_table(steps, *, undisturbed=None):
    """Return the table after reads that do not overlap. A step is a fault, or a client, a key and an outcome."""
    test = define_case(seed=1, nodes=2, concurrency="2", workload="register", nemesis="none")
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


def test_a_cluster_owes_what_an_undisturbed_cluster_did_but_does_not_inherit_the_successes():
    table = fill_table([FAULT], undisturbed=fill_table(TAKING_TURNS))
    assert table.kinds == {"read"}
    assert table.list_nodes("read") == []


def test_successes_count_from_their_invocation():
    table = fill_table(TAKING_TURNS)
    assert table.list_nodes("read", since_index=2) == ["n1", "n2"]
    assert table.list_nodes("read", since_index=3) == ["n1"]
