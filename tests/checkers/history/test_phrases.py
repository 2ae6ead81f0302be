"""Operations as clauses of a sentence."""

import pytest

from splitbrain.checkers import Operation
from splitbrain.checkers.history.phrases import describe_operation


@pytest.mark.parametrize(
    ("f", "value", "result", "phrase"),
    [
        ("generate", None, None, "generated null"),
        ("generate", None, 7, "generated 7"),
        ("acquire", None, "a", 'acquired it and got "a"'),
        ("acquire", "a", None, 'acquired it for "a"'),
        ("release", 1, None, "released it"),
    ],
)
def test_a_clause_is_grammatical(f, value, result, phrase):
    operation = Operation(process=1, f=f, value=value, result=result, call_time=0, return_time=1)
    assert describe_operation(operation) == f"process 1 {phrase}"
