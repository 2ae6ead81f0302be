"""What the table of successes concludes from a history."""

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.successes import SuccessTable
from splitbrain.harness.checks.topology import FIXED, Row, Topology, format_declaration, learn_row
from splitbrain.harness.testing.keywords import define_case

FAULT = "fault"
NODES = ("n1", "n2", "n3")
BESIDE_IDLE_NODE = Topology(dict.fromkeys(["read", "write"], Row(FIXED, NODES[:2])), idle=("n3",))


def fill_table(steps):
    """Return the table after reads of one key. A step is a fault, or a client, an outcome and a value."""
    test = define_case(seed=1, nodes=3, concurrency="3", workload="register", nemesis="none")
    rows = []
    for step in steps:
        if step == FAULT:
            rows.append({"type": "info", "process": "nemesis", "f": "start-kill", "value": None})
            continue
        client, outcome, value = step
        error = None if outcome == "ok" else "timeout"
        rows.append({"type": outcome, "process": client, "f": "read", "key": 1, "value": value, "error": error})
    table = SuccessTable(test, test.new_workload())
    table.note_calm(BESIDE_IDLE_NODE, {}, {})
    table.extend(Event(index=index, time=index, **row) for index, row in enumerate(rows))
    return table


def test_an_idle_node_that_serves_beside_the_others_joins_every_group():
    table = fill_table([(0, "ok", 7), (2, "ok", 7), (1, "ok", 7)])
    assert table.topology == Topology(dict.fromkeys(["read", "write"], Row(FIXED, NODES)))


@pytest.mark.parametrize(
    "steps",
    [
        [(0, "ok", 7), (1, "ok", 7), FAULT, (0, "ok", 7), (2, "ok", 7)],
        [(0, "ok", 7), (1, "ok", 7), (1, "fail", None), (2, "ok", 7), (0, "ok", 7)],
        [(0, "ok", None), (1, "ok", None), (2, "ok", None)],
    ],
    ids=["stand-in during a fault", "stand-in after a refusal", "witness that knows of no such key"],
)
def test_other_idle_nodes_stay_idle(steps):
    assert fill_table(steps).topology == BESIDE_IDLE_NODE


@pytest.mark.parametrize(
    ("steps", "errors"),
    [
        pytest.param([(0, "ok", 7), (0, "fail", None)], {"timeout"}, id="at a node that serves"),
        pytest.param([(0, "fail", None), (0, "ok", 7)], set(), id="during the start"),
        pytest.param([(0, "ok", 7), (1, "fail", None)], set(), id="at a follower"),
        pytest.param([(0, "ok", 7), FAULT, (0, "fail", None)], set(), id="after a fault"),
    ],
)
def test_only_a_node_that_serves_a_request_can_lose_it(steps, errors):
    assert fill_table(steps).losses.list_errors() == errors


@pytest.mark.parametrize(
    ("servers", "can_take_turns", "row"),
    [
        (["1", "2"], True, ("one", "12")),
        (["123", "123"], False, ("one", "123")),
        (["12", "23"], True, ("some", "123")),
        (["123", "12"], True, ("some", "123")),
        (["12", "3"], True, ("some", "12")),
        (["12", "12"], True, ("fixed", "12")),
        (["123", "123"], True, ("all", "123")),
    ],
)
def test_a_row_follows_from_the_servers_of_each_key(servers, can_take_turns, row):
    assert learn_row([set(group) for group in servers], "123", can_take_turns) == Row(row[0], tuple(row[1]))


def test_a_declaration_is_as_short_as_possible():
    assert format_declaration(BESIDE_IDLE_NODE) == '"fixed"'
    mixed = Topology({"read": Row("all", NODES), "write": Row("one", NODES[:1])})
    assert format_declaration(mixed) == '{"read": "all", "write": "one"}'
