"""Histories in columns are split and replayed like those whose operations are built."""

from dataclasses import replace
from random import Random

import pytest
from msgspec import UNSET

from splitbrain.checkers import Event, History, check, models
from splitbrain.checkers.history.columnar.operations import iter_outlines
from splitbrain.checkers.history.operation import kind_key
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.relevance import find_relevant_indexes
from splitbrain.checkers.linearizability.witness import is_valid_columnar_witness, replay
from support.oracles.fuzz import made


@pytest.fixture(autouse=True)
def in_columns(both_kernels, monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.history.columnar.arrays.MIN_KERNEL_SIZE", 0)
    monkeypatch.setattr("splitbrain.checkers.history.columnar.columns.MAX_CACHED_OPERATIONS", 0)
    monkeypatch.setattr("splitbrain.checkers.history.columnar.operations.OUTLINE_BATCH_SIZE", 3)


def recorded(seed):
    history, model = made(Random(seed), seed, 6)
    events = []
    for code in history.columns.events:
        one = history.operations[place := max(code, ~code)]
        common = {"process": place, "f": one.f, "key": one.key}
        if code < 0:
            reply = {"version": one.version, "actual": one.actual, "error": one.error or UNSET, "replied": place < 2}
            events.append(Event(type=one.status, value=one.result, **common, **reply))
            continue
        events.append(Event(type="invoke", value=one.value, **common))
        if not one.returned and place % 2:
            events.append(Event(type="info", value=7, version=7, **common))
    return History.of_events(events), model


def test_a_step_cannot_tell_outlines_from_operations():
    for seed in range(300):
        history, _ = recorded(seed)
        assert [*map(kind_key, iter_outlines(history.operations))] == [*map(kind_key, history)], seed


def test_each_key_gets_its_own_operations_and_events():
    for seed in range(5, 400, 8):
        history, _ = recorded(seed)
        for part in history.by_key():
            built = History([one for one in history if [one.key] == part.columns.keys], "built")
            assert (list(part), part.columns.events) == (built.operations, built.columns.events), seed


@pytest.mark.slow
def test_both_replays_accept_the_same_orders(monkeypatch):
    answers = set()
    for seed in range(300):
        random, (history, model) = Random(seed), recorded(seed)
        places = find_relevant_indexes(history, model)
        assert list(history.at(places)) == [one for one in history if model.is_relevant(one)], seed
        if seed % 3 == 0:
            assert history.columns.kinds  # which are then replayed instead
        for _ in range(8):
            order = [place for place in places for _ in range(random.choices((0, 1, 2), (2, 20, 1))[0])]
            order.sort(key=lambda place: place + 3 * random.random())
            answers.add(is_right := replay(history.at(order), history.at(places), model) is None)
            assert (
                is_valid_columnar_witness(Decision(Answer.LINEARIZABLE, "", order=order), history, places, model)
                == is_right
            )
    assert answers == {True, False}


@pytest.mark.slow
def test_verdicts_are_the_same():
    for seed in range(200):
        history, model = recorded(seed)
        assert check(history, model).verdict == check(History(list(history), "built"), model).verdict, seed


def test_a_users_observes_is_asked_about_values_and_not_only_shapes():
    model = replace(models.register(0), observes=lambda one: one.result != -1)
    reads = [Event(type=kind, process=0, f="read", value=got) for got in (-1, 0, 5) for kind in ("invoke", "ok")]
    assert check(reads[:4], model).verdict == "valid"
    assert check(reads, model, engine="register").verdict == "invalid"
