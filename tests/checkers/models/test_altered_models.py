"""Built-in models that a user has altered with `dataclasses.replace` are judged as what they have become."""

from dataclasses import fields, replace

import pytest
from msgspec.structs import replace as with_fields

from splitbrain.checkers import ILLEGAL, Model, Operation, check, models
from splitbrain.checkers.models.model import Hints


def op(f: str, value: object = None, result: object = None, **more) -> Operation:
    return Operation(f=f, value=value, result=result, call_time=0, **more)


def verdicts(model: Model, *operations: Operation) -> set[str]:
    """Return what the engines say of operations in turn, of which the first overlaps the second."""
    timed = [
        with_fields(one, call_time=9 * n, return_time=9 * n + (1 if n else 10)) for n, one in enumerate(operations)
    ]
    return {check(timed, model, engine=engine).verdict for engine in ("auto", "search", "reference")}


@pytest.mark.parametrize("name", ["register", "cas-register", "versioned-register", "revision-register", "kv"])
def test_a_step_that_allows_stale_reads_is_not_overruled(name: str) -> None:
    model = models.get(name)

    def step(state, one):
        return state if one.f in model.reads else model.step(state, one)

    write, read = ("put", "get") if name == "kv" else ("write", "read")
    operations = [op(write, "b", version=2), op(write, "a", version=1), op(write, "c", version=3)]
    operations.append(op(read, result="a", version=1))
    assert verdicts(model, *operations) == {"invalid"}
    assert verdicts(replace(model, step=step), *operations) == {"valid"}


def test_a_wrapped_step_compares_true_and_1_as_python_does() -> None:
    model = models.register()
    wrapped = replace(model, step=lambda state, one: model.step(state, one))
    operations = op("read", result=True), op("write", 1), op("write", 2), op("read", result=2)
    assert verdicts(model, *operations) == {"invalid"}
    assert verdicts(wrapped, *operations) == {"valid"}


@pytest.mark.parametrize(
    ("name", "initial", "update", "look"),
    [
        ("cas-register", 5, op("cas", (5, 6)), op("read", result=5)),
        ("counter", 5, op("add", 1), op("read", result=5)),
        ("set", {5}, op("add", 6), op("read", result=[5])),
        ("queue", [5], op("enqueue", 6), op("dequeue", result=5)),
        ("kv-unsplit", {(None, "a")}, op("put", "b"), op("get", result="a")),
        ("list-append", {("x", (5,))}, op("txn", [["append", "x", 6]]), op("txn", result=[["r", "x", [5]]])),
    ],
)
def test_another_initial_state_counts(name: str, initial: object, update: Operation, look: Operation) -> None:
    model = replace(models.get(name), initial=initial)
    assert verdicts(model, look, update) == verdicts(model, update, look) == {"valid"}
    assert verdicts(model, look, update, look) == {"invalid"}


@pytest.mark.parametrize("hint", [one for one in fields(Hints) if one.name != "per_key"], ids=lambda one: one.name)
def test_any_hint_may_be_left_out(hint) -> None:
    for name, update, look in (
        ("kv-unsplit", op("put", "a"), op("get", result="")),
        ("set", op("add", 1), op("read", result=[])),
        ("multi-register", op("write", [["x", 1]]), op("read", result=[["x", None]])),
    ):
        assert verdicts(replace(models.get(name), **{hint.name: hint.default}), update, update, look) == {"invalid"}


def test_a_hint_that_comes_with_the_new_step_is_used() -> None:
    asked = []
    model = replace(models.register(), step=lambda *_: ILLEGAL, find_anomaly=asked.append)
    assert verdicts(model, op("write", 1), op("write", 2)) == {"invalid"}
    assert asked


def test_another_name_changes_no_verdict() -> None:
    lock = replace(models.fenced_lock(), name="lease")
    assert verdicts(lock, op("acquire", "a", "1"), op("acquire", "b", "3"), op("acquire", "c", "2")) == {"invalid"}
    lists = replace(models.list_append(), name="logs")
    assert verdicts(lists, op("txn", [["append", "x", 1]]), op("txn", result=[["r", "x", [1]]])) == {"valid"}
    jobs = replace(models.unordered_queue(), name="jobs")
    assert verdicts(jobs, op("enqueue", 1), op("enqueue", 2), op("drain", result=[2, 1])) == {"valid"}
