"""Queues and stacks of unique values: decided without a search, unfinished operations included."""

from dataclasses import replace
from itertools import count, permutations
from random import Random

import msgspec
import pytest

from splitbrain.checkers import Budget, Event, History, ModelError, Operation, Verdict, check, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.queue import engine
from splitbrain.checkers.linearizability.queue.engine import encode_operations
from splitbrain.checkers.linearizability.witness import is_valid_columnar_witness, replay
from support.oracles.checker_oracle import is_linearizable
from support.oracles.fuzz_queues import MODELS, PURE, a_queue, made, outcomes, simulated, swapped
from support.oracles.reference_services import plain, service_history


def timed(*rows):
    """Return operations of (f, the value put or taken, call, return)."""
    return [
        Operation(
            process=process, f=f, call_time=call, return_time=back,
            **{"value" if f in ("enqueue", "push") else "result": value},
        )
        for process, (f, value, call, back) in enumerate(rows)
    ]  # fmt: skip


def in_turn(*rows):
    return timed(*((f, value, 2 * turn, 2 * turn + 1) for turn, (f, value) in enumerate(rows)))


@pytest.mark.integration
@pytest.mark.parametrize("name", MODELS)
def test_verdicts_witnesses_and_windows_agree_with_brute_force(name):
    oracle = plain(name)
    for seed in range(200):
        history = service_history(Random(seed), name, 8)
        result = check(history, name)
        if is_linearizable(history.operations, oracle):
            assert replay(result.witness, history.operations, oracle) is None, seed
        else:
            assert not is_linearizable(result.violation.window, oracle), seed
            assert not is_linearizable(result.violation.prefix, oracle), seed


@pytest.mark.slow
@pytest.mark.usefixtures("both_kernels")
def test_longer_histories_agree_with_the_search():
    found = outcomes(range(600), 16)
    assert all(found[name, "linearizable"] and found[name, "not linearizable"] for name in MODELS)
    assert not any(found[name, "undecided"] for name in MODELS)


@pytest.mark.parametrize("name", MODELS)
@pytest.mark.parametrize("unfinished", [0, 0.05])
def test_a_thousand_operations_need_no_search(name, unfinished):
    random = Random(1)
    operations = simulated(random, a_queue(random, name), 1000, 20, unfinished)
    result = check(operations, name)
    assert (result.verdict, result.engine) == (Verdict.VALID, "put-and-take")
    for _ in range(5):
        operations = swapped(random, operations)
    result = check(operations, name)
    assert (result.verdict, result.engine) == (Verdict.INVALID, "put-and-take")
    assert len(result.violation.window) <= 10


@pytest.mark.parametrize(("name", "put", "take"), [("queue", "enqueue", "dequeue"), ("stack", "push", "pop")])
@pytest.mark.parametrize("budget", [Budget(), Budget(steps=10)])
def test_the_second_take_is_blamed_even_if_the_put_returns_after_it(name, put, take, budget):
    violation = check(timed((put, 1, 0, 9), (take, 1, 1, 2), (take, 1, 3, 4)), name, budget=budget).violation
    assert violation.blocked.process == 2
    assert "had already been removed by process 1: delivered twice" in violation.sentence


def test_the_first_violation_is_named_even_if_it_is_among_repeated_values():
    puts = ("enqueue", 2), ("enqueue", 2), ("enqueue", 1)
    assert check(in_turn(*puts, ("dequeue", 1), ("dequeue", 3)), "queue").violation.blocked.result == 1


@pytest.mark.usefixtures("both_kernels")
def test_an_unfinished_pop_is_saved_for_the_pop_that_cannot_wait():
    operations = timed(
        ("push", 1, 0, 1), ("push", 2, 2, 3), ("pop", None, 4, None), ("pop", 1, 5, 20),
        ("push", 3, 6, 7), ("push", 4, 8, 9), ("pop", 3, 10, 11), ("pop", None, 12, None),
    )  # fmt: skip
    for some, answer in ((operations, Answer.LINEARIZABLE), (operations[:-1], Answer.NOT_LINEARIZABLE)):
        assert engine.decide(History.of_operations(some), models.stack(), Meter(Budget())).answer is answer
    assert check(operations[:-1], "stack").verdict is Verdict.INVALID


def test_a_later_take_shows_that_no_unfinished_one_got_the_value():
    operations = in_turn(("enqueue", 1), ("enqueue", 2), ("dequeue", 2), ("dequeue", 1))
    lost = Operation(process=9, f="dequeue", call_time=0)
    assert check([lost, *operations[:3]], "queue").verdict is Verdict.VALID
    assert check([lost, *operations], "queue").violation.sentence == (
        "process 3 dequeued 1, but process 2 dequeued 2 before 1, which had been enqueued first: out of order"
    )


@pytest.mark.parametrize("name", ["queue", "stack", "unordered-queue", "priority-queue"])
def test_one_more_lost_value_than_unfinished_takes_is_confirmed(name):
    put, take = ("push", "pop") if name == "stack" else ("enqueue", "dequeue")
    puts = [(put, 7 * n % 31, 2 * n, 2 * n + 3) for n in range(31)]
    rest = [*((take, None, 2 * n, None) for n in range(30)), (take, None, 100, 101)]
    assert check(timed(*puts[1:], *rest), name).verdict is Verdict.VALID
    result = check(timed(*puts, *rest), name, budget=Budget(steps=100_000))
    assert "even if indeterminate operations removed 30: a lost element" in result.reason


@pytest.mark.parametrize("engine", ["auto", "search", "reference"])
def test_no_witness_takes_a_value_before_it_is_put(engine):
    operations = timed(("dequeue", None, 0, None), ("enqueue", 1, 2, 3), ("dequeue", None, 4, 5))
    assert [one.process for one in check(operations, "unordered-queue", engine=engine).witness] == [1, 0, 2]


@pytest.mark.parametrize(("low", "high"), [(-1, 0.5), ("a", "b"), ([1, "z"], [2, "a"])])
def test_the_smallest_value_leaves_a_priority_queue_first(low, high):
    puts = ("enqueue", high), ("enqueue", low)
    twice = in_turn(*puts, *puts, ("dequeue", low), ("dequeue", low), ("dequeue", high))
    assert check(twice, "priority-queue").verdict is Verdict.VALID
    assert "which is smaller" in check(in_turn(*puts, ("dequeue", high)), "priority-queue").reason
    assert check(in_turn(("dequeue", low)), models.priority_queue([high, low])).verdict is Verdict.VALID


@pytest.mark.parametrize("value", [None, {"priority": 1}])
def test_a_value_without_priority_is_named(value):
    with pytest.raises(ModelError, match=r"operation 0.*holds numbers, strings or lists"):
        check(in_turn(("enqueue", value)), "priority-queue")


def test_a_queue_with_a_step_of_the_user_is_judged_by_that_step():
    lenient = replace(models.queue(), step=lambda state, _: state)
    assert check(in_turn(("enqueue", 1), ("enqueue", 2), ("dequeue", 2)), lenient).verdict is Verdict.VALID


@pytest.mark.parametrize("spelled", [lambda n: n - 3, str, lambda n: [n, 0], float])
@pytest.mark.usefixtures("both_kernels")
def test_a_recording_is_decided_like_its_operations(spelled, monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.history.columnar.columns.MAX_CACHED_OPERATIONS", 0)
    for seed in range(60):
        history, model = made(seed, 12)
        events = []
        for code in history.columns.events:
            one = history.operations[max(code, ~code)]
            kind, value = ("invoke", one.value) if code >= 0 else ("ok" if code % 9 else "fail", one.result)
            events.append(
                Event(type=kind, process=one.process, f=one.f, value=None if value is None else spelled(value))
            )
        recorded = History.of_events(events)
        both = recorded, History(list(recorded), "built")
        first, second = (engine.decide(one, model, Meter(Budget())) for one in both)
        assert first is second or msgspec.structs.replace(first, rows=None) == msgspec.structs.replace(
            second, rows=None
        ), seed


@pytest.mark.integration
@pytest.mark.parametrize("name", MODELS)
@pytest.mark.usefixtures("both_kernels")
def test_all_replays_accept_the_same_orders(name, monkeypatch):
    for seed in range(20):
        history = service_history(Random(seed), name, 4)
        for order in (*permutations(range(4)), *permutations(range(4), 3), (0, 1, 2, 3, 3)):
            pure, mutable, oracle = (
                replay(history.at(order), history.operations, model) is None
                for model in (PURE[name], MODELS[name], plain(name))
            )
            assert pure == mutable, (seed, order)
            claim = Decision(
                Answer.LINEARIZABLE, "", order=order, rows=encode_operations(history.operations, MODELS[name])
            )
            assert pure <= is_valid_columnar_witness(claim, history, range(4), MODELS[name]) <= oracle, (seed, order)


@pytest.mark.parametrize("budget", [Budget(seconds=5), Budget(bytes=1000), Budget(steps=10)])
@pytest.mark.usefixtures("both_kernels")
def test_a_sweep_heeds_the_budget(budget, monkeypatch):
    monkeypatch.setattr(engine, "EVENTS_PER_CALL", 10)
    history = History.of_operations(in_turn(*(("push", n) for n in range(100))))
    assert engine.decide(history, models.stack(), Meter(budget, count().__next__)).answer is Answer.OUT_OF_BUDGET
