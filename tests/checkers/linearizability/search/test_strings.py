"""Histories of text, several keys in one search: states as nodes of a trie, and what nobody can see."""

from random import Random

import pytest

from splitbrain.checkers import Budget, History, Operation, Verdict, check, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history.columnar.strings import BEGIN, END, ROW, StringTable, encode
from splitbrain.checkers.history.values import UNSEEN
from splitbrain.checkers.linearizability.batch import KeyDecisions
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.search.driver import FrontierSearch
from splitbrain.checkers.linearizability.search.strings import INITIAL_NODES, StringStates
from splitbrain.checkers.linearizability.witness import replay
from support.oracles.checker_oracle import by_subsets, keyed_text_history
from support.plugins.sweeps import sweep

KV = models.get("kv")


def operation(f: str, text: object, call: int, back: int | None, *, key: str = "k") -> Operation:
    """A get that saw the text, or a put or an append of it; one that never returned if `back` is None."""
    value, result = (None, text) if f == "get" else (text, None)
    status = "ok" if back is not None else "info"
    return Operation(
        process=call, f=f, key=key, value=value, result=result, call_time=call, return_time=back,
        status=status,  # type: ignore[arg-type]
    )  # fmt: skip


def search(history: History, model: models.Model = KV) -> FrontierSearch:
    """All keys of the history laid out for one search."""
    texts = StringStates.for_history(history, model)
    assert texts is not None
    return FrontierSearch(history.columns, texts, by_key=True)


def of_key(found: FrontierSearch, place: int, meter: Meter | None = None) -> Decision:
    """What the search says of the key at that place."""
    decision = found.decide_key(place, meter or Meter(Budget()))
    assert decision is not None
    return decision


def decided(history: History, model: models.Model = KV) -> list[tuple[History, Decision]]:
    """Each key's history and what the search of all keys says of it."""
    found = search(history, model)
    return [(part, of_key(found, place)) for place, part in enumerate(history.by_key())]


@pytest.mark.integration
@pytest.mark.rotated
@pytest.mark.parametrize("seeds", sweep([range(300), range(300, 1500)], few=1), ids=str)
@pytest.mark.parametrize("initial", ["", "ab"])
@pytest.mark.usefixtures("both_kernels")
def test_all_keys_at_once_agree_with_brute_force(initial: str, seeds: range) -> None:
    model, said = models.get("kv", initial), {True: 0, False: 0}
    for seed in seeds:
        history = keyed_text_history(Random(seed), Random(seed).randint(1, 14), initial)
        if StringStates.for_history(history, model) is None:
            continue
        for part, decision in decided(history, model):
            operations = [one for one in part if model.is_relevant(one)]
            linearizable = by_subsets(operations, model)
            assert (decision.answer is Answer.LINEARIZABLE) == linearizable, seed
            said[linearizable] += 1
            if linearizable:
                assert replay([part.operations[place] for place in decision.order], operations, model) is None, seed
            else:
                assert part.operations[decision.blocked].returned, seed
    assert min(said.values()) > len(seeds) // 15


@pytest.mark.usefixtures("both_kernels")
def test_the_answer_is_that_of_the_first_key_that_has_no_linearization() -> None:
    good = [operation("append", "a", 0, 1, key="x"), operation("get", "a", 2, 3, key="x")]
    bad = [operation(f, "a", 4 + n, 4 + n, key="y") for n, f in enumerate(["append", "append", "get"])]
    late = [operation("append", "b", 10 + n, 10 + n, key="z") for n in range(4)]
    found = search(History.of_operations([*late, *good, *bad]))
    assert [found.answer(Meter(Budget())) for _ in range(2)] == [Answer.NOT_LINEARIZABLE] * 2
    first, second, third = [of_key(found, place) for place in range(3)]
    assert list(first.order) == [0, 1]
    assert (second.blocked, second.states) == (2, (UNSEEN,))
    assert list(third.order) == [0, 1, 2, 3]


HIDDEN = [operation("append", "z", 0, 1)]  # no get sees it


@pytest.mark.parametrize("seen", ["p", "px"])
@pytest.mark.usefixtures("both_kernels")
def test_an_append_that_nobody_sees_may_take_place_before_a_put_or_after_it(seen: str) -> None:
    history = History.of_operations(
        [*HIDDEN, operation("append", "x", 2, 9), operation("put", "p", 3, 4), operation("get", seen, 10, 11)]
    )
    [(part, decision)] = decided(history)
    assert decision.answer is Answer.LINEARIZABLE
    assert replay([part.operations[place] for place in decision.order], part.operations, KV) is None


@pytest.mark.usefixtures("both_kernels")
def test_nothing_but_a_put_ends_what_nobody_sees() -> None:
    history = History.of_operations([*HIDDEN, operation("append", "x", 2, 9), operation("get", "x", 10, 11)])
    [(_, decision)] = decided(history)
    assert decision.answer is Answer.NOT_LINEARIZABLE


@pytest.mark.parametrize(
    ("written", "seen", "valid"),
    [
        (["é", "é"], "éé", True),
        (["\ud83d", "\ude00"], "\ud83d\ude00", True),
        (["\ud83d", "\ude00"], "\U0001f600", False),  # two halves are not the whole
        (["\0 a text that no get can see"], "\0 a text that no get can see", True),
        (["ab", ""], "ab", True),
        ([""], "", True),
    ],
)
@pytest.mark.usefixtures("both_kernels")
def test_texts_are_equal_if_and_only_if_their_characters_are(written: list[str], seen: str, valid: bool) -> None:
    appends = [operation("append", text, 2 * n, 2 * n) for n, text in enumerate(written)]
    [(_, decision)] = decided(History.of_operations([*appends, operation("get", seen, 90, 91)]))
    assert (decision.answer is Answer.LINEARIZABLE) == valid


@pytest.mark.usefixtures("both_kernels")
def test_the_trie_grows() -> None:
    long = "a" * (INITIAL_NODES // 2)
    steps = [("put", long), ("append", long), ("append", "b"), ("get", long + long + "b")]
    operations = [operation(f, text, n, n, key=key) for key in "xy" for n, (f, text) in enumerate(steps)]
    said = [decision.answer for _, decision in decided(History.of_operations(operations))]
    assert said == [Answer.LINEARIZABLE] * 2


@pytest.mark.parametrize(("f", "text"), [("append", 1), ("put", 1), ("get", None)])
def test_what_is_no_text_is_left_to_the_model(f: str, text: object) -> None:
    history = History.of_operations([operation("append", "a", 0, 1), operation(f, text, 2, 3)])
    assert StringStates.for_history(history, KV) is None
    assert check(history, KV).verdict is (Verdict.INVALID if f == "get" else Verdict.VALID)


@pytest.mark.parametrize("model", ["kv", "kv-unsplit"])
def test_texts_and_what_is_none_may_be_on_one_key(model: str) -> None:
    steps = [("put", 1), ("get", 1), ("append", "a"), ("get", "1a"), ("put", None), ("get", None)]
    history = History.of_operations([operation(f, text, n, n) for n, (f, text) in enumerate(steps)])
    assert check(history, model, engine="search").verdict is Verdict.VALID


def test_a_key_with_too_much_open_is_left_to_the_interpreted_loops() -> None:
    crowd = [operation("put", "a", 0, 200 + n, key="x") for n in range(70)]
    alone = [operation("put", "b", 0, 1, key="y"), operation("get", "b", 2, 3, key="y")]
    history = History.of_operations([*crowd, operation("get", "a", 100, 101, key="x"), *alone])
    for engine in ("auto", "search"):
        judgement = KeyDecisions(history, KV, engine, Meter(Budget()))
        assert judgement.answer is Answer.LINEARIZABLE
        assert [decision.answer for _, decision in judgement] == [Answer.LINEARIZABLE] * 2


def test_a_spent_budget_says_how_far_it_got_on_each_key() -> None:
    open_at_once = [operation("append", "a" * n, n, 50 + n, key=key) for key in "xy" for n in range(1, 16)]
    history = History.of_operations([*open_at_once, *(operation("get", "a" * 60, 20, 30, key=key) for key in "xy")])
    meter = Meter(Budget(steps=5))
    found = search(history)
    both = [of_key(found, place, meter) for place in range(2)]
    assert [decision.answer for decision in both] == [Answer.OUT_OF_BUDGET] * 2
    assert both[0].progress.endswith("configurations")


def test_each_operation_finds_its_text_in_the_blob() -> None:
    said = ["a", "é", "", "a", "\ud83d", "\ude00"]
    texts = StringTable.of([operation("put", text, n, n) for n, text in enumerate(said)], KV.reads, KV.is_relevant)
    assert texts is not None
    spans = [texts.rows[ROW * kind + BEGIN : ROW * kind + END + 1] for kind in texts.kind]
    assert [texts.blob[begin:end] for begin, end in spans] == [encode(text) for text in said]
    assert texts.kind[0] == texts.kind[3]


@pytest.mark.integration
@pytest.mark.usefixtures("both_kernels")
def test_a_budget_may_end_between_two_keys():
    first = [
        operation(f, text, 2 * n, 2 * n + 1, key="a")
        for n, (f, text) in enumerate([("append", "x"), ("get", "x"), ("append", "w")])
    ]
    for text in ("z" * 40_000, "\u00e9" * 9):  # the trie has to grow; a node of the first key is half a character
        second = [operation("get" if n else "put", text, 10 + 2 * n, 11 + 2 * n, key="b") for n in range(5)]
        history = History.of_operations([*first, *second])
        for budget in (Budget(bytes=10**6), *(Budget(steps=steps) for steps in range(6))):
            decision = search(history).decide(Meter(budget))
            assert decision.answer is not Answer.NOT_LINEARIZABLE
            assert {*decision.states} <= {"", "x", UNSEEN, text}


@pytest.mark.usefixtures("both_kernels")
def test_a_prefix_has_only_the_keys_that_it_uses():
    appends = [operation("append", "x", 2 * n, 2 * n + 1, key="a") for n in range(100)]
    prefix = History.of_operations([*appends, operation("put", "y", 300, 301, key="b")]).prefix(99)
    assert prefix.columns.keys == ["a"]
    assert check(prefix, "kv").verdict == "valid"
