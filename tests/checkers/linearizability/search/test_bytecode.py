"""The programs of built-in models in both searches, and masks of several words."""

from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers import Budget, History, Operation, Verdict, check, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.search.dfs import DepthFirstSearch
from splitbrain.checkers.linearizability.search.driver import FrontierSearch
from splitbrain.checkers.linearizability.search.kernels.layout import SLOT_BITS
from splitbrain.checkers.linearizability.search.kernels.vector_set import FIRST
from splitbrain.checkers.linearizability.search.vectors import VectorStates
from splitbrain.checkers.linearizability.witness import replay
from support.oracles.checker_oracle import (
    NAMES,
    is_linearizable,
    keyed_text_history,
    object_history,
    register_history,
    versioned_history,
)
from support.oracles.reference_services import service_history

INITIAL = {
    "cas-register": 0,
    "multi-register": {"x": 1},
    "set": [1],
    "counter": 1,
    "queue": [1, 2],
    "stack": [1, 2],
    "priority-queue": [3, 1],
    "unordered-queue": [1, 1],
    "lock": "a",
    "fenced-lock": 1,
    "revision-register": 0,
    "versioned-register": 0,
    "mutex": True,
    "kv-unsplit": "a",
}


def history_of(name, random):
    if name == "cas-register":
        return register_history(random, 7)
    if name == "kv-unsplit":
        mixed = keyed_text_history(random, 8, random.choice(["", "a"]))
        return History.of_operations(one for one in mixed if type(one.result if one.f == "get" else one.value) is str)
    if name in ("revision-register", "versioned-register"):
        return versioned_history(random, 7)
    if name == "unordered-queue":
        queue = object_history(random, "queue", 7)
        return History.of_operations(one for one in queue if one.f == "dequeue" or one.value is not None)
    return (object_history if name in NAMES else service_history)(random, name, 7)


@pytest.mark.integration
@pytest.mark.parametrize("name", INITIAL)
@pytest.mark.usefixtures("both_kernels")
def test_both_searches_agree_with_brute_force_and_on_the_blocked_operation(name, monkeypatch):
    monkeypatch.setattr(
        "splitbrain.checkers.linearizability.search.vectors.MIN_WORDS", 32
    )  # so that pools have to grow
    monkeypatch.setattr("splitbrain.checkers.linearizability.search.vectors.COPY_CHUNK_WORDS", 5)
    for seed in range(200):
        history, model = history_of(name, Random(seed)), models.get(name, INITIAL[name] if seed % 2 else None)
        relevant = [one for one in history if model.is_relevant(one)]
        states = VectorStates.for_history(history.columns, model)
        assert name == "multi-register" or states.state(FIRST) == model.initial
        wide = FrontierSearch(history.columns, states).decide(Meter(Budget()))
        deep = DepthFirstSearch(history, model, states).resume(10**6, Meter(Budget()))
        if is_linearizable(relevant, model):
            assert [replay(history.at(one.order), relevant, model) for one in (wide, deep)] == [None, None], seed
        else:
            assert wide.answer is deep.answer is Answer.NOT_LINEARIZABLE, seed
            assert wide.core or wide.blocked == deep.blocked, seed


@pytest.mark.integration
@pytest.mark.parametrize("idle", [SLOT_BITS - 2, 2 * SLOT_BITS - 1])
@pytest.mark.usefixtures("both_kernels")
def test_operations_on_both_sides_of_the_end_of_a_word(idle):
    model = models.cas_register(0)
    waiting = [Operation(f="read", result=0, process=100 + n, call_time=-1, return_time=100) for n in range(idle)]
    for seed in range(120):
        few = register_history(Random(seed), 8).operations
        history = History.of_operations([*waiting, *few])
        found = FrontierSearch(history.columns, VectorStates.for_history(history.columns, model)).decide(
            Meter(Budget())
        )
        if is_linearizable(few, model):
            assert replay(history.at(found.order), history.operations, model) is None, seed
        else:
            assert found.answer is Answer.NOT_LINEARIZABLE, seed


@pytest.mark.usefixtures("both_kernels")
def test_sets_larger_than_a_word_and_sums_larger_than_a_word():
    adds = [Operation(f="add", value=n, call_time=n, return_time=n + 1) for n in range(130)]
    read = Operation(f="read", result=[*range(130)], call_time=200, return_time=201)
    assert check([*adds, read], "set", engine="search").verdict is Verdict.VALID
    assert check([*adds, replace(read, result=[*range(129)])], "set", engine="search").verdict is Verdict.INVALID
    huge = [replace(one, value=1 << 62) for one in adds[:4]]
    assert check([*huge, replace(read, result=0)], "counter", engine="search").verdict is Verdict.INVALID


@pytest.mark.integration
@pytest.mark.parametrize("name", INITIAL)
@pytest.mark.usefixtures("both_kernels")
def test_a_prefix_knows_nothing_of_later_replies(name):
    model = models.get(name, INITIAL[name])
    for seed in range(300 if model.versioned else 30):
        random = Random(seed)
        operations = history_of(name, random)
        whole = History.of_operations(replace(one, version=random.choice([None, one.version])) for one in operations)
        assert len(whole.columns.kind) == len(whole)  # so that its prefixes inherit its kinds
        for prefix in (whole.prefix(place) for place, one in enumerate(whole) if one.returned):
            states = VectorStates.for_history(prefix.columns, model)
            answer = FrontierSearch(prefix.columns, states).answer(Meter(Budget()))
            assert (answer is Answer.LINEARIZABLE) == is_linearizable([*filter(model.is_relevant, prefix)], model), seed


def test_a_search_that_gives_up_does_not_print_huge_states():
    def reason(size):
        model = models.Model("texts", "x" * size, lambda text, one: text + one.value)
        appends = [Operation(f="append", value=str(n), process=n, call_time=0, return_time=9) for n in range(30)]
        return check(appends, model, engine="search", budget=Budget(steps=20)).reason

    assert "states possible" in reason(1)
    assert "states possible" not in reason(10**6)
