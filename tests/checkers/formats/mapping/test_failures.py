"""An operation does not count as successful if an ignored field may say otherwise, and the verdict depends on that."""

import json
from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from splitbrain.checkers.inference import recheck
from support.samples.tables import table

seeded = settings(
    derandomize=True, max_examples=25, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)


@pytest.mark.parametrize(("word", "code"), [("fail", 1), ("FAILED", 0), ("timeout", 0)])
def test_a_failure_in_a_field_of_any_name_is_not_taken_for_a_success(expect, word, code):
    text = table("f,value,disposition", f"write,1,{word}", "read,1,ok")
    expect(text, 254, "--field type=disposition")
    expect(text, code, options="--field type=disposition")
    expect(text, 0, options="--ignore disposition")


@pytest.mark.parametrize("word", ["aborted", "REJECTED", "timed out"])
def test_a_usual_word_for_a_failure_is_asked_about(expect, word):
    text = table("f,value,remark", f"write,1,{word}", "read,1,")
    expect(text, 254, "--field type=remark")
    expect(text, 0, options="--ignore remark")


@pytest.mark.parametrize(
    ("name", "success", "other"),
    [("disposition", "APPLIED", "BOUNCED"), ("committed", "yes", "no"), ("rc", 0, 7), ("txnStatus", "ok", "LIMBO")],
)
@pytest.mark.parametrize(
    ("reads", "outcome", "code"),
    [([2], "fail", 1), ([1, 2], "info", 0)],
    ids=["would hide a read of a failed write", "would accuse a write that took effect late"],
)
def test_outcomes_in_private_words_are_not_taken_for_successes(expect, name, success, other, reads, outcome, code):
    rows = [f"write,1,{success}", f"write,2,{other}", *(f"read,{value},{success}" for value in reads)]
    text = table(f"f,value,{name}", *rows)
    expect(text, 254, f"--field type={name}")
    expect(text, code, options=f"--field type={name} --rename {success}=ok,{other}={outcome}")
    expect(text, 1 - code, options=f"--ignore {name}")


def test_a_late_outcome_in_private_words_is_asked_about(expect):
    rows = [*["write,1,APPLIED"] * 5000, "write,2,BOUNCED", "read,2,APPLIED"]
    expect(table("f,value,disposition", *rows), 254, "h:5002")


def test_a_return_with_an_outcome_in_private_words_is_not_accused(expect):
    operations = [("write", 1, "APPLIED"), ("write", 2, "LIMBO"), ("read", 1, "APPLIED"), ("read", 2, "APPLIED")]
    events = []
    for process, (f, value, word) in enumerate(operations):
        event = {"process": process, "f": f, "value": value}
        events += [event | {"type": "call"}, event | {"type": "return", "disposition": word}]
    expect("".join(f"{json.dumps(event)}\n" for event in events), 254, "disposition")


@pytest.mark.parametrize(
    ("name", "first", "second"),
    [("disposition", "APPLIED", "APPLIED"), ("acked", "yes", ""), ("op_status", 201, 200), ("region", "eu", "us")],
)
def test_a_field_that_reports_no_failure_is_not_asked_about(expect, name, first, second):
    expect(table(f"f,value,{name}", f"write,1,{first}", f"read,1,{second}"), 0)


LATE_WRITE = ["write,1,{0}", "write,2,{1}", "read,1,{0}", "read,2,{0}"]  # valid only if write 2 is indeterminate


@pytest.mark.parametrize(("usual", "other"), [("A", "L"), ("", "gave up"), ("true", "false"), ("0", "7")])
def test_a_field_of_any_name_is_asked_about_if_it_may_excuse_a_violation(expect, usual, other):
    text = table("f,value,column7", *(row.format(usual, other) for row in LATE_WRITE))
    expect(text, 254, "type=column7")
    expect(text, 0, options=f"--field type=column7 --rename '{usual or 'null'}=ok,{other}=info'")
    expect(text, 1, options="--ignore column7")


def test_a_possible_failure_outside_the_counterexample_is_asked_about(expect):
    rows = ["write,1,L", "write,3,A", "write,1,A", "write,2,A", "read,1,A"]
    expect(table("f,value,column7", *rows), 254, "type=column7")


@pytest.mark.parametrize(
    "values", ["abbaaa", "axbxxc", "axaxxa"], ids=["also on a read", "no usual value", "equal in all updates"]
)
def test_a_field_that_cannot_excuse_a_counterexample_leaves_it_invalid(expect, values):
    rows = ["write,1", "read,1", "write,2", "read,2", "read,1", "write,9"]
    expect(table("f,value,column7", *map(",".join, zip(rows, values, strict=True))), 1)


@pytest.mark.parametrize("name", ["status", "column7"])
def test_an_empty_outcome_means_what_the_user_says(expect, name):
    text = table(f"f,value,{name}", *(row.format("ok", "") for row in LATE_WRITE))
    mapping = "" if name == "status" else f"--field type={name}"
    expect(text, 254, "null=info", mapping)
    expect(text, 0, options=f"{mapping} --rename null=info")
    expect(text, 1, options=f"{mapping} --rename null=ok")


@pytest.mark.parametrize("outcome", [{"stored": None}, {}])
def test_a_null_or_missing_outcome_in_json_can_be_renamed(expect, outcome):
    calls = [("write", 1), ("write", 2), ("read", 1), ("read", 2)]
    records = [{"f": f, "value": value, "start": 10 * n, "end": 10 * n + 5} for n, (f, value) in enumerate(calls)]
    lines = [json.dumps(record | (outcome if n == 1 else {"stored": True})) for n, record in enumerate(records)]
    text = "\n".join([*lines, ""])
    expect(text, 254, "null=info", "--field type=stored")
    expect(text, 0, options="--field type=stored --rename null=info")


@pytest.mark.parametrize("outcome", ["ok", "fail"])
def test_an_error_decides_the_outcome_even_if_an_empty_status_is_renamed(expect, outcome):
    text = table("f,value,status,error", *(row.format("ok,", ",timeout") for row in LATE_WRITE))
    expect(text, 0, options=f"--rename null={outcome}")


def test_null_is_renamed_in_a_file_without_any_status(expect):
    text = table("f,value", "write,1", "write,2", "read,1")
    expect(text, 1, options="--rename null=ok")
    expect(text, 2, options="--rename null=info")


@pytest.mark.parametrize("rows", [["write,2,L", "write,1,A"], ["write,3,L", "write,2,L", "write,1,A"]])
def test_possible_failures_are_asked_about_even_if_most_updates_have_them(expect, rows):
    expect(table("f,value,column7", *rows, "read,1,A", "read,2,A"), 254, "type=column7")


def test_a_log_level_is_not_taken_for_an_outcome(expect):
    expect(table("f,value,level", "write,1,info", "read,1,info"), 0)


def test_the_output_suggests_a_field_of_outcomes_if_it_has_assumed_success(expect):
    text = table("f,value,column7", "write,1,BOUNCED", "read,1,APPLIED")
    assert "--field type=" in expect(text, 0).stdout
    assert "--field type=" not in expect(text, 0, options="--ignore column7").stdout
    expect(text, 1, options="--field type=column7 --rename APPLIED=ok,BOUNCED=fail")


def write_operations(operations):
    """Return JSON lines of whole operations, which happen one after the other."""
    timed = (op | {"start": 10 * number, "end": 10 * number + 5} for number, op in enumerate(operations))
    return "".join(f"{json.dumps(op)}\n" for op in timed)


def write_calls_and_returns(operations):
    """Return JSON lines in which only the returns have the fields other than `f` and `value`."""
    events = []
    for op in operations:
        argument = None if op["f"] == "read" else op["value"]
        events.append({"type": "call", "process": 0, "f": op["f"], "value": argument})
        events.append(op | {"type": "return", "process": 0})
    return "".join(f"{json.dumps(event)}\n" for event in events)


def mark(calls, marks, name="c"):
    """Return the operations for calls such as `write 1`, each with its mark in a field. None omits the field."""
    pairs = zip(map(str.split, calls.split(",")), marks, strict=True)
    return [{"f": f, "value": int(value)} | ({} if mark is None else {name: mark}) for (f, value), mark in pairs]


writers = st.sampled_from([write_operations, write_calls_and_returns])


@pytest.mark.parametrize(("write", "role"), [(write_operations, "type"), (write_calls_and_returns, "status")])
@pytest.mark.parametrize(("usual", "other"), [("A", "X"), (None, "gave up"), ("A", None), (1, 7)])
@pytest.mark.parametrize(
    ("reads", "outcome", "code"),
    [("read 2,read 2", "fail", 1), ("read 1,read 2", "info", 0)],
    ids=["would hide a read of a failed write", "would accuse a write that took effect late"],
)
def test_unfamiliar_outcomes_give_no_wrong_verdict(expect, write, role, usual, other, reads, outcome, code):
    text = write(mark(f"write 1,write 2,{reads}", [usual, other, usual, usual]))
    expect(text, 254, f"{role}=c")
    expect(text, code, options=f"--field {role}=c --rename '{usual or 'null'}=ok,{other or 'null'}={outcome}'")
    expect(text, 1 - code, options="--ignore c")


@pytest.mark.parametrize("write", [write_operations, write_calls_and_returns])
@pytest.mark.parametrize(("read", "code"), [("read 1", 0), ("read 9", 1)])
def test_a_verdict_that_does_not_depend_on_the_field_stands(expect, write, read, code):
    expect(write(mark(f"write 2,write 1,{read}", "XAA")), code)


@pytest.mark.parametrize("reads", [["read,2", "read,2"], ["read,1", "read,2"]])
def test_a_column_of_errors_does_not_hide_a_column_of_outcomes(expect, reads):
    rows = ["write,1,,A", "write,2,,L", "write,3,reset,", *(f"{read},,A" for read in reads)]
    expect(table("f,value,error,c", *rows), 254, "type=c")


def test_a_field_with_two_roles_does_not_hide_a_column_of_outcomes(expect):
    text = write_operations(mark("write 1,write 2,read 2,read 2", "AXAA"))
    expect(text, 254, "type=c", "--field result=value")


@pytest.mark.parametrize(("word", "code"), [("fail", 1), ("timeout", 0)])
def test_the_status_of_a_return_is_read_like_the_status_of_an_operation(expect, word, code):
    text = write_calls_and_returns(mark("write 1,read 1", [word, "ok"], "status"))
    expect(text, 254 if code else 0)
    expect(text, code, options="--field status=status")
    expect(text, 254, "--field status=NAME", "--field type=status")


def test_a_timeout_does_not_hide_a_later_refusal(expect):
    expect(write_calls_and_returns(mark("write 1,write 2,read 2", ["timeout", "fail", "ok"], "status")), 254, "h:4")


@pytest.mark.parametrize("write", [write_operations, write_calls_and_returns])
@pytest.mark.parametrize(("status", "code"), [("fail", 1), (None, 0)])
def test_a_status_outranks_an_error(expect, write, status, code):
    refused, read = mark("write 1,read 1", [status, "ok"])
    expect(write([refused | {"error": "no quota"}, read]), code, options="--field status=c")


@pytest.mark.parametrize(("unknown", "code"), [(True, 0), (False, 1)])
def test_a_boolean_status_is_renamed_but_not_the_boolean_kind_of_an_event(expect, unknown, code):
    text = write_calls_and_returns(mark("write 1,write 2,read 1", [False, unknown, False]))
    text = text.replace('"type": "call"', '"Kind": false').replace('"type": "return"', '"Kind": true')
    expect(text, code, options="--field status=c --rename true=info,false=ok")


def test_an_unknown_status_of_a_return_is_refused(expect):
    text = write_calls_and_returns(mark("write 1,read 1", "XA"))
    expect(text, 254, "X=OUTCOME", "--field status=c --rename A=ok")


def test_an_empty_status_of_a_return_causes_no_alarm(expect):
    text = write_calls_and_returns(mark("write 1,write 2,read 1", ["ok", None, "ok"]))
    expect(text, 254, "null=info", "--field status=c")
    expect(text, 1, options="--field status=c --rename null=ok")


@pytest.mark.parametrize(("old", "code"), [(1, 1), (3, 0)])
def test_a_return_with_the_status_mismatch_is_an_observation(expect, old, code):
    operations = [{"f": "write", "value": 1, "c": "ok"}, {"f": "cas", "value": [old, 2], "c": "mismatch"}]
    expect(write_calls_and_returns(operations), code, options="--field status=c")


@pytest.mark.parametrize(("read", "code"), [(2, 1), (1, 0), (3, 0)])
def test_a_reply_with_the_status_200_may_be_a_refusal(expect, read, code):
    rows = ["write,1,200,A", "write,2,200,X", "write,3,503,", f"read,{read},200,A"]
    text = table("f,value,status,c", *rows)
    expect(text, 0 if read == 3 else 254, "" if read == 3 else "status=c")
    expect(text, code, options="--field status=c --rename A=ok,X=fail")


def test_a_stated_success_is_not_doubted(expect):
    expect(table("f,value,status,c", "write,1,ok,A", "write,2,ok,X", "read,2,ok,A"), 0)


def test_most_attempts_on_a_lock_may_be_refused(expect):
    rows = ["acquire,a,GOT", "acquire,b,BUSY", "acquire,c,BUSY", "release,a,GOT"]
    expect(table("f,value,c", *rows), 254, "type=c")
    expect(table("f,value,c", *rows), 0, options="--field type=c --rename GOT=ok,BUSY=fail")


@pytest.mark.parametrize("reads", ["read 3,read 3", "read 2,read 2"])
@pytest.mark.parametrize(
    "marks",
    [
        ["KEPT", "KEPT", "DROPPED", "CACHE", "DISK"],
        ["done in 1 ms", "done in 2 ms", "sent back by n2", "done in 3 ms", "done in 4 ms"],
    ],
)
def test_successful_reads_may_differ_in_a_field_of_outcomes(expect, reads, marks):
    expect(write_operations(mark(f"write 1,write 2,write 3,{reads}", marks)), 254, "type=c")


def test_the_counterexample_has_no_operation_that_may_have_failed(expect):
    rows = ["write,1,A", "read,,X", "write,2,A", "read,1,A"]
    ended = expect(table("f,value,c", *rows), 1, "(h:5)")
    assert "null" not in ended.stdout


def test_a_key_and_outcomes_may_excuse_a_violation_only_together(expect):
    rows = ["write,a,1,A", "write,b,2,A", "write,a,3,X", "read,a,1,A", "read,b,2,A", "read,a,3,A"]
    text = table("f,tenant,value,c", *rows)
    expect(text, 254, "key=tenant")
    expect(text, 0, options="--field key=tenant --field type=c --rename A=ok,X=info")


def test_updates_may_have_many_ways_to_fail(expect):
    operations = mark("write 1,write 2,write 3,write 4,read 1,read 3", ["A", "L", "M", "N", "A", "A"])
    expect(write_operations(operations), 254, "type=c")


@pytest.mark.parametrize("of_reads", [None, "FOUND"])
@pytest.mark.parametrize("reads", ["read 3,read 3", "read 2,read 3"])
def test_updates_may_have_their_own_word_for_success(expect, of_reads, reads):
    operations = mark(f"write 1,write 2,write 3,{reads}", ["KEPT", "KEPT", "DROPPED", of_reads, of_reads])
    expect(write_operations(operations), 254, "type=c")


@pytest.mark.parametrize("placeholder", ["", 0, -1])
def test_a_read_that_may_have_failed_is_not_accused(expect, placeholder):
    text = table("f,value,c", "write,1,A", f"read,{placeholder},L", "read,1,A")
    expect(text, 254, "type=c")
    expect(text, 0, options="--field type=c --rename A=ok,L=info")


def test_a_nested_field_is_asked_about_by_its_path(expect):
    marks = [{"raft": word, "trace": number} for number, word in enumerate("AXAA")]
    text = write_operations(mark("write 1,write 2,read 2,read 2", marks, "meta"))
    expect(text, 254, "type=meta.raft")
    expect(text, 1, options="--field type=meta.raft --rename A=ok,X=fail")
    expect(text, 0, options="--ignore meta.raft")
    expect(text, 0, options="--ignore meta")


def test_two_fields_may_excuse_a_violation_only_together(expect):
    rows = ["write,1,,", "write,2,x,", "write,3,,y", "read,1,,", "read,2,,", "read,3,,"]
    expect(table("f,value,c,d", *rows), 254, "type=c")
    expect(table("f,value,c,d", *rows), 1, options="--ignore c")


def test_a_transaction_that_may_have_failed_was_read(expect):
    steps = [["append", 1, 1]], [["append", 1, 2]], [["r", 1, [1, 2]]]
    text = write_operations({"f": "txn", "value": value, "c": word} for value, word in zip(steps, "AXA", strict=True))
    expect(text, 254, "type=c")
    expect(text, 1, options="--field type=c --rename A=ok,X=fail")


def test_a_second_check_that_is_too_hard_leaves_the_question(expect, monkeypatch):
    text = table("f,value,c", "write,1,A", "write,1,X", "write,2,A", "write,2,A", "read,1,A", "read,9,A")
    expect(text, 1, options="--engine reference")
    monkeypatch.setattr(recheck, "STEPS", 1)
    monkeypatch.setattr(recheck, "STEPS_PER_OPERATION", 0)
    expect(text, 254, "type=c", "--engine reference")


def test_a_history_without_reads_gives_no_reason_to_doubt_a_valid_verdict(expect):
    expect(table("f,region", "acquire,eu", "release,eu", "acquire,us", "release,eu"), 0)


def test_a_status_that_cannot_be_renamed_gets_other_advice(expect):
    assert "--rename" not in expect(table("f,value,status", 'write,1,"no, sorry"'), 254).stderr


def test_all_unknown_statuses_are_named_at_once(expect):
    text = table("f,value,status", "write,1,KEPT", "write,2,DROPPED", "write,3,LIMBO", "read,1,KEPT")
    expect(text, 254, "KEPT=OUTCOME,DROPPED=OUTCOME,LIMBO=OUTCOME")


@pytest.mark.parametrize("options", ["", "--model register"])
def test_a_reply_with_nested_fields_is_not_blamed_on_the_model(expect, options):
    replies = [{"raft": "A"}, {"raft": "L"}, {"raft": "A", "got": 1}]
    text = write_operations(mark("write 1,write 2,read 0", replies, "reply"))
    expect(text, 254, "--field type=reply.NAME", options)
    expect(text, 0, options=f"{options} --field type=reply.raft --field result=reply.got --rename A=ok,L=info")


def simulate(random, length=60):
    """Return the operations of a correct register, and a last write that is read."""
    operations = [{"f": "write", "value": 1}]
    state = 1
    for number in range(2, length):
        f = random.choice(["read", "read", "write", "write", "delete"])
        state = {"read": state, "write": number, "delete": None}[f]
        operations.append({"f": f, "value": state})
    return [*operations, {"f": "write", "value": length}, {"f": "read", "value": length}]


HARMLESS = {
    "region": lambda op, number, random: random.choice(["eu", "us"]),
    "request": lambda op, number, random: f"r{number}",
    "method": lambda op, number, random: op["f"].upper(),
    "size": lambda op, number, random: random.randrange(1000) if op["f"] == "write" else None,
    "term": lambda op, number, random: number // 10,
    "retries": lambda op, number, random: 0 if op["f"] == "read" else random.randrange(2),
}


@pytest.mark.integration
@seeded
@given(st.integers(), writers, st.sets(st.sampled_from([*HARMLESS])))
def test_usual_details_of_a_log_are_not_asked_about(expect, seed, write, names):
    random = Random(seed)
    operations = [
        op | {name: HARMLESS[name](op, number, random) for name in sorted(names)}
        for number, op in enumerate(simulate(random))
    ]
    expect(write(operations), 0)
    expect(write([*operations, operations[-1] | {"value": 1}]), 1)


@pytest.mark.integration
@seeded
@given(
    st.integers(),
    writers,
    st.lists(st.sampled_from([None, "A", "B", "C", 3]), min_size=2, unique=True),
)
def test_failed_writes_in_any_words_give_no_wrong_verdict(expect, seed, write, words):
    random = Random(seed)
    success, *failures = words
    operations = []
    for number, op in enumerate(simulate(random)):
        if op["f"] == "read":  # of the state from before a failed write
            operations.append({"f": "write", "value": 1000 + number, "c": random.choice(failures)})
        operations.append(op | {"c": success})
    expect(write(operations), 254, "=c")

    operations = [op | {"c": success} for op in simulate(random)]
    operations[-2]["c"] = random.choice(failures)
    expect(write(operations), 254, "=c")
