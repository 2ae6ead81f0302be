"""The register engine's explanations name the values that contradict each other."""

import re

import pytest

from splitbrain import History, Operation, check
from splitbrain.checkers.linearizability.register.zones import explain_contradiction
from splitbrain.checkers.models import cas_register

CASES = {
    "a write inside a chain": [("write", 36, 0, 1), ("cas", (36, 38), 2, 7), ("write", 40, 3, 4), ("read", 38, 5, 8)],
    "a write inside the first chain": [("cas", (None, 38), 2, 7), ("write", 40, 0, 1)],
    "overlapping": [("write", 36, 0, 2), ("write", 40, 1, 3), ("read", 36, 4, 5), ("read", 40, 6, 7)],
    "replaced twice": [("write", 36, 0, 1), ("cas", (36, 38), 2, 5), ("cas", (36, 40), 3, 6)],
    "a cycle": [("cas", (36, 38), 0, 2), ("cas", (38, 36), 1, 3)],
    "against the chain": [("write", 36, 0, 9), ("cas", (36, 38), 1, 8), ("read", 38, 2, 3), ("read", 36, 4, 5)],
    "read before written": [("read", 36, 0, 1), ("write", 36, 2, 3)],
    "never written": [("read", 36, 0, 1)],
}


def history_of(case):
    return [
        Operation(
            process=process, f=f, call_time=call, return_time=end, **{"result" if f == "read" else "value": value}
        )
        for process, (f, value, call, end) in enumerate(CASES[case])
    ]


def values_in(text):
    return set(re.findall(r"\b\d\d\b", text))


@pytest.mark.parametrize("case", CASES)
def test_the_verdict_names_every_value_of_the_counterexample(case):
    result = check(history_of(case), "cas-register")
    assert values_in(result.reason) >= values_in(" ".join(map(str, result.violation.window)))


@pytest.mark.parametrize("case", CASES)
def test_the_engine_names_them_without_the_help_of_other_rules(case):
    operations = History.of_operations(history_of(case)).operations
    assert values_in(explain_contradiction(operations, cas_register())) == values_in(str(CASES[case]))
