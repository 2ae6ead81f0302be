"""A history is rejected by one of its parts, without a search of the whole."""

import pytest

from splitbrain.checkers import Budget, History, Operation, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.dispatch import run_precheck


def set_history(last_read):
    steps = [("add", 1, None), ("add", 2, None), ("read", None, last_read)]
    return History.of_operations(
        Operation(f=f, value=value, result=result, call_time=2 * index, return_time=2 * index + 1)
        for index, (f, value, result) in enumerate(steps)
    )


def register_history(last_read):
    steps = [("write", 1, None), ("read", None, 1), ("write", 2, None), ("read", None, last_read)]
    return History.of_operations(
        Operation(f=f, value=value, result=result, call_time=2 * index, return_time=2 * index + 1)
        for index, (f, value, result) in enumerate(steps)
    )


@pytest.mark.parametrize(
    ("model", "build", "right", "wrong"), [("set", set_history, (1, 2), (2,)), ("register", register_history, 2, 1)]
)
def test_a_projection_or_a_segment_rejects_only_a_wrong_read(model, build, right, wrong):
    assert run_precheck(build(right), models.get(model), Meter(Budget()), check_parts=True) is None
    history = build(wrong)
    decision = run_precheck(history, models.get(model), Meter(Budget()), check_parts=True)
    assert (decision.answer, decision.blocked) == (Answer.NOT_LINEARIZABLE, len(history) - 1)
    assert decision.rejected_only_a_part
