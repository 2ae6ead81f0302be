"""Each kind of anomaly gets its own name, and none hides another."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain.checkers import Budget, History, Model, Operation, check, models
from splitbrain.checkers.anomalies.signature import find_violated_rule
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.further_violations import find_all_violations
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.wing_gong import search
from splitbrain.checkers.lost_writes import find_lost_writes
from splitbrain.checkers.models.anomaly_names import LABELS, AnomalyName


def sequence(text, key=None):
    """Parse `write 1; read -> 1`: operations one after the other, at times 0, 10, 20 and so on."""
    ops = []
    for index, part in enumerate(text.split(";")):
        call, _, result = part.partition("->")
        f, _, value = call.strip().partition(" ")
        value, result = (eval(literal) if literal.strip() else None for literal in (value, result))
        ops.append(
            Operation(f=f, key=key, value=value, result=result, call_time=10 * index, return_time=10 * index + 1)
        )
    return ops


def rules(ops, model, fault_times=()):
    violations, is_complete = find_all_violations(check(ops, model), Meter(Budget()), fault_times)
    assert is_complete
    for violation in violations:
        assert search(violation.window, violation.judge, Meter(Budget())).answer is Answer.NOT_LINEARIZABLE
    return [find_violated_rule(violation).rule for violation in violations]


@pytest.mark.parametrize(
    ("model", "text", "expected"),
    [
        ("register", "write 1; write 2; read -> 1; read -> 2", ["stale read"]),
        ("register", "write 1; write 2; read -> 1", ["stale read"]),
        ("register", "write 1; write 2; read -> 1; read -> 1", ["lost write"]),
        (
            "register",
            "write 1; read -> 1; read -> 7; write 2; read -> 1; read -> 2",
            ["unexpected value", "stale read"],
        ),
        ("register", "write 1; read -> 1; read -> 'x'; write 2; read; read -> 2", ["unexpected value", "stale read"]),
        (
            "register",
            "write 1; read; read -> 1; write 2; write 3; write 4; read -> 2; read -> 2",
            ["stale read", "lost write"],
        ),
        ("cas-register", "write 1; write 2; cas [1, 3]; write 4; read -> 3; read -> 4", ["lost write", "stale read"]),
        ("register", "write 1; write 2; read -> 1; write 3; read -> 3; write 4; read -> 1; write 5", ["stale read"]),
        ("register", "write 1; read -> 2; write 2", ["unexpected value"]),
        ("register", "write 1; write 2; read -> 1; read -> 2; read -> 1; read -> 1; write 3", ["stale read"]),
        ("cas-register", "write 1; write 2; cas [1, 3]; write 4; cas [9, 5]", ["lost write", "no order explains it"]),
        ("counter", "add 5; add -1; read -> 0", ["no order explains it"]),
        ("set", "add 1; read -> []; read -> [1]", ["stale read"]),
        ("set", "add 1; add 2; read -> [2]", ["lost element"]),
        ("set", "add 1; add 2; read -> [2, 2, 9]", ["duplicated element", "unexpected value", "lost element"]),
        ("set", "add 1; read -> [1]; read -> 'x'; read -> [1]", ["unexpected value"]),
        ("counter", "add 1; read -> 0; read -> 1", ["stale read"]),
        ("counter", "add 1; read -> 0; read -> 1; add 1; add 1; add 1; read -> 1", ["stale read", "lost write"]),
        ("counter", "add 1; read -> 2", ["unexpected value"]),
        ("queue", "enqueue 1; dequeue; dequeue -> 1; dequeue", ["stale read"]),
        ("queue", "enqueue 1; dequeue -> 1; dequeue -> 1; enqueue 2; dequeue", ["duplicated element", "lost element"]),
        (
            "queue",
            "enqueue 1; enqueue 2; dequeue -> 2; dequeue -> 1; enqueue 3; dequeue",
            ["out of order", "lost element"],
        ),
        ("stack", "push 1; push 2; pop -> 1; pop -> 2; pop -> 5", ["out of order", "unexpected value"]),
        ("multi-register", "write [[0, 1], [1, 1]]; read -> [[0, 1], [1, None]]; read -> [[1, 1]]", ["stale read"]),
        ("multi-register", "write [[0, 1], [1, 1]]; read -> [[0, 1], [1, None]]; read -> [[1, None]]", ["lost write"]),
        ("multi-register", "write [[0, 1]]; read -> [[0, 7]]", ["unexpected value"]),
        (
            "multi-register",
            "txn [['w', 0, 1]]; txn [['r', 0]] -> [['r', 0, None]]; txn [['r', 0]] -> [['r', 0, 1]]",
            ["stale read"],
        ),
    ],
)
def test_every_anomaly_of_a_key_is_named(model, text, expected):
    assert sorted(rules(sequence(text), model)) == sorted(expected)


@pytest.mark.parametrize("model", ["kv", "kv-unsplit"])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("put 'a'; put 'b'; get -> 'a'; get -> 'b'", ["stale read"]),
        ("put 'a'; put 'b'; get -> 'a'; get -> 'a'", ["lost write"]),
        ("append 'a'; append 'b'; get -> 'a'; append 'c'; get -> 'abc'", ["stale read"]),
        ("append 'a'; append 'b'; append 'c'; get -> 'ac'; get -> 'ac'", ["lost write"]),
        ("put 'p'; put 'q'; append 'a'; get -> 'pa'; get -> 'pa'", ["lost write"]),
        ("append 'a'; get -> ''; get -> 'a'; put 'p'; get -> 'p'; get -> 'p'", ["stale read"]),
        (
            "append 'a'; get -> ''; get -> 'a'; append 'b'; get -> 'a'; get -> 'a'; get -> 'a'",
            ["stale read", "lost write"],
        ),
        ("append 'a'; get -> 'x'; get -> 'a'", ["unexpected value"]),
        ("append 'a'; append 'b'; get -> 'ba'", ["no order explains it"]),
    ],
)
def test_every_anomaly_of_a_string_is_named(model, text, expected):
    assert sorted(rules(sequence(text, "k"), model)) == sorted(expected)


@pytest.mark.parametrize(
    ("model", "text", "ending"),
    [
        ("register", "write 1; read; read -> 1", ": a stale read."),
        ("register", "write 1; read; read", ": a lost write."),
        ("kv", "put 'a'; get -> ''; get -> 'a'", ": a stale read."),
        ("kv", "put 'a'; get -> ''; get -> ''", ": a lost write."),
        ("set", "add 1; read -> []; read -> [1]", ": a stale read."),
        ("set", "add 1; read -> []", ": a lost element."),
        ("queue", "enqueue 1; dequeue; dequeue -> 1", ": a stale read."),
    ],
)
def test_the_reason_calls_the_anomaly_by_its_name(model, text, ending):
    assert check(sequence(text), model).reason.endswith(ending)


def test_labels_are_replaced_whatever_their_wording(monkeypatch):
    monkeypatch.setitem(LABELS, AnomalyName.STALE_READ, " (old)")
    monkeypatch.setitem(LABELS, AnomalyName.LOST_WRITE, " (gone)")
    violation = check(sequence("write 1; read; read"), "register").violation
    assert violation.sentence.endswith(" in between (gone)")
    assert violation.label is AnomalyName.LOST_WRITE
    assert type(violation.sentence) is str  # msgspec cannot encode a subclass


def test_one_read_shows_a_lost_write_only_after_a_fault():
    ops = sequence("write 1; read; write 2; read -> 2")
    assert rules(ops, "register") == ["stale read"]
    assert rules(ops, "register", fault_times=[5]) == ["lost write"]


def test_an_old_copy_is_stale_whatever_faults_there_were():
    ops = sequence("write 1; write 2; write 3; read -> 3; read -> 1; read -> 1; read -> 3")
    assert rules(ops, "register", fault_times=[15, 35]) == ["stale read"]


def test_a_stale_read_does_not_hide_a_wrong_version():
    ops = sequence("write 1; write 2; read -> 1; read -> 2; read -> 1; read -> 2")
    ops = [replace(op, version=version) for op, version in zip(ops, [1, 2, 1, 2, 2, 2], strict=True)]
    assert rules(ops, "versioned-register") == ["a version goes back", "two values under one version"]


def test_every_key_is_checked():
    ops = sequence("write 1; read; read -> 1", "a") + sequence("write 1; write 2; write 3; write 4; read; read", "b")
    assert rules(ops, "register") == ["stale read", "lost write"]


def test_the_rule_of_a_custom_model_has_no_results_or_errors():
    model = Model("odd", 0, lambda state, op: state if op.result % 2 else models.ILLEGAL)
    shapes = {find_violated_rule(check(sequence(f"draw -> {number}"), model).violation) for number in (2, 4)}
    assert shapes == {("no order explains it", "draw")}


def test_a_search_that_stops_early_says_so():
    ops = sequence("; ".join(f"acquire {owner}" for owner in range(40)))
    violations, is_complete = find_all_violations(check(ops, "lock"), Meter(Budget()))
    assert (len(violations), is_complete) == (1, False)


def store_history(seed, lag, forgets_at, has_versions):
    """Return the operations on a store whose reads lag, and which may lose everything once. The last is a read."""
    random, log, ops, now = Random(seed), [], [], 0
    for index in range(200):
        before, now = now, now + 2 + random.expovariate(1 / 20)
        if forgets_at is not None and before < forgets_at <= now:
            log, is_read = [], True
        else:
            is_read = random.random() < 0.5 or index == 199
        if not is_read:
            log.append((now, index))
        visible = [value for time, value in log if time <= now - lag] if is_read else [value for _, value in log]
        value, version = visible[-1] if visible else None, len(visible) if has_versions else None
        fields = {"f": "read", "result": value} if is_read else {"f": "write", "value": value}
        ops.append(Operation(**fields, version=version, call_time=now, return_time=now + 1))
    return History.of_operations(ops)


@pytest.mark.integration
@settings(max_examples=15)
@given(st.integers(0, 10**6), st.sampled_from([30, 100, 300]), st.booleans())
def test_lag_and_loss_are_told_apart(seed, lag, has_versions):
    model, stale = ("versioned-register", "a version goes back") if has_versions else ("register", "stale read")
    assert rules(store_history(seed, lag, None, has_versions), model, [2000]) == [stale]
    assert rules(store_history(seed, 0, 2000, has_versions), model, [2000]) == ["lost write"]
    assert sorted(rules(store_history(seed, lag, 2000, has_versions), model, [2000])) == sorted([stale, "lost write"])


def as_map_history(history, model):
    """Return the operations on a register as those on one entry of a map."""
    if model == "kv":
        return [
            replace(op, f="get", result=f"{op.result}." if op.result is not None else "")
            if op.f == "read"
            else replace(op, f="put", value=f"{op.value}.", result=None)
            for op in history
        ]
    return [
        replace(op, result=[["x", op.result]]) if op.f == "read" else replace(op, value=[["x", op.value]], result=None)
        for op in history
    ]


@pytest.mark.integration
@settings(max_examples=10)
@given(st.integers(0, 10**6), st.sampled_from([30, 100, 300]), st.sampled_from(["kv", "multi-register"]))
def test_lag_and_loss_are_told_apart_in_maps(seed, lag, model):
    def map_rules(lag, forgets_at):
        return rules(as_map_history(store_history(seed, lag, forgets_at, False), model), model, [2000])

    assert map_rules(lag, None) == ["stale read"]
    assert map_rules(0, 2000) == ["lost write"]
    assert sorted(map_rules(lag, 2000)) == ["lost write", "stale read"]


@pytest.mark.parametrize(("level", "expected"), [("strict-serializable", ["lost element"]), ("serializable", [])])
def test_a_lost_append_is_told_from_a_stale_read(level, expected):
    def losses(text):
        history = History.of_operations(sequence(text))
        isolation = check(history, "list-append", isolation=level).isolation
        return [violation.anomaly for violation in find_lost_writes(history, isolation, Meter(Budget()), ()).violations]

    missed = "txn [['append', 0, 1], ['append', 0, 2]]; txn [['r', 0, None]] -> [['r', 0, []]]"
    assert losses(missed) == expected
    assert losses(f"{missed}; txn [['r', 0, None]] -> [['r', 0, [1, 2]]]") == []
