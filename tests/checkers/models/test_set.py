"""Sets with `contains`, element by element."""

from random import Random

import pytest

from splitbrain.checkers import History, ModelError, Operation, Verdict, check, models
from splitbrain.checkers.linearizability.witness import replay
from support.oracles.checker_oracle import is_linearizable


def unique_elements(random):
    """Return a history in which 0 and 1 may be added once, and 0, 1 and 2 removed once. It may end with a read."""
    updates = [("add", 0), ("add", 1), ("remove", 0), ("remove", 1), ("remove", 2)]
    rows = [(f, element, None) for f, element in updates if random.random() < 0.8]
    rows += [("contains", random.choice([0, 0, 1, 2]), random.random() < 0.5) for _ in range(random.randint(1, 4))]
    operations = []
    for process, (f, element, result) in enumerate(rows):
        call = random.randint(0, 12)
        back = call + random.randint(0, 6) if f == "contains" or random.random() < 0.8 else None
        operations.append(
            Operation(process=process, f=f, value=element, result=result, call_time=call, return_time=back)
        )
    if random.random() < 0.3:
        operations.append(Operation(f="read", result=random.choice([[], [0], [0, 1]]), call_time=30, return_time=31))
    return History.of_operations(operations)


@pytest.mark.slow
def test_unique_elements_are_decided_without_a_search():
    model = models.set_model([2])
    for seed in range(1500):
        operations = unique_elements(Random(seed)).operations
        anomaly = model.find_anomaly(operations)
        if is_linearizable(operations, model):
            assert anomaly is None, seed
            assert replay(model.likely_order(operations), operations, model) is None, seed
        else:
            assert not is_linearizable(anomaly.core, anomaly.judge(model)), seed


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["auto", "search"])
def test_verdicts_agree_with_brute_force(engine):
    model = models.set_model([1, 2])
    for seed in range(200):
        history = unique_elements(Random(seed))
        expected = Verdict.VALID if is_linearizable(history.operations, model) else Verdict.INVALID
        assert check(history, model, engine=engine).verdict is expected, seed


def asked(answer):
    return [
        Operation(f="add", value=1, call_time=0, return_time=1),
        Operation(f="contains", value=1, result=answer, call_time=2, return_time=3),
    ]


def test_the_model_is_guessed_and_a_lost_element_named():
    assert models.guess(asked(True)) == "set"
    assert "1 was present the whole time: a lost element" in check(asked(False), "set").reason


def test_an_answer_that_is_no_boolean_is_no_verdict():
    with pytest.raises(ModelError, match="contains answers true or false, not 'yes'"):
        check(asked("yes"), "set")
