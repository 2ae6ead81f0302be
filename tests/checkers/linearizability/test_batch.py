"""Keys whose witnesses are replayed together have the results that they would have one by one."""

import pickle
from dataclasses import replace
from random import Random

import msgspec
import pytest

from splitbrain.checkers import History, Operation, check, models
from splitbrain.checkers.linearizability import batch
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.witness import is_valid_columnar_witness, replay
from support.oracles.checker_oracle import keyed_text_history

pytestmark = pytest.mark.usefixtures("compiled_kernels")


def is_deferred(result):
    return "keys" not in vars(result)


def summary(result):
    violation = result.violation and result.violation.sentence
    return replace(result, steps=0, violation=violation, keys=[*map(summary, result.keys)])


@pytest.mark.slow
@pytest.mark.parametrize("all_keys", [False, True])
def test_results_are_the_same(all_keys, monkeypatch):
    verdicts = set()
    for seed in range(200):
        history = keyed_text_history(Random(seed), 14)
        with monkeypatch.context() as patch:
            patch.setattr(batch, "MIN_BATCH_KEYS", 1)
            together = check(history, "kv", all_keys=all_keys)
        if is_deferred(together):
            verdicts.add(together.verdict)
        assert summary(together) == summary(check(history, "kv", all_keys=all_keys)), seed
    assert verdicts == {"valid", "invalid"}


@pytest.mark.integration
def test_an_order_replays_by_key_only_if_that_of_each_key_does():
    answers, model = set(), models.kv()
    for seed in range(600):
        random = Random(seed)
        history = History.of_operations(filter(model.is_relevant, keyed_text_history(random, 7)))
        places = range(len(history))
        order = [place for place in places if random.random() < 0.95]
        order.sort(key=lambda place: (history.columns.key[place], place + 3 * random.random()))
        is_right = not any(
            replay([one for one in history.at(order) if one in part.operations], part.operations, model)
            for part in history.by_key()
        )
        claim = Decision(Answer.LINEARIZABLE, "", order=order)
        assert is_valid_columnar_witness(claim, history, places, model, by_key=True) == is_right, seed
        answers.add(is_right)
    assert answers == {True, False}


def test_a_result_can_be_compared_and_serialized():
    puts = [Operation(f="put", key=key, value="a", call_time=key, return_time=key + 1) for key in range(50)]
    result = check(puts, "kv")
    assert is_deferred(result)
    assert pickle.loads(pickle.dumps(result)) == result
    assert [part.key for part in result.keys] == [*range(50)]
    assert len(msgspec.to_builtins(check(puts, "kv"))["keys"]) == 50
