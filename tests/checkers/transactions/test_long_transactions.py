"""Long transactions take linear work. Each test counts what used to be repeated for every step."""

import sys

import pytest

from splitbrain.checkers import Budget, Operation, check
from splitbrain.checkers.models import multi_register as multi_register_model
from splitbrain.checkers.transactions import dependencies

SIZE = 1000


class Element(str):
    """An element that counts how often any is compared."""

    __slots__ = ()
    comparisons = 0
    __hash__ = str.__hash__

    def __eq__(self, other):
        Element.comparisons += 1
        return super().__eq__(other)


def concurrent(*transactions):
    return [
        Operation(f="txn", process=process, value=steps, result=steps, call_time=0, return_time=1)
        for process, steps in enumerate(transactions)
    ]


def counted(monkeypatch, module, name):
    """Return a list that gets an entry for each call of the function."""
    calls, function = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda *arguments: calls.append(None) or function(*arguments))
    return calls


ELEMENTS = [Element(number) for number in range(SIZE)]
APPENDS = [("append", "x", element) for element in ELEMENTS]
READS = {
    "reordered": [*ELEMENTS[:-2], ELEMENTS[-1], ELEMENTS[-2]],
    "torn": [*ELEMENTS[:-2], ELEMENTS[-1]],
    "G1b": ELEMENTS[:-1],
    "duplicate": [*ELEMENTS, ELEMENTS[-1]],
    "garbage": [*ELEMENTS, "nobody's"],
}


@pytest.mark.parametrize("rule", READS)
def test_a_wrong_read_of_many_appends_is_explained(rule, monkeypatch):
    parses, Element.comparisons = counted(monkeypatch, dependencies, "parse_transaction"), 0
    assert check(concurrent(APPENDS, [("r", "x", READS[rule])]), "list-append").anomaly.rule == rule
    assert len(parses) < 20
    assert Element.comparisons < 50 * SIZE


@pytest.mark.integration
def test_one_long_read_witnesses_every_edge_of_a_long_cycle(monkeypatch):
    first, *middle, last = ([step] for step in APPENDS)
    ring = [[*first, ("append", "y", 2)], *middle, [*last, ("append", "y", 1)]]
    parses, Element.comparisons = counted(monkeypatch, dependencies, "parse_transaction"), 0
    anomaly = check(concurrent(*ring, [("r", "x", ELEMENTS), ("r", "y", [1, 2])]), "list-append").anomaly
    assert (anomaly.rule, len(anomaly.cycle)) == ("G0", SIZE)
    assert len(parses) < 4 * SIZE
    assert Element.comparisons < 50 * SIZE


def every_key(action, value):
    return [(action, key, value) for key in range(SIZE)]


@pytest.mark.parametrize(
    "transactions",
    [
        [every_key("w", 1), every_key("w", 2), every_key("r", 2), every_key("r", 1)],
        [[("w", 0, 1)], [("w", 0, 2)], [("r", 0, 1)] * SIZE, [("r", 0, 2)] * SIZE],
    ],
    ids=["many keys", "many reads of a key"],
)
def test_the_writes_of_long_transactions_are_ordered_in_few_steps(transactions):
    assert check(concurrent(*transactions), "rw-register", budget=Budget(steps=40 * SIZE)).verdict == "valid"


@pytest.mark.integration
def test_the_projections_of_a_wide_transaction_do_not_each_parse_it(monkeypatch):
    parses = counted(monkeypatch, sys.modules[multi_register_model.__module__], "_transaction_micro_ops")
    writes = [[("w", key, value) for key in range(200)] for value in (1, 2)]
    fractured = [("r", key, 1 + key % 2) for key in range(200)]
    assert check(concurrent(*writes, fractured), "multi-register").verdict == "invalid"
    assert len(parses) < 200
