"""Null totals, steps in capitals and quoted revisions get the verdicts of their plain forms."""

import csv
import json
import re
from random import Random

import pytest
from msgspec.structs import replace

from splitbrain import check, models
from splitbrain.checkers.history import Event
from splitbrain.harness import cli
from splitbrain.harness.workloads.counter import Counter
from splitbrain.harness.workloads.streams import parse_reply, parse_revision
from support.oracles.checker_oracle import is_linearizable, object_history


def format_edn(value):
    """Return the value as EDN, with keywords for the strings that are words."""
    text = json.dumps(value, separators=(" ", " ")).replace("null", "nil")
    return re.sub(r'"([A-Za-z-]+)"', r":\1", text)


@pytest.fixture(params=["jsonl", "edn", "csv"])
def exit_code(request, tmp_path):
    """Return a function that checks a file of consecutive (f, argument, result) operations."""
    path = tmp_path / f"history.{request.param}"

    def run(operations, *options):
        events = [
            {"type": kind, "process": 0, "f": f, "value": value}
            for f, argument, result in operations
            for kind, value in (("invoke", argument), ("ok", result))
        ]
        with path.open("w") as file:
            if request.param == "csv":
                writer = csv.DictWriter(file, events[0])
                writer.writeheader()
                writer.writerows(event | {"value": json.dumps(event["value"])} for event in events)
            else:
                encode = format_edn if request.param == "edn" else json.dumps
                file.writelines(f"{encode(event)}\n" for event in events)
        return cli.call(["check", str(path), *options])

    return run


NULL = ("read", None, None)
ADD = ("add", 2, 2)
TWO = ("read", None, 2)


@pytest.mark.parametrize("options", [[], ["--model", "counter"], ["--consistency", "eventual"]])
def test_a_null_total_is_zero(exit_code, options):
    assert exit_code([NULL, ADD, TWO], *options) == 0
    assert exit_code([ADD, TWO, ("add", -2, -2), NULL], *options) == 0
    assert exit_code([ADD, TWO, NULL], *options) == 1


def test_a_null_total_respects_the_options(exit_code):
    assert exit_code([NULL, TWO], "--model", "counter", "--init", "2") == 1
    assert exit_code([("add", 2, None), ("add", -2, 2), NULL], "--model", "counter", "--result", "add=previous") == 0
    for f in ("read", "final-read"):
        assert exit_code([ADD, TWO, (f, None, None)], "--nil-read", "unknown") == 0


def test_a_null_total_does_not_make_a_mistake_of_the_client_a_violation(exit_code):
    assert exit_code([NULL, ADD, ("read", None, [2])], "--model", "counter") == 254


@pytest.mark.parametrize("engine", ["auto", "search", "reference"])
def test_null_totals_agree_with_brute_force(engine):
    verdicts = set()
    for seed in range(60):
        plain = list(object_history(Random(seed), "counter", 6))
        nulls = [replace(op, result=None) if op.f == "read" and op.result == 0 else op for op in plain]
        if nulls != plain:
            expected = "valid" if is_linearizable(plain, models.counter()) else "invalid"
            assert check(nulls, "counter", engine=engine).verdict == expected, seed
            verdicts.add(expected)
    assert len(verdicts) == 2


def test_a_run_waits_for_a_replica_whose_counter_is_null():
    workload = Counter()
    workload.consistency = "eventual"
    find_missing = workload.expect_updates([Event(type="ok", process=0, f="add", key=1, value=1)])
    assert find_missing(1, None)
    assert not find_missing(2, None)


@pytest.mark.parametrize("options", [[], ["--isolation", "strict-serializable"]])
@pytest.mark.parametrize(
    ("write", "read", "fresh"), [("APPEND", "R", [1]), ("W", "R", 1), ("Write", "READ", 1), ("INSERT", "SELECT", [1])]
)
def test_steps_may_be_in_capitals(exit_code, write, read, fresh, options):
    update = ("txn", [[write, 7, 1]], [[write, 7, 1]])
    assert exit_code([update, ("txn", [[read, 7, None]], [[read, 7, fresh]])], *options) == 0
    assert exit_code([update, ("txn", [[read, 7, None]], [[read, 7, None]])], *options) == 1


@pytest.mark.parametrize(("polled", "code"), [(5, 0), (6, 1)])
def test_the_steps_of_logs_may_be_in_capitals(exit_code, polled, code):
    send = ("txn", [["SEND", "x", 5]], [["SEND", "x", [0, 5]]])
    assert exit_code([send, ("txn", [["POLL"]], [["POLL", {"x": [[0, polled]]}]])]) == code


@pytest.mark.parametrize("three", ["3", 3.0])
def test_files_may_have_revisions_as_strings_or_floats(exit_code, three):
    put = ("put", ["1", "2"], three)
    assert exit_code([put, ("watch", [0, 0], {"events": [[three, "1", "2"]]})]) == 0
    assert exit_code([put, ("watch", [0, 0], {"events": [], "through": three})]) == 1


@pytest.mark.parametrize("three", ["3", 3.0])
def test_a_run_follows_revisions_that_are_strings_or_floats(three):
    assert parse_revision(Event(type="ok", process=0, f="put", value=three)) == 3
    assert parse_reply(Event(type="ok", process=0, f="watch", value={"events": [[three, "a", "x"]]})).position == 3
