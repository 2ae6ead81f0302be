"""The undoing of a write is a dirty read only if it was never acknowledged, and that name never hides a real loss."""

from ast import literal_eval

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain import History, Operation, check
from splitbrain.checkers.anomalies.signature import find_violated_rule
from splitbrain.checkers.budget import Budget, Meter
from splitbrain.checkers.further_violations import find_all_violations
from splitbrain.checkers.lost_writes import find_lost_writes

DIRTY = "dirty read"
LOST = "lost write"
UNDONE = "write 1; write? 2; read -> 2"


def parse(text):
    """Parse operations one after the other, such as `read -> 1 @7`. `write?` is indeterminate, and `cas!` fails."""
    ops = []
    for index, part in enumerate(text.split(";")):
        part, _, version = part.partition("@")
        call, _, result = part.partition("->")
        f, _, value = call.strip().partition(" ")
        literals = {"value": value, "result": result, "version": version}
        fields = {name: literal_eval(literal) for name, literal in literals.items() if literal.strip()}
        if f.endswith("?"):
            fields["status"] = "info"
        else:
            fields["return_time"] = 10 * index + 1
        if f.endswith("!"):
            fields |= {"status": "fail", "error": "mismatch"}
        ops.append(Operation(f=f.rstrip("?!"), process=index, call_time=10 * index, **fields))
    return ops


def find_rules(ops, model, **options):
    result = check(ops, model, **options)
    if result.violation is None:
        return []
    violations, _ = find_all_violations(result, Meter(Budget()))
    return [find_violated_rule(violation).rule for violation in violations]


@pytest.mark.parametrize(
    ("model", "text", "loss"),
    [
        ("register", f"{UNDONE}; read -> 1; read -> 1", LOST),
        ("register", "write? 1; read -> 1; write? 2; read -> 2; read; read", LOST),
        ("cas-register", f"{UNDONE}; cas! [1, 3]; read -> 1; read -> 1", LOST),
        ("versioned-register", "write 1 @1; write? 2 @2; read -> 2 @2; read -> 1 @1; read -> 1 @1", LOST),
        ("revision-register", "write 1 @4; write? 2 @9; read -> 2 @9; read -> 1 @4; read -> 1 @4", LOST),
        ("kv", "put 'a'; append 'x'; put? 'b'; get -> 'b'; get -> 'ax'; get -> 'ax'", LOST),
        ("multi-register", "write? [[0, 1]]; read -> [[0, 1]]; read -> [[0, None]]; read -> [[0, None]]", LOST),
        ("set", "add 1; add? 2; read -> [1, 2]; read -> [1]", "lost element"),
    ],
)
def test_the_acknowledgement_decides_the_name(model, text, loss):
    assert find_rules(parse(text), model) == [DIRTY]
    assert find_rules(parse(text.replace("?", "")), model) == [loss]


@pytest.mark.parametrize(
    ("model", "text", "expected"),
    [
        ("register", f"{UNDONE}; read; read", {LOST}),
        ("register", f"{UNDONE}; write 3; read -> 1; read -> 1", {LOST}),
        ("register", f"{UNDONE}; read -> 1; read -> 1; read -> 2", {"stale read"}),
        ("register", f"{UNDONE}; read -> 1; read -> 1; write 3; read -> 1; read -> 1", {DIRTY, LOST}),
        ("register", f"write 0; read; read; {UNDONE}; read -> 1; read -> 1", {DIRTY, LOST}),
        ("cas-register", f"{UNDONE}; cas [2, 3]; read -> 1; read -> 1", {LOST}),
        ("kv", "put 'a'; append 'x'; put? 'b'; get -> 'b'; get -> 'a'; get -> 'a'", {LOST}),
        ("set", "add? 1; add 2; read -> [1, 2]; read -> []", {DIRTY, "lost element"}),
        ("set", "add 1; add? 1; read -> [1]; read -> []", {"lost element"}),
    ],
)
def test_other_anomalies_keep_their_names(model, text, expected):
    assert set(find_rules(parse(text), model)) == expected


@pytest.mark.parametrize(
    ("model", "start", "expected"),
    [
        ("register", "write 1; write 3; read -> 1", DIRTY),
        ("register", "write 1; write 3; read -> 3", LOST),
        ("cas-register", "write 1; cas [1, 3]", LOST),
        ("revision-register", "write 1 @4; write 3 @5", LOST),
    ],
)
def test_a_concurrent_write_is_lost_if_it_is_known_to_be_the_later_one(model, start, expected):
    first, second, *rest = parse(f"{start}; write? 2; read -> 2; read -> 1 @4; read -> 1 @4")
    assert find_rules([first, replace(second, call_time=0.5), *rest], model) == [expected]


def overlap_first_two(text):
    first, second, *rest = parse(text)
    return [first, replace(second, call_time=0.5), *rest]


@pytest.mark.parametrize(
    ("model", "text"),
    [
        ("register", "write 1; write? 2; read -> 1; read -> 2; read -> 1; read -> 1"),
        ("register", "write? 2; write 1; read -> 2; read -> 1; read -> 1"),
        ("register", f"{UNDONE}{'; read -> 1' * 20}; write 3; read -> 3"),
        ("cas-register", "write 1; cas? [1, 2]; read -> 2; read -> 1; read -> 1"),
        ("versioned-register", "write 1 @1; write? 2; read -> 2 @2; read -> 1 @1; read -> 1 @1"),
        ("revision-register", "write 1 @4; write? 2; read -> 2 @9; read -> 1 @4; read -> 1 @4"),
        ("kv", "put 'a'; put? 'b'; get -> 'b'; get -> 'a'; get -> 'a'"),
        ("multi-register", "write [[0, 1]]; write? [[0, 2]]; read -> [[0, 2]]; read -> [[0, 1]]; read -> [[0, 1]]"),
    ],
)
def test_the_undone_write_may_overlap_the_one_that_remains(model, text):
    violations, is_complete = find_all_violations(check(overlap_first_two(text), model), Meter(Budget()))
    assert list(map(find_violated_rule, violations)) == [(DIRTY, "concurrent writes")]
    assert violations[0].label is violations[0].anomaly
    assert is_complete
    assert DIRTY not in find_rules(overlap_first_two(text.replace("?", "")), model)


@pytest.mark.parametrize(
    ("model", "text"),
    [
        ("register", f"{UNDONE}; read -> 1"),
        ("register", f"{UNDONE}; read -> 1; read -> 1; read -> 2"),
        ("register", f"{UNDONE}; write 3; read -> 1; read -> 1"),
        ("register", f"{UNDONE}; read -> 1; read -> 1; write 3; read -> 1; read -> 1; read -> 1; read -> 3"),
        ("cas-register", "write? 2; cas [2, 1]; read -> 2; read -> 1; read -> 1"),
        ("revision-register", "write 1 @9; write? 2; read -> 2 @4; read -> 1 @9; read -> 1 @9"),
        ("kv", "put 'a'; put? 'b'; get -> 'b'; append 'x'; get -> 'a'; get -> 'a'"),
    ],
)
def test_lag_and_loss_after_overlapping_writes_are_not_dirty_reads(model, text):
    rules = find_rules(overlap_first_two(text), model)
    assert rules
    assert DIRTY not in rules


def test_an_acknowledged_write_among_many_others_is_lost():
    writes = [f"write{'' if value == 30 else '?'} {value}; read -> {value}" for value in range(60)]
    assert find_rules(parse("; ".join([*writes, "read; read"])), "register") == [LOST]


@pytest.mark.parametrize(("last", "expected"), [("[1]", [DIRTY]), ("[]", ["lost element"])])
def test_under_eventual_consistency(last, expected):
    ops = parse(f"add 1; add? 2; read -> [1, 2]; final-read -> [1]; final-read -> {last}")
    assert find_rules(ops, "set", consistency="eventual") == expected


def test_in_transactions():
    read = "txn [['r', 0, None]] -> "
    history = History.of_operations(parse(f"txn? [['append', 0, 1]]; {read}[['r', 0, [1]]]; {read}[['r', 0, []]]"))
    found = find_lost_writes(history, check(history, "list-append").isolation, Meter(Budget()), ())
    assert [violation.anomaly for violation in found.violations] == [DIRTY]


@settings(max_examples=40)
@given(st.lists(st.sampled_from(["write", "cas", "undo", "lose"]), max_size=12))
def test_a_store_is_blamed_for_a_loss_only_if_it_loses_acknowledged_writes(steps):
    parts = ["write 0"]
    value = 0
    for new, step in enumerate(steps, 1):
        if step in ("write", "cas"):
            parts.append(f"write {new}" if step == "write" else f"cas [{value}, {new}]")
            value = new
        else:
            f = "write?" if step == "undo" else "write"
            parts.append(f"{f} {new}; read -> {new}; read -> {value}; read -> {value}; write {-new}")
            value = -new
    rules = find_rules(parse("; ".join(parts)), "cas-register")
    assert (LOST in rules) == ("lose" in steps)
    assert (DIRTY in rules) == ("undo" in steps)
