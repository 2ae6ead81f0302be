"""Files as other people's programs write them get the right verdict, or a question that says what to do."""

import json
from collections.abc import Callable
from itertools import permutations
from pathlib import Path
from random import Random

import pytest

from splitbrain.checkers import History, Operation, check, formats, models
from splitbrain.checkers.history.timestamps import parse_timestamp
from splitbrain.checkers.inference.initial import candidate_initial_values
from support.oracles.checker_oracle import is_linearizable, register_history

Expect = Callable[..., None]


def line(**fields: object) -> str:
    return json.dumps(fields) + "\n"


def op(f, value=None, reply=None, *, key=None, process=0, at=(None, None), end="ok", **more) -> str:
    both = {"process": process, "f": f, "key": key}
    return line(time=at[0], type="invoke", value=value, **both) + line(
        time=at[1], type=end, value=reply, **both, **more
    )


def edn(f: str, value: object = "nil", reply: object = None, more: str = "", end: str = "ok") -> str:
    event = "{{:process 0, :f :{}, :type :{}, :value {} {}}}\n".format
    return event(f, "invoke", value, "") + event(f, end, value if reply is None else reply, more)


@pytest.mark.parametrize(("seen", "code"), [(1, 0), (2, 1)])
@pytest.mark.parametrize(("write", "read"), [("write", "read"), ("commit", "query"), ("txn", "read")])
def test_transactions_have_any_name(expect: Expect, write: str, read: str, seen: int, code: int) -> None:
    for keyed in ("{}", "[9 {}]"):
        values = map(keyed.format, ("[[:w 1 1] [:w 2 1]]", "[[:r 1 nil] [:r 2 nil]]", f"[[:r 1 1] [:r 2 {seen}]]"))
        expect(edn(write, next(values)) + edn(read, *values), code, "multi-register")


@pytest.mark.parametrize("name", ["result", "got"])
def test_an_answer_in_another_field_is_asked_about(expect: Expect, name: str) -> None:
    text = op("write", 3, **{name: None}) * 3 + op("read", **{name: 3})
    expect(text, 254, f"--field result={name}")
    expect(text, 0, "valid", f"--field result={name}")
    expect(text, 1, f'ignored "{name}"', "--field result=value")
    expect(op("read", **{name: 3}) + op("write", 4), 254, name)
    expect(edn("write", 3) + edn("read", more=f":{name} 3"), 254, name)
    expect(edn("write", 3) + edn("read", more=f":{name} 3"), 0, options=f"--field result={name}")


def test_other_fields_that_may_matter_are_asked_about(expect: Expect) -> None:
    expect(op("write", arg=1) + op("read"), 254, "--field value=arg")
    expect(op("acquire", "a", "a", token=3), 254, "--field result=token")
    expect(op("write", 1, k="a") + op("write", 2, k="b") + op("read", None, 1, k="a"), 254, "--field key=k")
    refused = op("write", 1, success=True) + op("cas", [5, 6], success=False) + op("read", None, 1, success=True)
    expect(refused, 254, "--field result=success")
    expect(refused, 0, options="--field result=success")
    expect(refused, 254, "no operation has a field of that name", "--field result=sucess")
    expect(refused, 254, "expected STANDARD=NAME", "--field success")


def test_ignored_fields_and_lines_are_named(expect: Expect) -> None:
    expect(op("write", 1, latency_ms=3) + op("read", node="n1"), 1, 'fields: ignored "latency_ms", "node"')
    expect(edn("write", 1, more=':node "n1", :version "3.5"') * 2, 0, 'ignored "node", "version')
    expect("".join(op("write", 1, **{f'"{n}' if n % 2 else f"x{n}": n}) for n in range(99)), 0, 'ignored "x0"')
    expect(line(phase="load", start=1) + op("write", 1) + line(type="info", f="heal"), 0, "skipped 2 lines")
    expect("{:phase :load}\n" + edn("write", 1) + "{:type :info, :f :heal}\n", 0, "skipped 2 lines")
    expect(op("write", 1) + line(type="ok", f="read"), 254, "h:3: not an event: it has no process")
    expect(op("write", 1, at=("Jul 1", "Jul 2")).replace("time", "ts"), 0, 'ignored "ts"')
    expect(line(type=["ok"], process=0, f="read"), 254, "expected one of invoke")
    expect(line(phase="load"), 254, "nor is any other line")
    expect((op("write", 1) + op("read", None, 2)).replace("process", "client_id").replace('"f"', '"op"'), 1, "as f")


def test_a_read_may_name_its_key(expect: Expect) -> None:
    writes = op("write", ["a", 1], ["a", 1]) + op("write", ["b", 2], ["b", 2])
    expect(writes + op("read", ["a"], ["a", 1]), 0, "2 keys")
    expect(writes + op("read", ["a"], ["a", None]), 1, "Key a")
    expect(writes + op("read", "a", ["a", 1]), 254, 'read has the argument "a"')
    expect(writes + op("read", ["a"], 1), 254)


@pytest.mark.parametrize(("version", "code"), [(7, 0), (1, 1)])
def test_versions_count_wherever_they_are(expect: Expect, version: int, code: int) -> None:
    steps = [("write", 3, 1), ("write", 3, 7), ("read", "nil", version)]
    expect("".join(edn(f, value, 3, f":version {its}") for f, value, its in steps), code)
    expect("".join(edn(f, f"[nil {value}]", f"[{its} 3]") for f, value, its in steps), code)
    expect("".join(edn(f, value, f"[{its} 3]") for f, value, its in steps), code)
    for options in ("", "--keyed yes"):
        expect("".join(edn(f, f"[5 [nil {value}]]", f"[5 [{its} 3]]") for f, value, its in steps), code, "", options)
    expect(op("write", 3, version="7") + op("read", None, 3, version=str(version)), code)


@pytest.mark.parametrize(
    "token", [str, lambda n: {"token": n, "ttl": 5}, lambda n: {"fence": str(n)}, lambda n: [True, n]]
)
def test_fencing_tokens_count_in_any_form(expect: Expect, token: Callable[[int], object]) -> None:
    for second, code in ((10, 0), (8, 1)):
        expect(op("acquire", "a", token(9)) + op("release", "a") + op("acquire", "b", token(second)), code, "fenced")
    expect(op("acquire", "a", "t-9"), 254, "expected a fencing token", "--model fenced-lock")


def test_joined_logs_are_ordered_by_time(expect: Expect) -> None:
    logs = [op("write", 1, at=(0, 1)), op("write", 2, process=1, at=(2, 3)), op("read", None, 1, process=2, at=(4, 5))]
    for joined in permutations(logs):
        expect("".join(joined), 1, "a stale read")
    expect(logs[0] + logs[2] + logs[1], 0, options="--order file")
    expect(op("write", 1), 254, "h:1: no time", "--order time")


@pytest.mark.parametrize("name", ["wall_clock", "monotonic_ns", "unixMillis", "logged_at", "epoch_ms", "event_time"])
def test_joined_logs_are_ordered_by_a_time_of_another_name(expect: Expect, name: str) -> None:
    joined = op("read", process=1, at=(4, 5)) + op("write", 1, at=(0, 1))
    expect(joined.replace('"time"', f'"{name}"'), 1, f'read "{name}" as time')
    expect(joined.replace('"time"', f'"{name}": 0, "ts"'), 1, 'read "ts" as time')


@pytest.mark.parametrize("name", ["epoch", "clock", "lamport_time", "elapsed_ms"])
def test_other_numbers_are_not_taken_for_times(expect: Expect, name: str) -> None:
    lines = op("read", process=1, at=(4, 5)) + op("write", 1, at=(0, 1))
    expect(lines.replace('"time"', f'"{name}"'), 0, f'ignored "{name}"')


def test_lines_and_times_that_lead_to_different_verdicts_are_asked_about(expect: Expect) -> None:
    write = op("write", 1, at=(0, 5))
    expect(write + op("read", process=1, at=(1, 6)), 254, "invalid in the order of lines, but valid")
    expect(write + op("read", process=1, at=(1, 6)), 0, options="--order time")
    expect(write + op("read", None, 2, process=1, at=(1, 6)), 1)
    expect(write + op("read", None, 1, at=(8, 9)) + op("write", 2, at=(6, 7)), 254, "h: valid in the order of lines")


def test_operations_precede_each_other_as_their_times_say(tmp_path: Path) -> None:
    for random in map(Random, range(100)):
        rows = []
        for process in range(3):
            times = sorted(random.choices(range(9), k=6))
            rows += [line(client=process, op="read", start=times[n], end=times[n + 1]) for n in (0, 2, 4)]
        (tmp_path / "h").write_text("".join(random.sample(rows, len(rows))))
        for one, other in permutations(formats.read(tmp_path / "h"), 2):
            assert one.call_rank < one.return_rank
            if one.process != other.process or one.return_time != other.call_time:
                assert (one.return_rank < other.call_rank) == (one.return_time < other.call_time)


ROWS = {
    "a stale read": ("0,write,1,0,10,ok\n1,read,,20,30,ok", 1),
    "in any order": ("1,read,1,20,30,ok\n0,write,1,0,10,OK", 0),
    "two that touch": ("0,write,1,0,10,ok\n1,read,,10,30,ok", 0),
    "of one client": ("0,write,1,0,10,ok\n0,read,,10,30,ok", 1),
    "no end": ("0,write,1,0,,\n1,read,,20,30,\n1,read,1,40,50,", 0),
    "a timeout": ("0,write,1,0,5,timeout\n1,read,,20,30,ok\n1,read,1,40,50,ok", 0),
    "a failure": ("0,write,1,0,5,fail\n1,read,1,20,30,ok", 1),
    "an unknown word": ("0,write,1,0,5,perhaps", 254),
    "an end before the start": ("0,write,1,9,5,ok", 254),
}


@pytest.mark.parametrize("case", ROWS)
def test_a_line_for_each_operation(expect: Expect, case: str) -> None:
    (rows, code), header = ROWS[case], "Client,op,value,start_ns,End Time,status"
    for delimiter in ",;\t":
        expect(f"A title\n{header}\r\n{rows}\n\n".replace(",", delimiter), code)
    cells = [[int(cell) if cell.isdigit() else cell or None for cell in row.split(",")] for row in rows.split()]
    records = [dict(zip(header.split(","), row, strict=True)) for row in cells]
    expect("".join(line(**record) for record in records), code)
    expect(json.dumps(records), code)


def test_more_tables(expect: Expect) -> None:
    expect('f,input,output,call,return\nwrite,1,,0,1\ncas,"[2,3]",False,2,3\nread,,1,4,5\n', 0)
    expect("type,process,f,value\ninvoke,0,write,1\nok,0,write,1\ninvoke,0,read,\nok,0,read,2\n", 1)
    expect("f,value,start,end\ncas,[2,3],0,1\n", 254, "h:2: 5 cells under a header of 4")
    expect("process,f,value,start,end\n0.0,ADD,1.0,0,1\n1.0,Read,1.0,2,3\n", 0, "counter")
    expect("f,value,start,took\nwrite,1,0,1\n", 254, "--field end=NAME")


@pytest.mark.parametrize(
    "time", [lambda ms: ms / 1000 or 0, lambda ms: 1.7e9 + ms / 1000, "2026-07-01T10:00:00.{:03}Z".format]
)
def test_times_are_shown_whatever_their_form(expect: Expect, time: Callable[[int], object]) -> None:
    expect(op("write", 1, at=(time(0), time(50))) + op("read", at=(time(201), time(252))), 1, "201.000 .. 252.000")


def test_dates_keep_their_zones_and_nanoseconds() -> None:
    assert (
        parse_timestamp("1970-01-01T02:00:01.000000007+02:00")
        == parse_timestamp("1970-01-01 00:00:01,000000007")
        == 10**9 + 7
    )
    assert parse_timestamp("1970-13-01T00:00:00Z") is None


def test_nan_is_no_time_and_no_value(expect: Expect) -> None:
    expect(op("write", 1, at=(float("nan"), float("-inf"))), 0)
    expect(op("write", float("nan")), 254, "NaN")


def test_balances_may_have_cents(expect: Expect) -> None:
    first = op("read", None, [0.1, 0.2]) + op("transfer", [0, 1, 0.1])
    expect(first + op("read", None, [0.3 - 0.1 - 0.2, 0.1 + 0.2]), 0)
    expect(first + op("read", None, [0, 0.29]), 1, "a total of 0.29, but process 0 found 0.3")
    expect(first + op("read", None, [0, 1 / 3]), 254, "record whole cents")
    expect(first + op("read", None, [0, "0.30"]), 254, "must be a number")
    expect(
        edn("read", reply="{0 1.50M, 1 1}") + edn("transfer") + edn("read", reply="{0 2.5, 1 0}"), 0, "", "--init 2.5"
    )


def test_a_queue_may_promise_no_order(expect: Expect) -> None:
    puts = edn("enqueue", 1) + edn("enqueue", 2)
    expect(puts + edn("dequeue", reply=2), 254, "valid as an unordered-queue")
    expect(puts + edn("dequeue", reply=2), 1, options="--model queue")
    expect(puts + edn("dequeue", reply=2) * 2, 1, "twice")
    expect(op("enqueue", 1) + op("enqueue", 2) + op("dequeue", None, 2), 1, "--model unordered-queue")


@pytest.mark.parametrize(
    ("got", "codes"),
    [("[1 2]", (0, 0)), ("[2 1]", (1, 0)), ("[1]", (1, 1)), ("[1 2 2]", (1, 1)), (":done", (254, 254))],
)
def test_a_drain_takes_all_that_is_left(expect: Expect, got: str, codes: tuple[int, int]) -> None:
    for model, code in zip(("queue", "unordered-queue"), codes, strict=True):
        expect(edn("enqueue", 1) + edn("enqueue", 2) + edn("drain", reply=got), code, options=f"--model {model}")


def test_drains_overlap_and_crash(expect: Expect) -> None:
    puts = "".join(op("enqueue", n, at=(n, n)) for n in range(3))
    for got, code in (([0, 2], 0), ([2, 0], 254), ([0], 1)):
        drains = op("drain", None, got, at=(5, 8)) + op("drain", None, [1], process=1, at=(6, 9))
        expect(puts + drains, code, options="--order time")
    expect(puts + op("drain", end="info") + op("drain", None, [2], process=1), 0)
    expect(puts + op("drain", end="fail") + op("drain", None, [2], process=1), 1)


@pytest.mark.parametrize(("write", "read"), [("put", "get"), ("write", "read")])
def test_a_deleted_key_is_missing(expect: Expect, write: str, read: str) -> None:
    expect(op(write, 1) + op("delete", None, 1) + op(read), 0)
    expect(op(write, 1) + op("delete") + op(read, None, 1), 1, "after process 0 deleted it")
    expect(op(write, 1) + op("del", end="info") + op(read, None, 1, process=1) + op(read, process=1), 0)


def test_data_may_be_older_than_the_history(expect: Expect) -> None:
    text = op("read", None, 5, key="a") + op("read", None, 8, key=2) + op("write", 6, key="a")
    expect(text, 1, "--init unknown")
    expect(text, 0, "2 keys", "--init unknown --explain")
    expect(text, 0, options='--init {"a":5,"2":8}')
    expect(text, 1, options='--init {"a":5}')
    expect(text + op("read", None, 5, key="a"), 1, "a stale read", "--init unknown")
    expect(text + op("read", None, 9, key=2), 1, options="--init unknown")
    for got, code in (("oldxy", 0), ("oldyx", 1)):
        expect(op("append", "x") + op("append", "y") + op("get", None, got), code, options="--init unknown")
    expect(op("push", 1), 254, "give stack its initial value", "--init unknown")


@pytest.mark.integration
def test_no_initial_value_is_better_than_those_that_are_tried() -> None:
    def fits(history: History, initial: object) -> bool:
        model = models.cas_register(initial)
        return is_linearizable([one for one in history if model.is_relevant(one)], model)

    for random in map(Random, range(300)):
        history = register_history(random, 7, unique=False, blind_cas=True).part(range(2, 7))
        assert any(fits(history, one) for one in candidate_initial_values(history)) >= any(
            fits(history, one) for one in range(8)
        )


MISTYPED = {
    "register": (("write", 1), ("read", "1"), "1 was written as a number and read as a string"),
    "cas-register": (("write", 1), ("read", {"value": 1}), "is a map, unlike all written values"),
    "kv": (("put", 1), ("get", "1"), "read as a string"),
    "queue": (("enqueue", "1"), ("dequeue", 1), "written as a string and read as a number"),
    "set": (("add", 1), ("read", ["1"]), "read as a string"),
    "counter": (("add", 1), ("read", "1"), "where model counter has a number"),
    "bank": (("transfer", [0, 1, 5]), ("read", "timeout"), "where model bank has a map"),
    "multi-register": (("write", {"x": 1}), ("read", {"x": "1"}), "read as a string"),
}


@pytest.mark.parametrize("model", MISTYPED)
def test_a_reply_of_another_type_is_no_verdict(expect: Expect, model: str) -> None:
    (update, value), (query, result), said = MISTYPED[model]
    expect(op(update, value) + op(query, None, result), 254, said, f"--model {model}")
    operations = [
        Operation(f=update, value=value, call_time=0, return_time=1),
        Operation(f=query, result=result, call_time=2, return_time=3),
    ]
    assert check(operations, model).verdict == "unknown"


def test_such_a_reply_hides_no_violation_of_another_key(expect: Expect) -> None:
    expect(op("read", None, "1", key="a") + op("write", 1, key="b") + op("read", key="b"), 1, "Key b")


def test_a_verdict_that_rests_on_nil_names_the_option(expect: Expect) -> None:
    for text in (edn("write", 1) + edn("read"), edn("txn", "[[:w 1 1]]") + edn("txn", "[[:r 1 nil]]")):
        expect(text, 1, "--nil-read unknown")
        expect(text, 0, options="--nil-read unknown")


def _second_write_unseen(column: str, usual: str, second: str) -> str:
    return f"process,f,value,start,end,{column}\n0,write,1,1,2,{usual}\n0,write,2,3,4,{second}\n1,read,1,5,6,{usual}\n"


@pytest.mark.parametrize(
    ("role", "name", "usual", "second"),
    [
        ("type", "state", "ok", "timeout"),
        ("type", "committed", "true", "false"),
        ("error", "exception", "", "Reset"),
        ("error", "timeout", "false", "true"),
    ],
)
def test_an_ignored_sign_of_failure_is_asked_about(
    expect: Expect, role: str, name: str, usual: str, second: str
) -> None:
    text = _second_write_unseen(name, usual, second)
    expect(text, 254, f"--field {role}={name}")
    expect(text, 0, options=f"--field {role}={name}")
    expect(text, 1, options=f"--field {role}={role}")
    expect(_second_write_unseen(name, usual, usual), 1)


@pytest.mark.parametrize("name", ["http_status", "statusCode", "code"])
def test_a_status_of_http_says_what_happened(expect: Expect, name: str) -> None:
    text = _second_write_unseen(name, "200", "503")
    expect(text, 254, f"--field type={name}")
    expect(text, 0, options=f"--field type={name}")
    expect(_second_write_unseen(name, "200", "204"), 1, options=f"--field type={name}")
    expect(_second_write_unseen(name, "200", "409"), 254, "409; expected ok, fail", f"--field type={name}")


@pytest.mark.parametrize("none", ["<nil>", "None", "-", "OK"])
def test_an_error_that_says_none_hides_no_operation(expect: Expect, none: str) -> None:
    expect(_second_write_unseen("err", none, none), 1)
    expect(_second_write_unseen("err", none, "reset"), 0)
    expect(line(f="write", value=1, start=1, end=2, error="") + line(f="read", start=3, end=4, error=none), 1)


@pytest.mark.parametrize(
    ("column", "usual", "missing"),
    [
        ("error", "", "etcd: key not found"),
        ("error", "", "NoSuchKey"),
        ("error", "", "redis: nil"),
        ("status", 200, 404),
    ],
)
def test_a_key_that_was_not_found_may_have_been_lost(expect: Expect, column: str, usual: str, missing: str) -> None:
    text = f"f,value,start,end,{column}\nput,a,3,4,{usual}\nget,,{{}},{{}}\n".format
    expect(text("1,2", missing), 0)
    expect(text("5,6", missing), 254, "h:3: invalid if a read that found no key has returned null")
    expect(text("5,6", missing), 1, options="--field error=error")
    expect(text("5,6", "leader not found" if column == "error" else 503), 0)


@pytest.mark.parametrize("name", ["queue", "topic", "queue_name", "name"])
def test_a_column_that_names_the_object_is_asked_about(expect: Expect, name: str) -> None:
    text = f"f,{name},value,start,end\nenqueue,a,1,1,2\nenqueue,b,2,3,4\ndequeue,b,2,5,6\n"
    expect(text, 254, f"--field key={name}")
    expect(text, 0, options=f"--field key={name}")
    expect(text, 1, options="--field key=key")


@pytest.mark.parametrize("reply", [None, True, "a"])
def test_a_fenced_lock_is_not_valid_because_its_tokens_were_ignored(expect: Expect, reply: object) -> None:
    text = op("acquire", "a", reply, epoch=34) + op("acquire", "a", reply, epoch=33)
    expect(text, 254, "--field result=epoch", "--model fenced-lock")
    expect(text, 1, options="--model fenced-lock --field result=epoch")
    expect(text, 0, options="--model fenced-lock --field result=value")
    expect(op("acquire", "a", 1, epoch=34) + op("acquire", "a", 2, epoch=33), 0)
    expect(op("acquire", "a", reply, latency_ms=3), 0, options="--model fenced-lock")


@pytest.mark.parametrize(
    ("yes", "no"),
    [("done", "conflict"), ("OK", None), ([True, 2], [False, 2]), ({"succeeded": True}, {"succeeded": False})],
)
def test_a_reply_that_may_be_a_refusal_is_asked_about(expect: Expect, yes: object, no: object) -> None:
    before = op("write", 1) + op("cas", [1, 2], yes)
    expect(before + op("cas", [5, 6], no), 254, "invalid if that means success")
    expect(before + op("cas", [5, 6], no), 1, options="--model cas-register")
    expect(before + op("cas", [5, 6], yes), 1)


def test_a_value_that_sounds_like_a_refusal_is_none(expect: Expect) -> None:
    expect(op("write", "busy", "busy") + op("cas", ["no", "failed"], "failed"), 1)
    expect(op("acquire", "a", "granted") + op("acquire", "b", "busy"), 254, 'acquire returned "busy"')


def test_a_failure_without_an_end_is_not_taken_for_an_unknown_outcome(expect: Expect) -> None:
    text = "process,f,value,status,start,end\n0,write,1,{},1,{}\n1,read,1,ok,3,4\n".format
    expect(text("fail", ""), 254, "h:2: it failed but has no end")
    expect(text("fail", 2), 1)
    expect(text("info", ""), 0)


def test_a_blank_status_among_stated_ones_is_asked_about(expect: Expect) -> None:
    expect(_second_write_unseen("status", "ok", ""), 254, 'h:3: no "status"')
    expect(_second_write_unseen("status", "ok", ""), 1, options="--field type=status")
    expect(_second_write_unseen("status", "", ""), 1)


def test_an_empty_column_of_results_does_not_hide_what_was_read(expect: Expect) -> None:
    text = "process,f,value,result,start,end\n0,write,1,,1,9\n1,read,7,,3,4\n"
    expect(text, 254, "--field result=value")
    expect(text, 1, options="--field result=value")
    expect(text, 0, options="--field result=result")


@pytest.mark.parametrize(("one", "other", "code"), [("1.1", "1.10", 0), ("0e12", "0e34", 0), ("1", "1.0", 254)])
def test_keys_that_look_like_fractions_stay_apart(expect: Expect, one: str, other: str, code: int) -> None:
    expect(_second_write_unseen("key", one, other), code)


def test_start_and_end_have_one_unit(expect: Expect) -> None:
    rows = "\nwrite,1,1,2000000\nread,,3,4000000\n"
    for names in ("start_ms,end_ns", "startTimeUs,End (ns)", "begin_s,endms"):
        expect(f"f,value,{names}{rows}", 254, "different units")
    expect(f"f,value,start_ts,end_ns{rows}", 0)


@pytest.mark.parametrize("model", ["queue", "unordered-queue"])
def test_a_drain_finds_nothing_only_after_its_values(expect: Expect, model: str) -> None:
    puts = op("enqueue", 1, at=(1, 2)) + op("enqueue", 2, at=(3, 4))
    for got, code in (([], 0), ([1], 0), ([1, 2], 0), ([2], 1 if model == "queue" else 254)):
        expect(puts + op("drain", None, got, process=1, at=(0, 9)), code, options=f"--order time --model {model}")


def test_every_process_keeps_its_order_at_equal_times(expect: Expect) -> None:
    writes = "process,f,key,value,start,end\n0,write,x,1,0,5\n1,write,y,1,0,5\n"
    for first, second, code in (
        ("x,1", "y,1", 0),
        ("x,1", "y,", 1),
        ("x,", "y,1", 1),
        ("y,", "x,1", 0),
        ("y,1", "x,", 0),
    ):
        expect(f"{writes}0,read,{first},5,9\n1,read,{second},5,9\n", code)
    expect(f"{writes}0,read,y,,5,9\n1,read,x,,5,9\n", 254, "finer times")
    expect("process,f,value,start,end\n0,read,1,0,5\n0,write,1,5,\n", 1)


@pytest.mark.parametrize("level", ["strict-serializable", "strong-session-serializable", "serializable"])
def test_every_session_keeps_its_order_at_equal_times(expect: Expect, level: str) -> None:
    for seen in ([1], []):
        text = "".join(
            line(process=key, f="txn", value=[["append", key, 1]], start=0, end=5)
            + line(process=key, f="txn", value=[["r", key, value]], start=5, end=9)
            for key, value in enumerate(([1], seen))
        )
        expect(text, 0 if seen or level == "serializable" else 1, options=f"--isolation {level}")


@pytest.mark.slow
def test_a_repeated_name_is_found_in_a_very_wide_header(expect: Expect) -> None:
    names = ",".join(f"c{number}" for number in range(400_000))  # comparing all pairs would outlast the test's timeout
    expect(f"process,f,value,start,end,{names},c7\n0,write,1,1,2\n", 254, "two columns are called 'c7'", "--format csv")
