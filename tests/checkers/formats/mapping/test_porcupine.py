"""Files in the layouts of Porcupine: closed intervals, optional clients, and calls with their returns."""

import json

import pytest

from support.processes import check_command

FIELDS = [f"--field={field}" for field in ("f=Input.Op", "value=Input.Value", "result=Output.Value")]


def run(tmp_path, records, *options):
    (path := tmp_path / "history.json").write_text(json.dumps(records))
    return check_command.run(path, *options)


def operation(f, value, call, end, client=0, **arguments):
    argument, result = ("", value) if f == "get" else (value, "")
    request = {"Op": f, "Value": argument, **arguments}
    return {"ClientId": client, "Input": request, "Call": call, "Output": {"Value": result}, "Return": end}


@pytest.mark.parametrize("client", [0, 3])
@pytest.mark.parametrize(("call", "code"), [(5, 0), (6, 1)])
def test_operations_that_share_a_time_are_concurrent_whatever_their_client(client, call, code, tmp_path):
    records = [operation("put", "a", 1, 5, client), operation("get", "", call, 9, client)]
    assert run(tmp_path, records, *FIELDS).exit_code == code


@pytest.mark.parametrize(("start", "code"), [(21, 0), (26, 1)])
def test_a_process_whose_operations_overlap_orders_nothing(start, code, tmp_path):
    rows = [("write", 1, 1, 5), ("read", None, 5, 9), ("read", 1, 20, 25), ("read", 1, start, 30)]
    records = [dict(zip(("f", "value", "start", "end"), row, strict=True), process=0) for row in rows]
    assert run(tmp_path, records).exit_code == code


@pytest.mark.parametrize("name", ["Version", "ExpectedRevision", "IfMatch"])
def test_a_put_is_not_valid_because_its_condition_was_ignored(name, tmp_path):
    records = [operation("put", "a", 0, 1, **{name: 0}), operation("put", "b", 2, 3, **{name: 0})]
    assert run(tmp_path, records, *FIELDS).exit_code == 254
    assert run(tmp_path, records, *FIELDS, "--ignore", f"Input.{name}").exit_code == 0


def test_a_version_in_a_reply_is_no_condition(tmp_path):
    records = [operation("put", "a", 0, 1) | {"Output": {"Value": "", "Version": 1}}, operation("get", "a", 2, 3)]
    assert run(tmp_path, records, *FIELDS).exit_code == 0


@pytest.mark.parametrize(("call", "reply"), [("call", "return"), ("request", "response"), ("Request", "RESPONSE")])
@pytest.mark.parametrize(
    ("ending", "read", "code"),
    [({}, 1, 0), ({}, None, 1), ({"error": "timeout"}, None, 0), ({"status": "timeout"}, None, 254)],
)
def test_requests_and_responses_are_calls_and_returns(call, reply, ending, read, code, tmp_path):
    records = [
        {"type": call, "process": 0, "f": "write", "value": 1},
        {"type": reply, "process": 0, **ending},
        {"type": call, "process": 1, "f": "read"},
        {"type": reply, "process": 1, "value": read},
    ]
    assert run(tmp_path, records).exit_code == code
