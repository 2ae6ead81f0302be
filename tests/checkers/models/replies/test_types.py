"""Replies of the wrong type: corrupt data if other replies have the right type, and otherwise the client's mistake."""

import json
from random import Random

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain.checkers import Budget, History, ModelError, Operation, check, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.linearizability.counterexample.record import serialize_violation
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.wing_gong import search
from splitbrain.checkers.lost_writes import find_lost_writes
from splitbrain.checkers.svg.image import render_svg
from support.oracles.checker_oracle import register_history
from support.processes.check_command import run

ZEROS = "\0\0\0\0"


def call(f, value=None, result=None, **more):
    return {"f": f, "value": value, "result": result, **more}


def history(*calls):
    """Return the history of calls that follow each other."""
    return History.of_operations(
        Operation(call_time=2 * number, return_time=2 * number + 1, **fields) for number, fields in enumerate(calls)
    )


def on(key, *calls):
    return [fields | {"key": key} for fields in calls]


def read_step(value):
    return call("txn", [["r", "x", None]], [["r", "x", value]])


def write_step(action, value):
    return call("txn", [[action, "x", value]], [[action, "x", value]])


def cell(write, read):
    return call(write, 1), lambda value: call(read, None, value), call(read, None, None)


# An update that writes 1, a read that returns a given value, and a read that misses the update.
CASES = {
    "register": cell("write", "read"),
    "cas-register": cell("write", "read"),
    "versioned-register": cell("write", "read"),
    "revision-register": cell("write", "read"),
    "kv": cell("put", "get"),
    "kv-unsplit": cell("put", "get"),
    "queue": cell("enqueue", "dequeue"),
    "priority-queue": cell("enqueue", "dequeue"),
    "unordered-queue": cell("enqueue", "dequeue"),
    "stack": cell("push", "pop"),
    "set element": (call("add", 1), lambda value: call("read", None, [value]), call("read", None, [])),
    "set result": (call("add", 1), lambda value: call("read", None, [1] if value == 1 else value), call("read")),
    "set contains": (call("add", 1), lambda value: call("contains", 1, value), call("read", None, [])),
    "counter": (call("add", 1), lambda value: call("read", None, value), call("add", 5, 99)),
    "multi-register value": (
        call("write", {"x": 1}),
        lambda value: call("read", None, {"x": value}),
        call("read", None, {"x": None}),
    ),
    "multi-register result": (
        call("write", {"x": 1}),
        lambda value: call("read", None, {"x": 1} if value == 1 else value),
        read_step(None),
    ),
    "multi-register txn": (write_step("w", 1), read_step, read_step(None)),
    "bank balance": (
        call("transfer", [0, 1, 0]),
        lambda value: call("read", None, [value]),
        call("read", None, [None]),
    ),
    "bank result": (call("transfer", [0, 1, 0]), lambda value: call("read", None, [1] if value == 1 else value), None),
    "list-append element": (write_step("append", 1), lambda value: read_step([value]), read_step([])),
    "list-append list": (write_step("append", 1), lambda value: read_step([1] if value == 1 else value), read_step([])),
    "rw-register": (write_step("w", 1), read_step, read_step(None)),
}
each_case = pytest.mark.parametrize("case", CASES)


def model_of(case):
    return case.split()[0]


def outcome(made, model, **options):
    """Return the verdict, or "client" if the check blames the client."""
    try:
        result = check(made, model, **options)
    except ModelError:
        return "client"
    return "client" if result.question else result.verdict


def sentences(result):
    if result.isolation:
        return [anomaly.sentence for anomaly in result.isolation.anomalies]
    return [part.violation.sentence for part in result.keys or (result,) if part.violation]


@each_case
@pytest.mark.parametrize("keys", ["aa", "ab"], ids=["same key", "other key"])
@pytest.mark.parametrize("step", [1, -1], ids=["corrupt first", "corrupt last"])
@pytest.mark.parametrize("engine", ["auto", "reference"])
def test_a_mistyped_reply_among_well_typed_ones_is_corrupt(case, keys, step, engine):
    update, read, _ = CASES[case]
    reads = [*on(keys[0], read(ZEROS)), *on(keys[1], read(1))][::step]
    updates = [fields for key in sorted(set(keys)) for fields in on(key, update)]
    result = check(history(*updates, *reads), model_of(case), engine=engine)
    assert result.verdict == "invalid"
    assert json.dumps(ZEROS) in result.reason
    assert render_svg(result.violation or result.anomaly)
    assert msgspec.json.encode(result.anomaly or serialize_violation(result.violation))
    if violation := result.violation:
        assert search(violation.window, violation.judge, Meter(Budget())).answer is Answer.NOT_LINEARIZABLE


@each_case
@pytest.mark.parametrize("value", ["1", b"1", ZEROS])
@pytest.mark.parametrize("all_keys", [False, True])
def test_a_client_whose_replies_are_all_mistyped_is_blamed(case, value, all_keys):
    update, read, _ = CASES[case]
    made = history(*(fields for key in "abcde" for fields in on(key, update, read(value))))
    assert outcome(made, model_of(case), all_keys=all_keys) == "client"


@pytest.mark.parametrize("case", [case for case in CASES if CASES[case][2]])
@pytest.mark.parametrize("key", ["a", "z"], ids=["same key", "other key"])
def test_a_mistyped_reply_hides_no_violation(case, key):
    update, read, wrong = CASES[case]
    mistyped = [fields for other in "abcde" for fields in on(other, update, read(ZEROS))]
    updates = [update] * (1 if case.startswith(("list", "rw")) else 3)
    made = history(*mistyped, *on(key, *updates[key == "a" :], wrong))
    result = check(made, model_of(case))
    assert result.verdict == "invalid"
    assert json.dumps(ZEROS) not in result.reason


@pytest.mark.parametrize("case", ["register", "list-append element"])
@pytest.mark.parametrize("step", [1, -1], ids=["corrupt first", "corrupt last"])
def test_corruption_and_another_violation_of_the_same_key_are_both_reported(case, step):
    update, read, stale = CASES[case]
    result = check(history(update, read(1), *[read(ZEROS), stale][::step]), model_of(case), all_keys=True)
    assert [json.dumps(ZEROS) in sentence for sentence in sentences(result)[:2]] == [True, False]


def txn(*steps, **more):
    return call("txn", [[action, key, None if action == "r" else value] for action, key, value in steps], steps) | more


def losses(model, *calls):
    """Return the losses in a history, and whether the search was complete. A corrupt read makes the history invalid."""
    update, read, _ = CASES["list-append list" if model == "list-append" else model]
    made = history(update, read(1), read(ZEROS), *calls)
    violations, is_complete = find_lost_writes(made, check(made, model).isolation, Meter(Budget()), ())
    return [violation.anomaly for violation in violations], is_complete


APPEND_Y, EMPTY_Y = ["append", "y", 1], ["r", "y", []]


@pytest.mark.parametrize("garbage", [ZEROS, 7, {"error": 5}, [1, ZEROS]])
def test_a_corrupt_read_hides_no_loss_even_in_the_same_transaction(garbage):
    corrupt, lost = ["r", "x", garbage], (["lost element"], True)
    assert losses("list-append", txn(APPEND_Y), txn(corrupt), txn(EMPTY_Y)) == lost
    assert losses("list-append", txn(corrupt, APPEND_Y), txn(EMPTY_Y)) == lost
    assert losses("list-append", txn(APPEND_Y), txn(corrupt, ["r", "y", None])) == lost
    assert losses("list-append", txn(APPEND_Y), txn(["r", "y", garbage]))[0] == []


@pytest.mark.parametrize("reply", [ZEROS, [ZEROS], [["append", "z", ZEROS]]])
@pytest.mark.parametrize(
    ("model", "write", "empty", "loss"),
    [("list-append", "append", [], "lost element"), ("rw-register", "w", None, "lost write")],
)
def test_a_transaction_with_a_malformed_reply_is_indeterminate(model, write, empty, loss, reply):
    malformed, missed = txn([write, "y", 1], result=reply), txn(["r", "y", empty])
    assert losses(model, malformed, missed) == ([], False)
    assert losses(model, malformed, txn([write, "y", 2]), *[missed] * 3) == ([loss], False)


@pytest.mark.parametrize("case", ["list-append element", "rw-register"])
@pytest.mark.parametrize("reply", [ZEROS, "OK", {"error": 5}])
@pytest.mark.parametrize("engine", ["auto", "reference"])
def test_a_reply_without_steps_neither_hides_a_violation_nor_causes_one(case, reply, engine):
    update, read, stale = CASES[case]
    malformed = {"result": reply}

    def judged(*calls):
        return outcome(history(*calls), model_of(case), engine=engine)

    assert judged(update, read(1) | malformed, stale) == "invalid"
    assert judged(update | malformed, read(1), stale) == "invalid"
    for last in (read(1), read("1"), stale):
        assert judged(update | malformed, last) == "client"


WRITE, TEXT = call("write", 1), call("read", None, "1")
REFUSED = {"status": "fail", "error": "mismatch"}
MIXED = {
    "reads are text, refusals have numbers": ("client", WRITE, call("cas", [2, 3], actual=1, **REFUSED), TEXT),
    "refusals have text, reads are numbers": (
        "client",
        *(WRITE, call("read", None, 1), call("cas", [1, 3], actual="1", **REFUSED)),
    ),
    "one refusal is corrupt": (
        "invalid",
        *(WRITE, call("cas", [2, 3], actual=1, **REFUSED), call("cas", [2, 3], actual=ZEROS, **REFUSED)),
    ),
    "the store compares text with numbers": ("client", WRITE, call("cas", [1, 3], **REFUSED), TEXT),
    "the store can compare": ("invalid", WRITE, TEXT, call("cas", [1, 2]), call("cas", [2, 3], **REFUSED)),
    "null is not a value of the right type": ("client", call("read"), WRITE, TEXT),
}


@pytest.mark.parametrize("case", MIXED)
def test_each_operation_is_judged_by_its_own_replies(case):
    expected, *calls = MIXED[case]
    assert outcome(history(*calls), "cas-register") == expected


def test_a_default_of_the_right_type_does_not_make_converted_values_corrupt():
    zero = call("read", None, 0)
    assert outcome(history(zero, call("add", 2), call("read", None, "2")), "counter") == "client"
    assert outcome(history(zero, WRITE, TEXT), models.register(0)) == "client"
    assert outcome(history(zero, WRITE, call("read", None, ZEROS)), models.register(0)) == "invalid"


def test_a_counter_may_read_as_null_only_until_it_has_had_a_value():
    counted = call("add", 2), call("read", None, 2)
    assert outcome(history(call("read"), *counted), "counter") == "valid"
    assert outcome(history(*counted, call("read")), "counter") == "invalid"


@pytest.mark.parametrize(
    ("actual", "expected"),
    [
        *((actual, "invalid") for actual in (ZEROS, "\x7fELF\x02")),
        *((actual, "client") for actual in ("1", "1\r\n", "1\0\0\0", "MQ==", b"\0\0\0\1", [1], {"value": 1})),
        *((actual, "client") for actual in ("", "nil", "compare failed")),
    ],
)
def test_a_refusal_is_corrupt_unless_a_missing_conversion_explains_it(actual, expected):
    refusal = call("cas", [2, 3], actual=actual, **REFUSED)
    assert outcome(history(WRITE, call("read", None, 1), refusal), "cas-register") == expected
    assert outcome(history(WRITE, refusal), "cas-register") == "client"


ADD, NULL_READ, WRITE_X = call("add", 1), call("read"), call("write", {"x": 1})
WELL_TYPED = {
    "set": (call("add", 7), call("read", None, [7])),
    "multi-register": (WRITE_X, call("read", None, {"x": 1})),
}
SECOND_KEY = {
    "multi-register is gone": ("invalid", WRITE_X, NULL_READ),
    "multi-register does not exist yet": ("client", NULL_READ, WRITE_X),
    "multi-register was cleared": ("client", WRITE_X, call("write", {"x": None}), NULL_READ),
    "set reads as a number that nobody added": ("invalid", ADD, call("read", None, 9)),
    "set reads as an element of another key": ("invalid", ADD, call("read", None, 7)),
    "set reads as zero after an addition": ("invalid", ADD, call("read", None, 0)),
    "set reads as zero while it is empty": ("client", call("read", None, 0), ADD),
    "set reads as one of its elements": ("client", ADD, call("add", 2), call("read", None, 2)),
}
NULL_TOTALS = {
    "counter is gone": ("invalid", ADD, NULL_READ),
    "counter is gone, and was null at first": ("invalid", NULL_READ, ADD, NULL_READ),
    "counter does not exist yet": ("valid", NULL_READ, ADD),
    "counter may not exist yet": ("valid", call("add", 1, status="info"), NULL_READ),
    "counter had a failed addition": ("valid", call("add", 1, status="fail"), NULL_READ),
    "counter is back at zero": ("valid", ADD, call("add", -1), NULL_READ),
    "counter never left zero": ("valid", call("add", 0), NULL_READ),
}


@pytest.mark.parametrize("case", NULL_TOTALS)
def test_a_null_total_is_never_blamed_on_the_client(case):
    expected, *calls = NULL_TOTALS[case]
    assert outcome(history(*calls), "counter") == expected


@pytest.mark.parametrize("case", SECOND_KEY)
def test_null_or_a_bare_element_is_corrupt_unless_it_may_stand_for_the_object(case):
    (expected, *calls), model = SECOND_KEY[case], model_of(case)
    assert outcome(history(*on("a", *WELL_TYPED[model]), *on("b", *calls)), model) == expected
    assert outcome(history(*on("b", *calls)), model) == "client"


def test_the_other_elements_of_a_single_read_show_the_right_type():
    assert outcome(history(call("add", 1), call("add", 2), call("read", None, [1, ZEROS])), "set") == "invalid"


@pytest.mark.parametrize("model", ["queue", "priority-queue", "unordered-queue"])
def test_an_initial_value_is_not_corrupt(model):
    calls = call("dequeue", None, "a"), call("enqueue", 1), call("dequeue", None, 1), call("dequeue", None, 1)
    assert check(history(*calls), models.get(model, ["a"])).violation.blocked.result == 1


@pytest.mark.slow
def test_converting_the_reads_of_a_valid_history_never_makes_it_invalid():
    blamed = 0
    for seed in range(300):
        made = register_history(Random(seed), 10, unique=False, blind_cas=True)
        if check(made, "cas-register").verdict == "valid":
            converted = [
                replace(op, result=str(op.result)) if op.f == "read" and op.result is not None else op for op in made
            ]
            verdict = outcome(converted, "cas-register")
            assert verdict != "invalid", seed
            blamed += verdict == "client"
    assert blamed > 20


def saved(path, calls):
    rows = (fields | {"process": 0, "start": 2 * number, "end": 2 * number + 1} for number, fields in enumerate(calls))
    path.write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    return path


@pytest.mark.parametrize("case", ["register", "kv", "set result", "counter", "bank balance", "list-append list"])
@pytest.mark.parametrize("garbage", [ZEROS, {"error": 5}])
def test_the_command_guesses_the_model_despite_a_corrupt_reply(case, garbage, tmp_path):
    update, read, _ = CASES[case]
    assert run(saved(tmp_path / "corrupt", [update, read(garbage), read(1)])).exit_code == 1
    assert run(saved(tmp_path / "client", [update, read(garbage)])).exit_code == 254


@pytest.mark.parametrize("initial", ["unknown", '{"a": 5, "b": 6}'])
def test_keys_with_their_own_initial_values_share_the_evidence(initial, tmp_path):
    calls = [*on("a", WRITE, call("read", None, ZEROS)), *on("b", WRITE, call("read", None, 1))]
    assert run(saved(tmp_path / "history", calls), "--init", initial).exit_code == 1


def test_the_command_names_a_stale_read_after_a_corrupt_one(tmp_path):
    calls = [WRITE, call("write", 2), call("read", None, "x"), call("read", None, 1)]
    ended = run(saved(tmp_path / "history", calls), "--all")
    assert ended.exit_code == 1
    assert 'read "x"' in ended.stdout
    assert "read 1" in ended.stdout
