"""A reproducer claims a failure only if the nodes show the one that the test had."""

import ast
import sys
from pathlib import Path

import pytest

from splitbrain.harness.report.bug.support import check
from splitbrain.harness.report.bug.support.answers import Answer, Expectation
from splitbrain.harness.report.bug.support.check import INCONCLUSIVE, NOT_REPRODUCED, REPRODUCED, Observer, Symptom
from splitbrain.harness.report.bug.support.clients import STATE, Call, CannotAskError, parse_output

BASE = Symptom([Call("read", [1]), Call("read", [2])], limit_s=1, settle_s=1)
EXIT = BASE._replace(exit_status=1, line="Mon 12:00:01 [77] cannot load /run/n1/5.snap: bad checksum")
LOSS = BASE._replace(expectation=Expectation(one_of=[5]), problems=["is null"])
CONTROLLED = LOSS._replace(control=Expectation(one_of=[7]))
SILENCE = BASE._replace(silent=["n2"])
HEALTHY = {"values": [5, 7]}


def observe(name, values=(), exits="", log="", prepared="0", cannot_ask=False, error=""):
    Path(name).mkdir()
    Path(name, "node.log").write_text(log)
    (STATE / f"{name}.exits").write_text(exits)
    (STATE / f"{name}.prepared").write_text(prepared)
    observer = Observer(name, ["node.log"])
    observer.answers = [Answer(value) for value in values]
    observer.cannot_ask = cannot_ask
    observer.error = error
    return observer


@pytest.mark.parametrize(
    ("symptom", "first", "second", "expected"),
    [
        (EXIT, HEALTHY, {"exits": "1", "log": "Tue 09:00:00 [3] cannot load /copy/6.snap: bad checksum"}, REPRODUCED),
        (EXIT, HEALTHY, {"exits": "1", "log": "cannot load /copy/node.conf: no such file"}, INCONCLUSIVE),
        (EXIT, HEALTHY, {"exits": "127", "log": EXIT.line}, INCONCLUSIVE),
        (EXIT, HEALTHY, {**HEALTHY, "log": EXIT.line}, NOT_REPRODUCED),
        (EXIT._replace(line="E12 wal2.c:7"), HEALTHY, {"exits": "1", "log": "no such file"}, INCONCLUSIVE),
        (LOSS, HEALTHY, {"values": [None]}, REPRODUCED),
        (LOSS, HEALTHY, HEALTHY, NOT_REPRODUCED),
        (LOSS, HEALTHY, {"values": [4]}, INCONCLUSIVE),
        (LOSS, HEALTHY, {}, INCONCLUSIVE),
        (LOSS._replace(may_be_overwritten=True), HEALTHY, HEALTHY, INCONCLUSIVE),
        (LOSS._replace(may_be_overwritten=True), HEALTHY, {"values": [None]}, REPRODUCED),
        (LOSS._replace(doubt="n1 started empty"), HEALTHY, {"values": [None]}, INCONCLUSIVE),
        (CONTROLLED, HEALTHY, {"values": [None, None]}, REPRODUCED),
        (CONTROLLED, {"values": [None, None]}, {"values": [None, None]}, INCONCLUSIVE),
        (BASE._replace(expectation=Expectation(), must_agree=True), HEALTHY, {"values": [4]}, REPRODUCED),
        (SILENCE, HEALTHY, {}, REPRODUCED),
        (SILENCE._replace(error="timed out"), HEALTHY, {"error": "read(1) failed: TimeoutError"}, REPRODUCED),
        (SILENCE._replace(error="timed out"), HEALTHY, {"error": "read(1) failed: Connection refused"}, INCONCLUSIVE),
        (SILENCE._replace(error="key 4 is locked"), HEALTHY, {"error": "read(1) failed: key 1 is locked"}, REPRODUCED),
        (SILENCE, {}, HEALTHY, INCONCLUSIVE),
        (SILENCE, HEALTHY, {"cannot_ask": True}, INCONCLUSIVE),
        (SILENCE, HEALTHY, {"prepared": "1"}, INCONCLUSIVE),
        (SILENCE, {"exits": "127"}, {}, INCONCLUSIVE),
    ],
)
def test_the_verdict(tmp_path, monkeypatch, symptom, first, second, expected):
    monkeypatch.chdir(tmp_path)
    STATE.mkdir()
    assert check.judge(symptom, [observe("n1", **first), observe("n2", **second)]).status == expected


@pytest.mark.parametrize(
    ("output", "form", "expected"),
    [
        ("\n", "value", None),
        ("(nil)\n", "value", None),
        ("7\n", "value", 7),
        ("v7xab\n", "value", "v7xab"),
        ("7\n", "elements", [7]),
        ("[7, 8]\n", "elements", [7, 8]),
        (",7,8\n", "elements", [7, 8]),
        ('"a"\n"b"\n', "items", ["a", "b"]),
    ],
)
def test_the_output_of_a_read_command(output, form, expected):
    assert parse_output(output, form) == expected


@pytest.mark.parametrize("output", ["LOADING the data set\n", "1\n7\n"])
def test_other_output_is_no_wrong_answer(output):
    with pytest.raises(CannotAskError):
        parse_output(output, "value")


def test_the_support_code_needs_only_the_standard_library_of_an_old_python():
    imported = set()
    for path in Path(check.__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text(), feature_version=(3, 8))):
            if isinstance(node, ast.Import):
                imported |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and not node.level:
                imported.add(node.module)
    assert {name.partition(".")[0] for name in imported} <= sys.stdlib_module_names


def test_a_fatal_line_is_found_in_the_middle_of_a_long_log(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    STATE.mkdir(exist_ok=True)
    flood = "all is well\n" * 100_000
    observer = observe("n1", exits="1", log=f"{flood}{EXIT.line}\n{flood}")
    assert check.judge(EXIT, [observer]).status == REPRODUCED
