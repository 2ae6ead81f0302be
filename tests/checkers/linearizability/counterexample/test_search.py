"""All that is said about a violation is true, and no limit takes a violation back."""

import os
from dataclasses import replace
from itertools import count
from pathlib import Path
from random import Random

import pytest

from splitbrain.checkers import Budget, Operation, check, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.linearizability.counterexample.counters import summarize_additions
from splitbrain.checkers.linearizability.counterexample.minimize import Subhistory
from splitbrain.checkers.linearizability.counterexample.record import serialize_violation
from support.oracles.checker_oracle import is_linearizable, object_history, versioned_history
from support.oracles.fuzz import checked_wrongly
from support.processes.check_command import history, run


def op(f: str, call: int, back: int | None, value: object = None, result: object = None, **more) -> Operation:
    return Operation(f=f, value=value, result=result, call_time=call, return_time=back, process=call, **more)


def test_a_cas_that_failed_later_left_no_state() -> None:
    for status, states in (("fail", (1,)), ("info", (1, 9))):
        cas = op("cas", 3, 7, (1, 9), status=status, error="mismatch")
        operations = [op("write", 0, 1, 1), op("read", 2, 4, result=7), cas, op("write", 5, 6, 2)]
        assert check(operations, "cas-register").violation.states == states


@pytest.mark.integration
def test_the_operation_that_is_named_is_the_first_that_cannot_be_placed() -> None:
    operations = [op("read", 0, 2, version=1), op("read", 1, 4, version=0), op("read", 3, 5, version=0)]
    assert check(operations, "versioned-register").violation.blocked.call_time == 0
    for seed in range(200):
        assert not checked_wrongly(versioned_history(Random(seed), 8), models.versioned_register(0))


ADDS = [op("add", 2 * n, 2 * n + 3, 1) for n in range(300)]
COUNTERS = {
    "too low": [*ADDS, op("read", 700, 701, result=299)],
    "too high, after many timeouts": [
        *ADDS,
        *(op("add", n, None, 1) for n in range(40)),
        op("read", 700, 701, result=341),
    ],
    "going back": [*ADDS, op("add", 690, 720, 1), op("read", 700, 701, result=301), op("read", 702, 703, result=300)],
    "half of an addition": [*ADDS, op("add", 690, 720, 2), op("read", 700, 701, result=301)],
    "one total twice": [op("add", 2 * n, 2 * n + 3, 1, min(n + 1, 299)) for n in range(300)],
}


@pytest.mark.parametrize("case", COUNTERS)
def test_the_window_of_a_counter_is_short(case: str) -> None:
    violation = check(COUNTERS[case], "counter").violation
    assert violation.blocked.call_time == COUNTERS[case][-1].call_time
    assert len(serialize_violation(violation).window) <= 4
    assert not is_linearizable(violation.window, violation.judge)
    assert "not shown" in violation.sentence


@pytest.mark.slow
def test_summing_up_makes_no_contradiction(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("splitbrain.checkers.linearizability.counterexample.counters.MAX_UNSUMMARIZED", 0)
    model, found = models.counter(), set()
    for seed in range(400):
        operations = [one for one in object_history(Random(seed), "counter", 7) if model.is_relevant(one)]
        if any(one.f == "read" for one in operations):
            window, _ = summarize_additions(Subhistory(operations, model), "", 0, Meter(Budget()))
            found.add((is_linearizable(operations, model), window.model is model))
    assert found == {(True, True), (False, False)}


NAMED = {
    "register": [op("write", 0, 2, 1), op("write", 1, 3, 2), op("read", 4, 5)],
    "set": [op("add", 0, 2, 1), op("add", 1, 3, 2), op("read", 4, 5, result=[2])],
    "counter": [op("add", 0, 2, 1), op("add", 1, 3, 2), op("read", 4, 5, result=2)],
    "queue": [op("enqueue", 0, 2, 1), op("dequeue", 1, 3, result=1), op("dequeue", 4, 5, result=1)],
    "versioned-register": [op("write", 0, 2, 1, version=1), op("write", 1, 3, 2, version=1)],
}


@pytest.mark.integration
@pytest.mark.parametrize("model", NAMED)
def test_a_contradiction_that_was_named_is_confirmed_whenever_time_runs_out(model: str) -> None:
    results = [check(NAMED[model], model, budget=Budget(seconds=n), clock=count().__next__) for n in range(1, 80)]
    assert not [result for result in results if "found a contradiction" in result.reason]
    assert results[-1].verdict == "invalid"


@pytest.mark.integration
@pytest.mark.parametrize("engine", ["auto", "search"])
@pytest.mark.parametrize("name", ["register", "kv"])
@pytest.mark.usefixtures("both_kernels")
def test_what_a_rule_has_named_is_never_lost_to_the_limit(name, engine, monkeypatch) -> None:
    monkeypatch.setattr("splitbrain.checkers.budget.ITEMS_PER_CLOCK_READ", 4)
    write, read = ("put", "get") if name == "kv" else ("write", "read")
    operations = [*(op(write, 2 * n, 2 * n + 3, "ab"[n > 5]) for n in range(20)), op(read, 50, 51, result="a")]
    model, named = models.get(name), []

    def rule(operations):
        named.append(model.find_anomaly(operations))
        return named[-1]

    for limit in range(1, 200):
        named.clear()
        watched, budget = replace(model, find_anomaly=rule), Budget(seconds=limit)
        verdict = check(operations, watched, engine=engine, budget=budget, clock=count().__next__).verdict
        assert verdict == "invalid" or (verdict == "unknown" and not any(named)), limit
    assert any(named)


@pytest.mark.integration
def test_the_time_limit_ends_what_never_reads_the_clock(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")  # to open it waits for a writer
    ended = run(tmp_path / "pipe", "--time-limit", 0.01)
    assert (ended.exit_code, ended.stdout) == (2, "unknown: the time budget of 0.01 s is spent\n")


@pytest.mark.integration
def test_verdicts_and_errors_are_the_same_under_a_time_limit(tmp_path: Path) -> None:
    (tmp_path / "broken").write_text("{:f :read}\n")
    for path in (history(tmp_path / "bad", 2), tmp_path / "broken", tmp_path / "missing"):
        assert run(path, "--time-limit", "inf") == run(path)
