"""A violation as data: it says what is needed to draw it, survives a file, and stays small."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain.checkers import ILLEGAL, History, Model, Operation, check
from splitbrain.checkers.linearizability.counterexample.record import MAX_VALUE_BYTES, serialize_violation
from splitbrain.checkers.violation import Counterexample


def data_of(operations, model):
    result = check(History.of_operations(operations), model)
    assert result.violation is not None
    return serialize_violation(result.violation)


def one(number, f, value=None, result=None, **fields):
    """An operation that follows the one before it."""
    return Operation(f=f, value=value, result=result, call_time=10 * number, return_time=10 * number + 5, **fields)


STALE = [one(0, "write", 1), one(1, "write", 2, process=1), one(2, "read", result=1, process=2)]


def test_it_names_the_operations_and_what_is_wrong_with_them():
    found = data_of(STALE, "register")
    assert (found.model, found.operations, found.shortest, found.left_out) == ("register", 3, True, 0)
    assert found.blocked.f == "read"
    assert (found.blocked.result, found.blocked.process, found.blocked.text) == (1, 2, "2: read -> 1")
    assert found.blocked in found.window
    assert found.blocked.when == "20 to 25"
    assert found.states == ["2"]
    assert [found.window[step.operation].f for step in found.order] == ["write"] * len(found.order)


def test_it_is_the_same_after_it_was_saved():
    found = data_of(STALE, "register")
    assert msgspec.json.decode(msgspec.json.encode(found), type=Counterexample) == found


def test_an_order_of_operations_that_are_not_there_is_refused():
    saved = msgspec.to_builtins(data_of(STALE, "register"))
    with pytest.raises(msgspec.ValidationError, match="not in the window"):
        msgspec.convert(saved | {"order": [{"operation": 9, "leaves": "1"}]}, Counterexample)


def test_long_values_are_cut_and_that_is_said():
    elements = list(range(5_000))
    found = data_of([one(0, "add", 9_999), one(1, "read", result=elements)], "set")
    assert len(msgspec.json.encode(found)) < 4 * MAX_VALUE_BYTES
    assert found.blocked.cut == ("result",)
    assert found.blocked.result.startswith("[0, 1, 2")
    assert "more]" in found.blocked.text


@pytest.mark.parametrize("called", [1_505, 3_000], ids=["in the middle", "last"])
def test_of_a_large_window_some_operations_are_left_out_and_counted(called):
    """None of the updates can be deleted, since only their sum is wrong."""

    def step(total, operation):
        if operation.f == "put":
            return total + operation.value
        return ILLEGAL if total >= 150 else total

    look = Operation(process=1, f="look", call_time=called, return_time=4_000)
    found = data_of([*(one(number, "put", 1) for number in range(300)), look], Model("sum", 0, step))
    assert found.size == 301
    assert found.left_out >= 200
    assert found.blocked in found.window
    assert found.order == []
    assert len(msgspec.json.encode(found)) < 50_000


def test_a_model_that_fails_in_states_it_never_met_still_has_a_counterexample():
    def step(state, operation):
        if operation.f == "write":
            assert (state, operation.value) != (2, 1), "nobody goes back"
            return operation.value
        return state if operation.result == state else ILLEGAL

    assert data_of(STALE, Model("strict", 0, step)).blocked.f == "read"
