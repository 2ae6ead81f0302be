"""Users can state what the fields, names and values of a file mean."""

import json

import pytest

from splitbrain.checkers import check, formats
from support.processes.check_command import run
from support.samples.tables import table

NESTED = "--field f=Input.Op --field key=Input.Key --field value=Input.Value --field result=Output.Value"
EVENTS = "--field f=Value.Op --field key=Value.Key --field value=Value.Value"


def lines(*records):
    return "".join(json.dumps(record) + "\n" for record in records)


def porcupine_operations(*rows):
    return [
        {"ClientId": 0, "Input": {"Op": op, "Key": key, "Value": value}, "Call": call, "Output": output, "Return": end}
        for op, key, value, output, call, end in rows
    ]


@pytest.mark.parametrize(("seen", "code"), [("y", 0), ("x", 1)])
def test_porcupines_operations(expect, seen, code):
    rows = [("put", "a", "x", {"Value": ""}, 0, 5), ("put", "a", "y", None, 10, 15), ("put", "b", "z", {}, 12, 30)]
    records = porcupine_operations(*rows, ("get", "a", "", {"Value": seen}, 20, 25))
    expect(lines(*records), code, options=NESTED)
    expect(json.dumps(records), code, options=NESTED)
    expect(lines(*records), 254, "--field f=Input.Op")
    expect(lines(*records), 254, "no operation has a field of that name", f"{NESTED} --field error=Output.Err")


def test_the_other_fields_of_a_nested_record_count_as_ignored(expect):
    text = lines(*porcupine_operations(("put", "a", "x", {"Value": "", "Node": 3}, 0, 5)))
    expect(text, 0, 'ignored the field "Output.Node"', NESTED)
    expect(text, 254, "--ignore Output.Node", f"{NESTED} --strict")
    expect(text, 0, options=f"{NESTED} --strict --ignore Output.Node")


def test_paths_reach_into_lists_and_edn_but_a_literal_name_wins(expect):
    records = [
        {"f": "write", "args": ["k", 1], "start": 0, "end": 1},
        {"f": "read", "args": ["k"], "start": 2, "end": 3},
    ]
    expect(lines(records[0], records[1] | {"result": 2}), 1, "Key k", "--field key=args.0 --field value=args.1")
    edn = "{:req {:op :write, :v 1}, :start 0, :end 1}\n{:req {:op :read}, :result 1, :start 2, :end 3}\n"
    expect(edn, 0, options="--field f=:req.op --field value=req.v")
    expect(table("f,req.v", "write,1", "read,2"), 1, options="--field value=req.v")


@pytest.mark.parametrize("client", [{}, {"ClientId": 0}])
@pytest.mark.parametrize(("call", "end"), [(False, True), ("call", "return")])
@pytest.mark.parametrize(("seen", "code"), [("y", 0), ("", 1)])
def test_porcupines_events_are_paired_by_id(expect, client, call, end, seen, code):
    events = [
        (call, 0, {"Op": 1, "Key": "a", "Value": "x"}),
        (call, 1, {"Op": 1, "Key": "a", "Value": "y"}),
        (end, 0, {"Value": ""}),
        (call, 2, {"Op": 0, "Key": "a", "Value": ""}),
        (end, 2, {"Value": seen}),
    ]
    records = [client | {"Kind": kind, "Value": value, "Id": number} for kind, number, value in events]
    expect(lines(*records), code, options=f"{EVENTS} --rename 0=get,1=put")
    expect(lines(*records), 254, "--rename 1=NAME", EVENTS)
    expect(lines(*records, records[-1]), 254, "h:6: a return, but no open call", f"{EVENTS} --rename 0=get,1=put")
    expect(lines(records[0], *records), 254, "h:2: a second open call", f"{EVENTS} --rename 0=get,1=put")


@pytest.mark.parametrize(("error", "code"), [(None, 1), ("timeout", 0)])
def test_calls_and_returns_need_no_options(expect, error, code):
    write = {"type": "call", "process": 0, "f": "Write", "key": "k", "value": 1}
    read = {"type": "call", "process": 1, "f": "read", "key": "k"}
    records = write, {"type": "return", "process": 0, "error": error}, read, read | {"type": "return", "value": None}
    expect(lines(*records), code)
    edn = lines(*records).replace('"type":', ":type").replace("null", "nil")
    for name in ("process", "f", "key", "value", "error"):
        edn = edn.replace(f'"{name}":', f":{name}")
    expect(edn, code)


@pytest.mark.parametrize("options", ["--field key=bucket,name", "--field key=bucket --field key=name"])
def test_a_key_may_have_several_fields(expect, options):
    rows = "write,u,1.1,1", "write,v,1.1,2", "write,u,1.10,3"
    expect(table("f,bucket,name,value", *rows, "read,u,1.1,1"), 0, "on 3 keys", options)
    expect(table("f,bucket,name,value", *rows, "read,u,1.1,2"), 1, options=options)
    expect(table("f,bucket,value", "write,u,1"), 254, 'no operation has a field "name"', options)


def test_a_key_may_be_in_the_invocation_or_the_completion(expect):
    def operation(f, value, in_call, in_end):
        both = {"process": 0, "f": f, "value": value}
        return lines(both | in_call | {"type": "invoke"}, both | in_end | {"type": "ok"})

    def history(place):
        return "".join(
            operation(f, v, *place({"k": k})) for f, v, k in (("write", 1, "a"), ("write", 2, "b"), ("read", 1, "a"))
        )

    for place in (lambda key: (key, {}), lambda key: ({}, key)):
        expect(history(place), 254, "--field key=k")
        expect(history(place), 0, options="--field key=k")
    unfinished = lines({"process": 1, "f": "write", "value": 3, "type": "invoke"})
    expect(history(lambda key: ({}, key)) + unfinished, 254, "h:7: no completion", "--field key=k")
    expect(operation("write", 1, {"k": "a"}, {"k": "b"}), 254, "h:2: a completion with key", "--field key=k")


@pytest.mark.parametrize("role", ["cas", "value"])
@pytest.mark.parametrize(("old", "code"), [(1, 0), (5, 1)])
def test_a_cas_may_have_two_fields(expect, role, old, code):
    text = table("f,expected,value", "write,,1", f"cas,{old},2", "read,,2")
    expect(text, 254, "--field cas=OLD,NEW")
    expect(text, code, options=f"--field {role}=expected,value --strict")
    expect(text.replace("value", "new"), code, options=f"--field {role}=expected,new --strict")
    apart = table("f,value,from,to", "write,1,,", f"cas,,{old},2", "read,2,,")
    expect(apart, code, options=f"--field {role}=from,to --strict")


@pytest.mark.parametrize(
    "template",
    [
        '{{"type":"{0}","process":0,"f":"{1}","value":{2}}}\n',
        "{{:type :{0}, :process 0, :f :{1}, :value {2}}}\n",
        "0\t:{0}\t:{1}\t{2}\n",
    ],
)
def test_operations_are_renamed_once_in_every_format(expect, template):
    events = [(kind, f, 1) for f in ("read", "write") for kind in ("invoke", "ok")] * 3
    text = "".join(template.format(*event) for event in events)
    expect(text, 0, options="--rename read=write --rename :write=:read --model register")
    expect(text, 1, options="--model register")


def test_names_of_whole_operations_and_outcomes_can_be_renamed(expect):
    text = table("f,value,committed", "Store,1,yes", "Store,2,no", "Fetch,2,yes")
    expect(text, 254, "--field type=committed")
    expect(text, 254, "--rename OLD=NEW", "--ignore committed")
    names = "--rename store=write,Fetch=read --field type=committed"
    expect(text, 254, "--rename yes=OUTCOME", names)
    expect(text, 1, options=f"{names} --rename yes=ok,no=fail")
    expect(text, 0, options=f"{names} --rename yes=ok,no=info")


@pytest.mark.parametrize(
    ("write", "read", "model"),
    [("set", "get", "kv"), ("put", "read", "register"), ("set", "read", "register"), ("write", "get", "register")],
)
def test_get_set_and_put_need_no_options(expect, write, read, model):
    expect(table("f,value", f"{write},1", f"{read},1", "delete,", f"{read},"), 0, f"model: {model}")
    expect(table("f,value", f"{write},1", f"{write},2", f"{read},1"), 1)
    expect(table("f,value", f"{write},1", 'cas,"[1,2]"', f"{read},2"), 0, "model: cas-register")
    expect(table("f,value", f"{write},1", 'cas,"[1,2]"', f"{read},1"), 1)


@pytest.mark.parametrize(("cell", "option"), [("-1", "-1"), ("EMPTY", "EMPTY"), ("false", "false"), ("[]", "'[]'")])
@pytest.mark.parametrize(("add", "take"), [("push", "pop"), ("enqueue", "dequeue")])
def test_a_marker_can_stand_for_an_empty_queue(expect, cell, option, add, take):
    text = table("f,value", f"{add},0", f"{take},0", f"{take},{cell}")
    expect(text, 1, f"--empty {option}")
    expect(text, 0, options=f"--empty {option}")
    expect(table("f,value", f"{add},0", f"{take},{cell}"), 1, options=f"--empty {option}")
    expect(table("f,value", f"{add},{cell}"), 254, "omit --empty", f"--empty {option}")


def test_a_marker_can_stand_for_a_missing_key(expect):
    text = table("f,value", "read,none!", 'cas,"[""none!"",1]"', "write,none!", "read,none!")
    expect(text, 0, options="--empty none!")
    expect(table("f,value", "read,MISSING", "write,1"), 254, "--empty MISSING")
    expect("0\t:invoke\t:read\tnil\n0\t:ok\t:read\t:none\n0\t:invoke\t:write\t1\n", 0, options="--empty :none")


def test_an_ignored_field_loses_its_role(expect):
    text = table("f,key,value", "write,a,1", "read,b,1")
    expect(text, 1)
    expect(text, 0, options="--ignore key")


MAPPING = {
    "toml": 'strict = true\nignore = ["note"]\nempty = -1\nrename.in = "push"\nfield = {f = "what", key = ["a","b"]}',
    "json": '{"strict":true,"ignore":["note"],"empty":-1,"field":{"f":"what","key":"a,b"},"rename":{"in":"push"}}',
}


@pytest.mark.parametrize("form", MAPPING)
def test_a_mapping_can_be_kept_in_a_file(expect, form, tmp_path):
    (mapping := tmp_path / f"mapping.{form}").write_text(MAPPING[form])
    text = table("what,a,b,note,value", "in,x,1,n,4", "out,x,2,n,-1")
    expect(text, 0, "on 2 keys", f"--mapping {mapping} --rename out=pop")
    expect(text, 1, options=f"--mapping {mapping} --rename out=pop --field key=a --ignore b")
    expect(text, 1, options=f"--mapping {mapping} --rename out=pop --empty 0")
    expect(text, 254, '--strict: the field "b"', f"--mapping {mapping} --rename out=pop --field key=a")


@pytest.mark.parametrize(
    "content",
    [None, b"fields = 1", b"[field]\nf = 3", b"= =", b"\xff", b"{", b'[field]\nwho = "x"', b"#" * (2 << 20)],
    ids=range(8),
)
def test_a_bad_mapping_is_one_line(content, tmp_path):
    if content is not None:
        (tmp_path / "m").write_bytes(content)
    ended = run(tmp_path / "h", "--mapping", tmp_path / "m")
    assert (ended.exit_code, ended.stderr.count("\n")) == (254, 1)
    assert "--mapping" in ended.stderr or "--field who=x" in ended.stderr


@pytest.mark.parametrize(
    "options", ["--rename a", "--rename =b", "--result put=old", "--field cas=a", "--field key=a,", "--time-zone Oslo"]
)
def test_a_malformed_option_is_named(expect, options):
    expect("", 254, f"{options}: expected", options)


def test_python_takes_the_same_options(tmp_path):
    (path := tmp_path / "h.csv").write_text(table("what,value", "in,4", "out,4", "out,-1"))
    history = formats.read(path, fields={"f": "what"}, renames={"in": "push", "out": "pop"}, empty="-1")
    assert check(history, "stack").verdict == "valid"


@pytest.mark.parametrize(("seen", "code"), [(100, 0), (999, 1)])
def test_a_return_may_hold_a_bare_value(expect, seen, code):
    values = {"Op": False, "Value": 100}, {"Op": True, "Value": 0}, seen, 0
    text = lines(*({"Kind": n > 1, "Value": value, "Id": n in (1, 2)} for n, value in enumerate(values)))
    expect(text, code, options="--field f=Value.Op --field value=Value.Value --rename false=put,true=get")


def test_a_cas_may_have_its_result_in_another_field(expect):
    rows = ("write", 1, 0, 0), ("cas", 5, 6, 0), ("read", 0, 0, 1)
    records = (
        {"In": {"Op": f, "A": a, "B": b}, "Out": {"Ok": False, "Value": value}, "Call": 2 * n, "Return": 2 * n + 1}
        for n, (f, a, b, value) in enumerate(rows)
    )
    text, options = lines(*records), "--field f=In.Op --field value=In.A --field cas=In.A,In.B --field result=Out.Value"
    expect(text, 254, "--field result=Out.Value,Out.Ok", options)
    expect(text, 0, options=f"{options},Out.Ok")
