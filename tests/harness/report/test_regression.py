"""The exported test of a recorded violation imports, and fails for that violation, whatever its model is."""

from types import SimpleNamespace

import pytest

from splitbrain import Budget, Model, Operation, check, models
from splitbrain.harness.report.regression import choose_history, render_recorded_test

ARTEFACT = SimpleNamespace(
    failure=None, version="1", seed=1, definition=SimpleNamespace(environment="local", name="x", seed=1)
)


def sequence(*calls):
    return [
        Operation(f=f, key=0, value=value, result=result, call_time=2 * index, return_time=2 * index + 1)
        for index, (f, value, result) in enumerate(calls)
    ]


ADDS = [("add", number, None) for number in range(20)]


@pytest.mark.parametrize(
    ("model", "calls", "size"),
    [
        (models.set_model(), [*ADDS, ("read", None, list(range(1, 20)))], 2),
        (models.set_model(), [*ADDS, ("read", None, [*range(20), 77])], 21),
        (models.counter(), [*ADDS, ("read", None, 3)], 21),
        (models.register(5), [("read", None, None)], 1),
        (models.cas_register(), [("write", 1, None), ("cas", [1, 2], None), ("read", None, 1)], 3),
        (models.bank(0, overdrafts=True), [("read", None, {"a": -1, "b": 2})], 1),
        (models.queue(), [("enqueue", True, None), ("dequeue", None, None)], 2),
    ],
)
def test_the_exported_test_fails_as_expected(model, calls, size):
    text = render_recorded_test(ARTEFACT, choose_history(check(sequence(*calls), model).violation, Budget()))
    module = {}
    exec(text, module)
    assert len(module["WINDOW"]) == size
    with pytest.raises(AssertionError, match=r"\n  > "):
        module["test_x_seed_1"]()


def test_a_custom_model_cannot_be_exported():
    model = Model("register", 0, lambda state, op: models.ILLEGAL)
    assert choose_history(check(sequence(("read", None, 1)), model).violation, Budget()) is None
