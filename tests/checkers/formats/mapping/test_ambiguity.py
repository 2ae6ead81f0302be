"""If a verdict depends on something that the file does not say, the command asks. Its advice settles the matter."""

import json
import os
import subprocess
import sys
from itertools import permutations
from random import Random

import pytest

from splitbrain.checkers import Operation, check, models
from splitbrain.checkers.budget import BudgetExceededError
from splitbrain.checkers.formats import files
from splitbrain.checkers.history import History
from splitbrain.checkers.inference import results
from splitbrain.checkers.inference.updates import apply_meanings
from support.processes.check_command import run
from support.samples.tables import table

RESULTS = {  # the rows that fit the meaning, and the result of the last one that does not
    ("write", "previous"): (["write,1,", "write,2,1", "write,3,2"], "1"),
    ("put", "previous"): (["put,x,", "get,,x", "put,y,x", "put,z,y"], "x"),
    ("append", "previous"): (["put,x,", "append,y,x", "append,z,xy"], "x"),
    ("append", "current"): (["put,x,", "append,y,xy", "append,z,xyz"], "xy"),
    ("append", "size"): (["put,x,", "append,yy,3", "append,z,4"], "3"),
    ("cas", "previous"): (["write,3,", 'cas,"[3,6]",3'], "4"),
    ("add", "current"): (["add,1,1", "read,,1", "add,1,2"], "1"),
    ("add", "absent"): (["add,a,true", "contains,a,true", "add,a,false", "add,b,true"], "false"),
    ("remove", "present"): (["add,a,", "remove,b,false", "remove,a,true"], "false"),
    ("delete", "present"): (["put,x,", "delete,,true", "delete,,false", "put,y,", "delete,,true"], "false"),
    ("delete", "previous"): (["write,4,", "write,5,", "delete,,5"], "4"),
    ("push", "size"): (["push,7,1", "push,8,2", "pop,,8", "push,9,2"], "3"),
}


@pytest.mark.parametrize(("f", "meaning"), RESULTS)
def test_the_result_of_an_update_is_checked_or_asked_about(expect, f, meaning):
    rows, wrong = RESULTS[f, meaning]
    right = table("f,value,result", *rows)
    expect(right, 0, f"{f} was checked to return")
    expect(right, 0, options=f"--result {f}={meaning}")
    spoiled = table("f,value,result", *rows[:-1], f"{rows[-1].rpartition(',')[0]},{wrong}")
    assert meaning in expect(spoiled, 254, f"--result {f}=MEANING").stderr
    expect(spoiled, 1, options=f"--result {f}={meaning}")
    expect(spoiled, 0, options=f"--result {f}=ignore")


@pytest.mark.parametrize("result", ["", "OK", "true", "0", "1", "200", "STORED", "{}"])
def test_an_acknowledgement_is_no_result(expect, result):
    assert "checked to" not in expect(table("f,value,result", f"write,1,{result}", f"write,2,{result}"), 0).stdout


@pytest.mark.parametrize(
    ("rows", "option"),
    [
        (["write,1,", 'cas,"[5,6]",1', "read,,1"], "cas=previous"),
        (["add,2,0", "add,2,2", "read,,4"], "add=previous"),
    ],
)
def test_no_alarm_rests_on_the_usual_meaning_of_a_result(expect, rows, option):
    text = table("f,value,result", *rows)
    expect(text, 254, option.partition("=")[2])
    expect(text, 0, options=f"--result {option}")


def test_false_is_a_refusal_unless_stated_otherwise(expect):
    text = table("f,value,result", "put,x,true", "put,y,false", "get,,y")
    expect(text, 1, "use --result put=absent")
    expect(text, 0, options="--result put=absent")


def test_refusals_in_words_are_checked(expect):
    expect(table("f,value,result", "write,1,OK", "write,2,conflict", "write,3,OK", "read,,3"), 0, "whether it took")
    seen = table("f,value,result", "write,1,OK", "write,2,conflict", "read,,2")
    expect(seen, 254, "--result write=")
    expect(seen, 1, options="--result write=status")


def test_results_that_no_model_can_check_must_be_ignored_explicitly(expect):
    transfer = '"{""from"":0,""to"":1,""amount"":1}"'
    text = table("f,value,result", f"transfer,{transfer},7", f"transfer,{transfer},6", 'read,,"{""0"":1,""1"":2}"')
    expect(text, 254, "one of ignore")
    expect(text, 0, options="--result transfer=ignore")
    expect(text, 254, "for model bank, expected one of ignore", "--result transfer=previous")


@pytest.mark.integration
def test_swaps_agree_with_brute_force():
    def is_legal(order):
        state = None
        for position, op in enumerate(order):
            if op.result != state or any(later.return_time < op.call_time for later in order[position:]):
                return False
            state = op.value[1] if op.f == "cas" and op.value[0] == state else op.value if op.f == "write" else state
        return True

    random, verdicts = Random(1), set()
    for _ in range(200):
        operations = []
        for f in random.choices(["read", "write", "cas"], k=4):
            start, pair = random.randrange(6), (random.choice([None, 1, 2]), random.choice([1, 2]))
            value = {"read": None, "write": pair[1], "cas": pair}[f]
            result = random.choice([None, None, 1, 2])
            operations.append(Operation(f=f, value=value, result=result, call_time=start, return_time=start + 4))
        meanings = {"write": "previous", "cas": "previous"}
        verdict = check(*apply_meanings(History.of_operations(operations), models.cas_register(), meanings)).verdict
        assert (verdict == "valid") == any(map(is_legal, permutations(operations))), operations
        verdicts.add(verdict)
    assert verdicts == {"valid", "invalid"}


TWO_OBJECTS = "write,{0},1", "write,{1},2", "read,{0},1"


@pytest.mark.parametrize("name", ["id", "tenant", "x y"])
def test_an_ignored_field_is_tried_as_the_key(expect, name):
    text = table(f"f,{name},value", *(row.format("a", "b") for row in TWO_OBJECTS))
    expect(text, 254, "as the key")
    expect(text, 0, options=f"--field 'key={name}'")
    expect(text, 1, f'Ignored the field "{name}".', f"--ignore '{name}'")
    expect(text + "0,90,95,read,b,1\n", 1)


def test_ignored_fields_are_tried_as_parts_of_the_key(expect):
    expect(table("f,key,db,value", *(row.format("k,a", "k,b") for row in TWO_OBJECTS)), 254, "--field key=key,db")
    rows = "write,a,x,1", "write,a,y,2", "write,b,x,3", "read,a,x,1"
    expect(table("f,db,row,value", *rows), 254, "--field key=db,row")


def test_metadata_and_ids_of_requests_are_not_tried(expect):
    for name in ("node", "node_id", "latency_ms"):
        expect(table(f"f,{name},value", *(row.format(1, 2) for row in TWO_OBJECTS)), 1)
    expect(table("f,request_id,value", "write,r1,1", "read,r2,"), 1)


@pytest.mark.integration
def test_a_pipe_is_read_again_from_a_copy(tmp_path, monkeypatch):
    text = table("f,id,value", *(row.format("a", "b") for row in TWO_OBJECTS))
    command = [sys.executable, "-m", "splitbrain", "check", "-"]
    assert "--field key=id" in subprocess.run(command, input=text, text=True, capture_output=True, timeout=60).stderr
    monkeypatch.setattr(files, "MAX_COPIED_BYTES", 10)
    for options, code in (([], 254), (["--ignore", "id"], 1)):
        reader, writer = os.pipe()
        os.write(writer, text.encode())
        os.close(writer)
        ended = run(f"/dev/fd/{reader}", *options)
        os.close(reader)
        assert (ended.exit_code, "save it to a file" in ended.stderr) == (code, code == 254)


def test_the_verdict_names_ignored_fields_and_strict_refuses_them(expect):
    text = table("f,value,node,revision", "write,1,n1,9", "read,1,n2,4")
    assert expect(text, 0).stdout.endswith('; ignored the fields "node", "revision"\n')
    expect(text, 254, "--ignore node,revision", "--strict")
    expect(text, 254, 'the field "revision"', "--strict --ignore node")
    expect(text, 0, options="--strict --ignore node,revision")
    events = [f"{{:type :{kind}, :process 0, :f :write, :value 1}}\n" for kind in ("invoke", "ok")] * 2000
    expect("".join(events) + "{:type :invoke, :process 0, :f :read, :late 1}\n", 254, "h:4001: --strict", "--strict")


@pytest.mark.parametrize("names", [("write", "read"), ("put", "get"), ("enqueue", "dequeue"), ("get", "get")])
def test_a_file_without_values_is_never_valid(expect, names):
    expect(table("f", *names), 2, "no operation has a value")


def test_a_mutex_needs_no_values(expect):
    expect(table("f", "acquire", "release"), 0)


@pytest.mark.parametrize(
    ("times", "code"),
    [
        ("7,7 7,7 7,7", 2),
        ("0,5 0,15 0,25", 2),
        ("1,99 11,99 21,99", 2),
        ("0,100 25,75 30,60", 0),
        ("1,1 1,1 2,2", 0),
        ("7771,7771500 7772,7772500 7773,7773500", 2),
    ],
)
def test_times_that_order_nothing_prove_nothing(expect, times, code):
    rows = zip(("0,write,1", "1,write,2", "2,read,1"), times.split(), strict=True)
    expect("process,f,value,start,end\n" + "".join(f"{row},{time}\n" for row, time in rows), code)


def stale_read(times):
    rows = zip(("write;1", "write;2", "read;1"), times[::2], times[1::2], strict=True)
    return "f;value;start;end\n" + "".join(";".join(row) + "\n" for row in rows)


@pytest.mark.parametrize(
    "template",
    [
        *("0,{}0", "1,00{}", "{}e-3", "{}ms", "0.{}s", "9:00:0{}", "23:59:59,{}", "2026/03/04 10:00:0{}"),
        *("2026-03-04 10:00:0{}.5 +0100 CET m=+0.0123", "2026-03-04 10:00:0{} GMT"),
    ],
)
def test_ordinary_spellings_of_times(expect, template):
    expect(stale_read([template.format(digit) for digit in range(1, 7)]), 1)
    expect(stale_read([template.format(digit) for digit in (1, 4, 2, 3, 5, 6)]), 0)


@pytest.mark.parametrize(
    ("times", "said"),
    [
        ("1 2 2026-03-04T10:00:03Z 2026-03-04T10:00:04Z 5 6", "h:3: a time is a date with a time zone"),
        ("998 999 1,000 1,001 1,002 1,003", "may separate thousands"),
        ("23:59:57 23:59:58 00:00:01 00:00:02 00:00:03 00:00:04", "midnight"),
        ("12:59:57 12:59:58 1:00:01 1:00:02 1:00:03 1:00:04", "12-hour clock"),
    ],
)
def test_times_that_cannot_be_compared_are_refused(expect, times, said):
    expect(stale_read(times.split()), 254, said)


def test_a_missing_time_zone_can_be_given(expect):
    text = stale_read(
        [f"2026-03-04T{time}" for time in ["10:00:01Z", "10:00:02Z", "11:00:03", "11:00:04", "10:00:05Z", "10:00:06Z"]]
    )
    expect(text, 254, "--time-zone")
    expect(text, 0, options="--time-zone UTC")
    expect(text, 1, options="--time-zone +01:00")


@pytest.mark.parametrize(("one", "other"), [("1.1", "1.10"), ("1000", "1e3"), ("1", "1.0"), ("0", "-0")])
def test_cells_that_are_equal_only_as_numbers(expect, one, other):
    text = table("f,value", f"write,{one}", f"write,{other}", f"read,{one}")
    expect(text, 254, "--numbers text")
    expect(text, 0, options="--numbers numeric")
    expect(text, 1, options="--numbers text")
    expect(table("f,value", f"write,{one}", f"write,{other}", f"read,{other}"), 0)


def test_appended_digits_are_strings(expect):
    expect(table("f,value", "put,1", "append,2", "get,12", "append,.50", "get,12.50"), 0)
    expect(table("f,value", "put,1", "append,2", "get,21"), 1)


def test_lines_may_end_in_a_carriage_return(expect):
    expect(table("f,value", "write,1", "write,2", "read,1").replace("\n", "\r"), 1, "(h:4)")
    events = [{"type": kind, "process": 0, "f": "write", "value": 1} for kind in ("invoke", "ok")]
    expect("".join(json.dumps(event) + "\r" for event in events), 0)


@pytest.mark.parametrize("model", ["auto", "set", "counter", "set --consistency eventual"])
def test_a_history_in_which_nothing_completed_is_unknown(expect, model):
    expect(table("f,value,status", "add,1,info", "read,,timeout"), 2, "no operation completed", f"--model {model}")


def test_a_history_without_a_successful_update_gets_a_warning(expect):
    expect(table("f,value,status", "write,1,fail", "read,,ok"), 0, "warning: no update succeeded")
    assert "warning" not in expect(table("f,value,status", "write,1,ok", "read,1,ok"), 0).stdout
    steps = 'txn,"[[""append"",1,1]]",{}', 'txn,"[[""r"",2,[]]]",ok'
    for status in ("ok", "fail"):
        ended = expect(table("f,value,status", steps[0].format(status), steps[1]), 0)
        assert ("no update succeeded" in ended.stdout) == (status == "fail")


def test_keyed_values_are_not_advised_again(expect):
    text = "0\t:invoke\t:read\t[0 nil]\n0\t:ok\t:read\t3\n"
    assert "--keyed yes" not in expect(text, 254, "--keyed no", "--keyed yes").stderr


@pytest.mark.parametrize(
    ("name", "options"),
    [("set", "put=previous"), ("Put", "Put=previous"), ("swap", "swap=previous --rename swap=write")],
)
def test_a_result_may_be_explained_under_any_name_of_its_update(expect, name, options):
    expect(table("f,value,result", f"{name},1,", f"{name},2,1"), 0, options=f"--result {options}")
    expect(table("f,value,result", f"{name},1,", f"{name},2,"), 1, options=f"--result {options}")


@pytest.mark.parametrize("options", ["--result wirte=previous", "--result read=ignore"])
def test_a_result_of_no_update_is_refused(expect, options):
    expect(table("f,value", "write,1", "read,1"), 254, "its updates are write", options)


def test_results_need_a_linearization(expect):
    expect(table("f,value", "add,1", "read,1"), 254, "omit it", "--consistency eventual --result add=current")


def test_a_delete_is_not_taken_for_the_put_whose_results_are_checked(expect):
    expect(table("f,value,result", "put,x,", "delete,,", "put,y,", "put,z,y"), 0, options="--result put=previous")


@pytest.mark.parametrize(("found", "guessed", "stated"), [(1, 0, 0), (9, 254, 1)])
def test_the_value_that_a_failed_cas_found_is_checked(expect, found, guessed, stated):
    text = table("f,value,result,status", "write,1,,ok", f'cas,"[2,3]",{found},fail', 'cas,"[1,4]",,ok')
    expect(text, guessed)
    expect(text, stated, options="--result cas=previous")


@pytest.mark.parametrize(
    ("rows", "option", "code"),
    [
        (["put,x,", "del,,1", "del,,1", "del,,0"], "del=present", 1),
        (["add,5,200", "add,1,200", "read,,6"], "add=ignore", 0),
        (["write,5,", 'cas,"[6,7]",0', "read,,5"], "cas=status", 0),
        (["put,x,", "del,,0", "get,,x", "del,,1"], "del=status", 0),
    ],
)
def test_numbers_that_may_be_statuses_are_asked_about(expect, rows, option, code):
    expect(table("f,value,result", *rows), 254, option.partition("=")[2])
    expect(table("f,value,result", *rows), code, options=f"--result {option}")


def test_increments_that_all_return_the_first_total_are_lost_updates(expect):
    def add(amount):
        event = {"process": 0, "f": "add", "value": amount}
        events = event | {"type": "invoke"}, event | {"type": "ok", "value": 1, "replied": True}
        return "".join(f"{json.dumps(event)}\n" for event in events)

    expect(add(1) + add(1), 1, options="--model counter")
    expect(add(1) + add(5), 254, "--result add=MEANING", "--model counter")


def test_a_constant_that_may_be_a_value_is_reported(expect):
    text = table("f,value,result", "write,5,0", "write,6,0")
    expect(text, 0, "write always returned 0", "--init 0")
    expect(text, 1, options="--init 0 --result write=previous")
    expect(table("f,value,result", "write,5,0", "read,,0"), 1, options="--init 0")


def test_an_update_may_report_an_unknown_initial_value(expect):
    expect(table("f,value,result", "write,1,7", "write,2,1", "read,,2"), 0, "previous value", "--init unknown")
    expect(table("f,value,result", "write,1,7", "write,2,7"), 1, options="--init unknown --result write=previous")
    expect(table("f,value,result", "append,b,ab", "append,c,abc"), 0, "afterwards", "--init unknown")


def test_a_delete_may_return_the_marker_for_a_missing_key(expect):
    text = table("f,value,result", "delete,,-1", "write,1,", "delete,,1")
    expect(text, 0, options="--empty -1 --result delete=previous")


@pytest.mark.parametrize(("previous", "code"), [(1, 0), (9, 254)])
def test_an_ignored_field_named_like_a_result_is_checked(expect, previous, code):
    events = [("invoke", 1, None), ("ok", 1, None), ("invoke", 2, None), ("ok", 2, previous)]
    records = (
        {"type": kind, "process": 0, "f": "write", "value": value, "result": result} for kind, value, result in events
    )
    text = "".join(json.dumps(record) + "\n" for record in records)
    expect(text, code)
    expect(text, 0, options="--ignore result")


def test_a_key_may_be_among_other_ignored_fields(expect):
    rows = "write,a,p,x,1", "write,a,q,y,2", "write,b,p,y,3", "read,a,p,y,1"
    expect(table("f,bucket,znode,zone,value", *rows), 254, "--field key=bucket,znode")


def test_no_alarm_is_raised_if_the_verdict_by_key_is_unknown(expect):
    text = table("f,queue,value", "enqueue,a,1", "enqueue,b,2", "dequeue,b,2", "dequeue,b,")
    expect(text, 254, "but unknown with", "--model total-queue")


def test_a_check_of_results_that_runs_out_of_time_is_unknown(expect, monkeypatch):
    def spend_all(check, verdict):
        raise BudgetExceededError("the time budget is spent")

    monkeypatch.setattr(results, "require_budget", spend_all)
    expect(table("f,value,result", "write,1,", "write,2,1"), 2, "other readings are not ruled out")


def test_numbers_in_lists_may_be_equal_only_as_numbers(expect):
    expect(table("f,value", "write,1.1", 'cas,"[1.10,2]"'), 254, "--numbers text")


@pytest.mark.parametrize("outcome", ["mismatch,,", "MISMATCH,,", ",mismatch,", "fail,mismatch,", ",,MISMATCH"])
@pytest.mark.parametrize(("old", "code"), [(1, 1), (3, 0)])
def test_a_cas_whose_outcome_is_mismatch_is_an_observation(expect, outcome, old, code):
    text = table("f,value,status,result,error", "write,1,ok,,", f'cas,"[{old},2]",{outcome}')
    expect(text, code)
    expect(text, 0, options="--failed-cas ignore")


@pytest.mark.parametrize("options", ["", "--model counter"])
def test_true_acknowledges_an_addition_to_a_counter(expect, options):
    for additions in (["add,2,true", "add,2,true"], ["add,2,true", "add,7,false", "add,2,true"]):
        expect(table("f,value,result", *additions, "read,,4"), 0, options=options)
        expect(table("f,value,result", *additions, "read,,2"), 1, options=options)


@pytest.mark.parametrize(("total", "verdict"), [(2, "valid"), (0, "invalid")])
def test_true_acknowledges_an_addition_in_python(total, verdict):
    add = Operation(f="add", value=2, result=True, call_time=0, return_time=1)
    assert check([add, Operation(f="read", result=total, call_time=2, return_time=3)], "counter").verdict == verdict


@pytest.mark.parametrize(("value", "code"), [(1, 0), (2, 254)])
@pytest.mark.parametrize("order", ["start", "time", "index"])
def test_a_dropped_line_that_may_be_an_early_write_causes_no_alarm(expect, order, value, code):
    def record(process, f, value, start):
        op = {"process": process, "f": f, "value": value}
        events = [op | {"type": "invoke", order: start}, op | {"type": "ok", order: start + 1}]
        return [
            json.dumps(line) for line in (events if order != "start" else [op | {"start": start, "end": start + 1}])
        ]

    lines = [*record(0, "read", value, 5), *record(1, "write", 1, 1), record(1, "write", 2, 3)[0][:-5]]
    outcome = expect("\n".join(lines), code, options="--truncated-tail drop")
    assert (f":{len(lines)}: invalid without this line" in outcome.stderr) == (code == 254)


def test_a_violation_before_a_dropped_event_stands(expect):
    operations = [{"process": 0, "f": "write", "value": 1}, {"process": 0, "f": "read", "value": 2}]
    lines = [json.dumps(op | {"type": kind}) for op in operations for kind in ("invoke", "ok")]
    expect("\n".join([*lines, lines[0][:-5]]), 1, options="--truncated-tail drop")


@pytest.mark.parametrize("error", ["mismatch", "MISMATCH", ":mismatch"])
@pytest.mark.parametrize(("call", "ok", "fail"), [("invoke", "ok", "fail"), ("call", "return", "return")])
@pytest.mark.parametrize(("old", "code"), [(1, 1), (3, 0)])
def test_an_event_may_spell_mismatch_in_any_case(expect, error, call, ok, fail, old, code):
    def cas(old):
        op = {"process": 0, "f": "cas", "value": [old, 2]}
        return [op | {"type": call}, op | {"type": fail, "error": error}]

    write = [{"type": kind, "process": 0, "f": "write", "value": 1} for kind in (call, ok)]
    text = "\n".join(map(json.dumps, [*write, *cas(4), *cas(old)]))  # the second cas takes the fast path
    expect(text, code)
    expect(text, 0, options="--failed-cas ignore")


def log_failed_cas(prefix, old):
    lines = [":invoke\t:write\t1", ":ok\t:write\t1", f":invoke\t:cas\t[{old} 2]", f":fail\t:cas\t[{old} 2]"]
    return "\n".join(f"{prefix} 0\t{line}" for line in lines)


@pytest.mark.parametrize("ending", ["", "\t:mismatch\n", "\t:MISMATCH\n"])
def test_a_failed_cas_in_a_recent_jepsen_log_is_ignored(expect, ending):
    expect(log_failed_cas("INFO\t[jepsen worker 0] jepsen.util:", 1) + ending, 0)


@pytest.mark.parametrize("ending", ["", "\t"])
def test_a_failed_cas_whose_error_may_be_cut_off_causes_no_alarm(expect, ending):
    text = log_failed_cas("INFO  jepsen.util -", 1) + ending
    expect(text, 254, "h:4: invalid, but the error")
    expect(f"{text}\n", 1)
    expect(text, 0, options="--truncated-tail drop")
    expect(text, 1, options="--failed-cas observe")
    expect(log_failed_cas("INFO  jepsen.util -", 3) + ending, 0)


def test_a_cut_off_cas_does_not_excuse_another_violation(expect):
    prefix = "INFO  jepsen.util -"
    expect(f"{log_failed_cas(prefix, 1)}\n{log_failed_cas(prefix, 3)}", 1)


@pytest.mark.parametrize(("error", "verdict"), [("MISMATCH", "invalid"), (":mismatch", "invalid"), ("busy", "valid")])
def test_an_operation_may_spell_mismatch_in_any_case(error, verdict):
    write = Operation(process=0, f="write", value=1, call_time=0, return_time=1)
    cas = Operation(process=0, f="cas", value=(1, 2), status="fail", error=error, call_time=2, return_time=3)
    assert check([write, cas], "cas-register").verdict == verdict
