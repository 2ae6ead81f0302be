"""A violation shows the failed operation that is the only source of a value."""

import json

import pytest

from splitbrain.checkers import Operation, check
from support.processes import check_command


def in_turn(*rows):
    return [Operation(process=time, call_time=time, return_time=time + 0.5, **row) for time, row in enumerate(rows)]


def failed(f, value, **fields):
    return {"f": f, "value": value, "status": "fail", **fields}


WRITE = {"f": "write", "value": 1}
CASES = {
    "write": ("register", WRITE, failed("write", 2), {"f": "read", "result": 2}),
    "cas": ("cas-register", WRITE, failed("cas", (1, 2)), {"f": "read", "result": 2}),
    "seen by a cas": ("cas-register", WRITE, failed("write", 2), {"f": "cas", "value": (2, 3)}),
    "with a lease": ("register", {**WRITE, "lease": 9}, failed("write", 2), {"f": "read", "result": 2}),
    "append": ("kv", {"f": "put", "value": "a"}, failed("append", "b"), {"f": "get", "result": "ab"}),
    "add": ("set", {"f": "add", "value": 1}, failed("add", 2), {"f": "read", "result": (1, 2)}),
    "enqueue": ("queue", {"f": "dequeue"}, failed("enqueue", 2), {"f": "dequeue", "result": 2}),
}


@pytest.mark.parametrize("case", CASES)
def test_the_failed_operation_is_shown(case):
    model, *rows = CASES[case]
    violation = check(in_turn(*rows), model).violation
    assert violation.failed_write.process == 1
    assert str(violation.failed_write) in violation.sentence
    assert str(violation.failed_write) in str(violation)


@pytest.mark.parametrize(
    "rows",
    [
        [{**WRITE, "value": 2}, WRITE, failed("write", 2), {"f": "read", "result": 2}],
        [WRITE, {"f": "read", "result": 2}, failed("write", 2)],
        [WRITE, failed("write", 2, key="other"), {"f": "read", "result": 2}],
    ],
    ids=["another source", "too late", "another key"],
)
def test_a_failed_operation_that_proves_nothing_is_not_blamed(rows):
    assert check(in_turn(*({"key": "k", **row} for row in rows)), "register").violation.failed_write is None


def test_a_refused_cas_that_overlaps_the_read_is_named_by_its_process(tmp_path):
    rows = [
        {"process": "first", "f": "write", "value": 1, "start": 1, "end": 2},
        {"process": "repeater", "f": "cas", "value": [1, 2], "start": 3, "end": 9, "status": "mismatch"},
        {"process": "reader", "f": "read", "result": 2, "start": 5, "end": 6},
    ]
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    ended = check_command.run(path)
    assert ended.exit_code == 1
    assert "repeater" in ended.stdout.splitlines()[-1]
