"""Models as users write them: plain values in, one clear line for what is no state, never a wrong verdict."""

import asyncio
import copy
import json
import operator
import warnings
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from splitbrain import Projections
from splitbrain.checkers import ILLEGAL, Budget, Model, ModelError, Operation, Verdict, check, models
from support.oracles.fuzz_models import mistake_of
from support.plugins.sweeps import sweep

ENGINES = ("auto", "search", "reference")


def op(f: str, value: object = None, result: object = None, at: int = 0) -> Operation:
    return Operation(f=f, value=value, result=result, call_time=at, return_time=at + 1)


def in_turn(*operations: Operation) -> list[Operation]:
    return [op(one.f, one.value, one.result, 10 * place) for place, one in enumerate(operations)]


@pytest.mark.integration
@pytest.mark.rotated
@pytest.mark.parametrize("first", sweep(range(0, 2400, 300), few=2))
def test_naive_models_are_judged_as_brute_force_judges_them(first: int) -> None:
    count: Counter[str] = Counter()
    for seed in range(first, first + 300):
        assert not mistake_of(seed, 7, count), f"seed {seed}"
    assert count["reported"]


@pytest.mark.parametrize("engine", ENGINES)
def test_a_step_gets_the_values_that_were_recorded(engine: str) -> None:
    seen: list[object] = []

    def step(state: object, operation: Operation) -> object:
        seen.extend([operation.value, operation.result])
        return state if operation.result is True and operation.value == (True, 1, frozenset({False})) else ILLEGAL

    history = [op("ask", [True, 1, {False}], True)]
    assert check(history, Model("plain", 0, step), engine=engine).verdict is Verdict.VALID  # type: ignore[arg-type]
    assert all(isinstance(value, tuple | bool) for value in seen)


LISTED = [1, [2, True], {"a": [3]}]
LOOKS: dict[str, Callable[[object], bool]] = {
    "a list": lambda value: value == LISTED and (value != LISTED) is False,
    "the other way": lambda value: operator.eq(LISTED, value),
    "a tuple": lambda value: value == (1, (2, True), {"a": (3,)}),
    "in a list": lambda value: value in [LISTED],
    "another list": lambda value: value != [1, [2, True], {"a": [4]}],
    "within": lambda value: value[1] == [2, True] and [2, True] in value,  # type: ignore[index, operator]
    "sorted": lambda value: sorted(value[1]) == sorted([2, True]),  # type: ignore[index]
    "a dict": lambda value: isinstance(value[2], dict) and value[2] == {"a": [3]},  # type: ignore[index]
    "as JSON": lambda value: json.dumps(value) == json.dumps(LISTED),
    "a copy": lambda value: copy.deepcopy(value) == LISTED,
    "merged": lambda value: value[2] | {"b": 1} == {"a": [3], "b": 1},  # type: ignore[index]
    "hashed": lambda value: value in {(1, (2, True), value[2])},  # type: ignore[index]
}


@pytest.mark.parametrize("look", LOOKS)
@pytest.mark.parametrize("engine", ENGINES)
def test_lists_and_maps_equal_what_was_recorded(look: str, engine: str) -> None:
    def step(state: object, operation: Operation) -> object:
        return state if LOOKS[look](operation.result) else ILLEGAL

    assert check([op("ask", None, LISTED)], Model("list", 0, step), engine=engine).verdict is Verdict.VALID  # type: ignore[arg-type]


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize(("read", "verdict"), [([1, 2], "valid"), ([2, 1], "invalid")])
def test_a_set_may_be_compared_with_a_sorted_list(engine: str, read: list[int], verdict: str) -> None:
    def step(state: frozenset[object], operation: Operation) -> object:
        if operation.f == "add":
            return state | {operation.value}
        return state if operation.result == sorted(state) else ILLEGAL  # type: ignore[type-var]

    history = in_turn(op("add", 2), op("add", 1), op("read", None, read))
    assert check(history, Model("set", frozenset(), step), engine=engine).verdict == verdict  # type: ignore[arg-type]


@pytest.mark.parametrize("engine", ENGINES)
def test_values_may_be_states_and_are_shown_as_they_were_recorded(engine: str) -> None:
    def step(state: object, operation: Operation) -> object:
        return operation.value if operation.f == "write" else state if operation.result == state else ILLEGAL

    history = in_turn(op("write", [1, {"a": [True]}]), op("read", None, [1, {"a": [False]}]))
    result = check(history, Model("plain", None, step), engine=engine)  # type: ignore[arg-type]
    assert result.verdict is Verdict.INVALID
    assert 'possible state when the marked operation returned: [1, {"a": [true]}]' in result.render()


def test_a_value_cannot_be_changed_by_a_step() -> None:
    def step(state: object, operation: Operation) -> object:
        operation.value["a"] = 2
        return state

    with pytest.raises(ModelError, match="cannot be changed; change a copy"):
        check([op("put", {"a": 1})], Model("changes", 0, step))  # type: ignore[arg-type]


@pytest.mark.parametrize("engine", ENGINES)
def test_states_that_are_equal_but_not_the_same_are_two(engine: str) -> None:
    @dataclass(frozen=True)
    class Box:
        held: object

    def step(state: Box, operation: Operation) -> object:
        if operation.f == "put":
            return Box(operation.value)
        return state if repr(operation.result) == repr(state.held) else ILLEGAL

    model = Model("box", Box(None), step)  # type: ignore[arg-type]
    both = [Operation(f="put", value=value, process=n, call_time=0, return_time=5) for n, value in enumerate((1, True))]
    for value in (1, True):
        assert check([*both, op("get", None, value, 10)], model, engine=engine).verdict is Verdict.VALID
    assert check([*both, op("get", None, 1.0, 10)], model, engine=engine).verdict is Verdict.INVALID


def changes(state: list[int], operation: Operation) -> object:
    return state


class Bag:
    """A state that its step changes in place."""

    def __init__(self) -> None:
        self.items: list[object] = []


def fills(bag: Bag, operation: Operation) -> object:
    bag.items.append(operation.value)
    return bag


def counts() -> Callable[[int, Operation], object]:
    calls = []

    def step(state: int, operation: Operation) -> object:
        calls.append(operation)
        return state + len(calls)

    return step


async def waits(state: int, operation: Operation) -> object:
    return await asyncio.sleep(0, state)


def yields(state: int, operation: Operation) -> object:
    yield state


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize(
    ("initial", "step", "said"),
    [
        (0, lambda s, o: o.result == s, "returned False as a state .* return the next state, or ILLEGAL"),
        (0, lambda s, o: (True, s), r"returned \(True, 0\) as a state .* return the state alone"),
        ((), lambda s, o: (True, s), r"returned \(True, \(\)\) as a state .* return the state alone"),
        (
            (False, 0),
            lambda s, o: (True, (True, 0)),
            r"returned \(True, \(True, 0\)\) as a state .* return the state alone",
        ),
        (0, lambda s, o: None, "returned None as a state"),
        (0, lambda s, o: NotImplemented, "returned NotImplemented as a state"),
        (0, lambda s, o: ValueError("no"), "returned ValueError"),
        (0, lambda s, o: {s}, r"unhashable type: 'set'\)?; use a frozenset"),
        (0, lambda s, o: [s], r"unhashable type: 'list'\)?; use a tuple"),
        (0, lambda s, o: {"a": s}, r"unhashable type: 'dict'\)?; use a tuple of pairs"),
        (0, lambda s, o: iter([s]), "returned an iterator"),
        (0, lambda s, o: lambda: s, "returned a function"),
        (0, waits, "an awaitable .* plain function"),
        (0, yields, "returned an iterator"),
        (0, lambda s: s, r"its step takes \(s\), but is called with \(state, operation\)"),
        ([], changes, r"the initial state \[\]: .*unhashable type: 'list'\)?; use a tuple"),
        (set(), changes, r"the initial state set\(\): .*unhashable type: 'set'\)?; use a frozenset"),
        ({}, changes, r"the initial state {}: .*unhashable type: 'dict'\)?; use a tuple of pairs"),
        (Bag(), fills, "changed the state that it was given .* return a new state"),
        (0, counts(), "for the same state .* a step must depend on nothing but its two arguments"),
    ],
)
def test_a_misuse_is_one_line_that_says_what_to_do(engine: str, initial: object, step: object, said: str) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        with pytest.raises(ModelError, match=said) as caught:
            check(in_turn(op("a", 1, 1), op("b", 2, 2)), Model("mine", initial, step), engine=engine)  # type: ignore[arg-type]
    assert "model mine" in str(caught.value)
    assert "\n" not in str(caught.value)


def test_what_is_no_state_is_found_also_where_no_engine_had_to_ask() -> None:
    """The order of the returns is a linearization: nobody asks what a `check` of 2 gives at first."""

    def step(state: int, operation: Operation) -> object:
        return operation.value if operation.f == "set" or state == operation.value else False

    with pytest.raises(ModelError, match="returned False as a state"):
        check(in_turn(op("set", 2), op("check", 2)), Model("mine", 0, step))  # type: ignore[arg-type]


def test_booleans_are_states_of_a_model_that_begins_with_one() -> None:
    def step(held: bool, operation: Operation) -> object:
        return ILLEGAL if held == (operation.f == "take") else not held

    lock = Model("lock", False, step)  # type: ignore[arg-type]
    assert check(in_turn(op("take"), op("give"), op("take")), lock).verdict is Verdict.VALID
    assert check(in_turn(op("take"), op("take")), lock).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    ("found", "said"),
    [
        (None, "returned None"),
        (True, "returned True"),
        ("ab", "returned 'ab'"),
        ([True], "returned True for one of the states"),
        ([None], "returned None for one of the states"),
        ([ILLEGAL], "ILLEGAL"),
        ([[1]], "unhashable"),
    ],
)
def test_a_model_that_may_go_several_ways_gives_a_list_of_states(found: object, said: str) -> None:
    mine = models.nondeterministic("mine", [0], lambda state, operation: found)  # type: ignore[arg-type, return-value]
    with pytest.raises(ModelError, match=f"model mine .*{said}") as caught:
        check(in_turn(op("a"), op("b")), mine)
    assert "\n" not in str(caught.value)


def test_a_model_that_may_go_several_ways_tells_states_apart() -> None:
    def steps(state: object, operation: Operation) -> list[object]:
        if operation.f == "any":
            return [1, True, 1.0]
        return [state] if type(state) is type(operation.result) and state == operation.result else []

    mine = models.nondeterministic("mine", [True, 1], steps)  # type: ignore[arg-type]
    for value in (1, True, 1.0):
        assert check(in_turn(op("any"), op("see", None, value)), mine).verdict is Verdict.VALID
    assert check(in_turn(op("any"), op("see", None, 1), op("see", None, True)), mine).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"reads": "read"}, "`reads` must be a set of names, not the string 'read'; use {'read'}"),
        ({"operations": "add"}, "`operations` must be a set of names, not the string 'add'"),
        ({"overwrites": 3}, "`overwrites` must be a set of names, not 3"),
        ({"reads": [1]}, "`reads` must be a set of names, but contains 1"),
        ({"per_key": "no"}, "`per_key` must be True or False, not 'no'"),
        ({"observes": None}, "`observes` must be a function, not None"),
        ({"step": 3}, "`step` must be a function, not 3"),
    ],
)
def test_a_wrong_argument_of_a_model_is_one_line(fields: dict[str, object], said: str) -> None:
    with pytest.raises(ModelError) as caught:
        Model(**{"name": "mine", "initial": 0, "step": lambda s, o: s, **fields})  # type: ignore[arg-type]
    assert said in str(caught.value)


def test_names_may_come_in_any_collection() -> None:
    model = Model("mine", 0, lambda s, o: s, reads=["read"])  # type: ignore[arg-type]
    assert model.reads == frozenset({"read"})


def moves(held: object, operation: Operation) -> object:
    """One holder at a time for all rooms, which are keys."""
    if operation.f == "enter":
        return operation.key if held is None else ILLEGAL
    return None if held == operation.key else ILLEGAL


def stores(held: frozenset[tuple[object, object]], operation: Operation) -> object:
    """A map from keys to values as one state."""
    found = dict(held)
    if operation.f == "write":
        return frozenset({**found, operation.key: operation.value}.items())
    return held if found.get(operation.key) == operation.result else ILLEGAL


def in_rooms(*rows: tuple[str, str, object]) -> list[Operation]:
    return [
        Operation(f=f, key=key, value=value, result=value, call_time=10 * n, return_time=10 * n + 5)
        for n, (f, key, value) in enumerate(rows)
    ]


@pytest.mark.parametrize("engine", ENGINES)
def test_a_state_that_may_span_keys_is_asked_about_if_it_matters(engine: str) -> None:
    history = in_rooms(("enter", "kitchen", None), ("enter", "cellar", None))
    with pytest.raises(ModelError, match=r"valid if each key has a state .* invalid if all keys share a state; say"):
        check(history, Model("one holder", None, moves), engine=engine)
    for per_key, verdict in ((True, "valid"), (False, "invalid")):
        said = Model("one holder", None, moves, per_key=per_key)  # type: ignore[arg-type]
        assert check(history, said, engine=engine).verdict == verdict


@pytest.mark.parametrize(("read", "verdict"), [(1, "valid"), (2, "invalid")])
def test_nobody_is_asked_where_both_ways_agree(read: int, verdict: str) -> None:
    history = in_rooms(("write", "a", 1), ("write", "b", 2), ("read", "a", read))
    assert check(history, Model("map", frozenset(), stores)).verdict == verdict  # type: ignore[arg-type]
    plain = Model("register", None, lambda held, one: one.value if one.f == "write" else held)  # type: ignore[arg-type]
    assert check(history, plain).verdict == "valid"


@pytest.mark.integration
def test_a_history_that_is_too_hard_as_a_whole_is_no_verdict_by_key() -> None:
    writes = [Operation(f="write", key=str(n), value=n, process=n, call_time=0, return_time=100 + n) for n in range(20)]
    wrong = [Operation(f="read", key="0", result=7, process=99, call_time=200, return_time=201)]
    result = check([*writes, *wrong], Model("map", frozenset(), stores), engine="reference", budget=Budget(steps=5000))  # type: ignore[arg-type]
    assert result.verdict == "unknown"
    assert "say per_key=True or per_key=False" in result.reason


def raises(*_: object) -> object:
    raise KeyError("no such thing")


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize(
    "hint",
    [
        {"versioned": True, "with_gaps": Model("other", 0, lambda state, operation: ILLEGAL)},
        {"values_of": lambda operation: 1},
        {"values_of": raises},
        {"find_anomaly": raises},
        {"find_anomaly": lambda operations: operations},
        {"normalizer": lambda operations: 1},
        {"commutes": raises},
        {"projections": Projections(raises, raises, raises)},
    ],
)
def test_a_wrong_hint_is_named(engine: str, hint: dict[str, object]) -> None:
    def step(state: object, operation: Operation) -> object:
        return operation.value if operation.f == "write" else state if operation.result == state else ILLEGAL

    history = in_turn(op("write", 1), op("write", 2), op("read", None, 1))
    with pytest.raises(ModelError, match=f"model mine: .*`{next(iter(hint))}`") as caught:
        check(history, Model("mine", None, step, **hint), engine=engine)  # type: ignore[arg-type]
    assert "\n" not in str(caught.value)
