"""What Elle accepts: transactions without `f`, processes or invocations, and registers with initial values."""

import json
import re
from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers import Budget, History, Verdict, check, formats, models
from splitbrain.checkers.transactions.levels import LEVELS
from splitbrain.harness.cli import call
from support.oracles.isolation_oracle import lagging_history, random_history, recorded
from support.processes.check_command import run
from support.samples.transaction_notation import history

FORMS = ("edn", "jsonl", "json")
WRITE_SKEW = history("r x []; append y 1", "r y []; append x 2")
STALE = history("append x 1", "then r x []")
FRESH = history("append x 1", "then r x [1]")


def list_records(operations):
    """Return the events of the operations in order. An indeterminate one completes at once."""
    ranked = []
    for op in operations:
        record = {"f": "txn", "process": op.process, "value": op.value}
        ranked.append((op.call_rank, record | {"type": "invoke"}))
        end = record | {"type": op.status, "value": op.result or op.value}
        ranked.append((op.return_rank if op.returned else op.call_rank, end))
    return [record for _, record in sorted(ranked, key=lambda pair: pair[0])]


def save(tmp_path, records, form="jsonl", without=()):
    """Write the records without some fields, and without the invocations if "invoke" is among them."""
    records = list_records(records) if isinstance(records, History) else records
    lines = [
        json.dumps({name: value for name, value in record.items() if name not in without})
        for record in records
        if record["type"] not in without
    ]
    text = f"[{','.join(lines)}]" if form == "json" else "\n".join(lines)
    if form == "edn":
        text = re.sub(r'"(\w+)":?', r":\1", text).replace("null", "nil").replace(",", "")
    path = tmp_path / f"history.{form}"
    path.write_text(text + "\n")
    return path


def codes(path, *levels):
    return [run(path, "--isolation", level).exit_code for level in levels]


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("without", [["f"], ["invoke"], ["f", "invoke"], ["f", "invoke", "process"]], ids="-".join)
def test_write_skew_needs_no_name_process_or_invocation(form, without, tmp_path):
    path = save(tmp_path, WRITE_SKEW, form, without)
    assert codes(path, "strict-serializable", "serializable", "snapshot-isolation") == [1, 1, 0]
    assert "G2-item" in run(path).stdout


@pytest.mark.parametrize("form", FORMS)
def test_without_invocations_no_verdict_rests_on_the_order_of_lines(form, tmp_path):
    for made in (STALE, FRESH):
        path = save(tmp_path, made, form, ["invoke"])
        levels = "strict-serializable", "strong-snapshot-isolation", "strong-read-committed"
        assert codes(path, *levels, "strong-session-serializable") == [2, 2, 2, 0]
        assert re.search("no invocations.*--isolation serializable", run(path).stdout)
        assert check(list(formats.read(path)), "list-append").verdict is Verdict.UNKNOWN
    one_session = [record | {"process": 0} for record in list_records(STALE)]
    assert "G-single-process" in run(save(tmp_path, one_session, form, ["invoke"])).stdout


@pytest.mark.parametrize(
    "options", [[], ["--model", "multi-register"], ["--model", "rw-register", "--engine", "search"]]
)
def test_linearizability_is_refused_without_invocations(options, tmp_path):
    ended = run(save(tmp_path, history("w x 1", "then r x 1"), without=["invoke"]), *options)
    assert ended.exit_code == 254
    assert re.search("no invocations.*--isolation serializable", ended.stderr)


@pytest.mark.integration
@pytest.mark.parametrize("model", ["list-append", "rw-register"])
def test_invocations_do_not_matter_at_levels_without_real_time(model, tmp_path):
    for seed in range(15):
        made = lagging_history(seed, model)
        completions = formats.read(save(tmp_path, made, without=["invoke"]))
        for level in (level.name for level in LEVELS):
            expected, verdict = (check(one, model, isolation=level).verdict for one in (made, completions))
            if level in ("strict-serializable", "strong-snapshot-isolation"):
                assert verdict is Verdict.UNKNOWN or verdict is expected is Verdict.INVALID
            else:
                assert verdict is expected


@pytest.mark.parametrize("form", FORMS)
def test_completions_are_ordered_by_index_and_keep_their_outcomes(form, tmp_path):
    records = [
        {"index": 9, "type": "ok", "process": "a", "value": [["r", "x", [1]]]},
        {"index": 0, "type": "info", "process": "nemesis", "f": "kill"},
        {"index": 3, "type": "ok", "process": "a", "value": [["r", "x", []]]},
        {"index": 4, "type": "info", "process": "b", "value": [["append", "x", 1]]},
        {"index": 5, "type": "fail", "process": "c", "value": [["append", "x", 2]]},
    ]
    assert codes(save(tmp_path, records, form), "strong-session-serializable") == [0]
    assert codes(save(tmp_path, records, form, ["index"]), "strong-session-serializable") == [1]
    assert "index 9 is also on line" in run(save(tmp_path, [*records, records[0]], form)).stderr


@pytest.mark.parametrize("form", FORMS)
def test_only_some_invocations_are_refused(form, tmp_path, monkeypatch):
    records = list_records(FRESH)
    assert "no open invocation" in run(save(tmp_path, records[1:], form)).stderr
    monkeypatch.setattr(formats.reader, "MAX_EVENTS_BEFORE_CALL", 0)
    assert "of all transactions, or of none" in run(save(tmp_path, records[1:], form)).stderr
    assert "has no open invocation" in run(save(tmp_path, records[:2] + records[3:], form)).stderr


@pytest.mark.parametrize("form", FORMS)
def test_without_processes_sessions_are_unknown(form, tmp_path):
    levels = "strict-serializable", "strong-session-serializable", "serializable"
    assert codes(save(tmp_path, FRESH, form, ["process"]), *levels) == [0, 0, 0]
    assert codes(save(tmp_path, STALE, form, ["process"]), *levels) == [1, 2, 0]
    assert codes(save(tmp_path, STALE, form, ["process", "invoke"]), *levels) == [2, 2, 0]
    assert "--field process=NAME" in run(save(tmp_path, WRITE_SKEW, form, ["process"])).stderr


@pytest.mark.integration
@pytest.mark.parametrize("form", ["edn", "jsonl"])
def test_a_long_file_may_have_only_completions_without_names(form, tmp_path):
    operations = recorded(Random(0), "append", "serial", 1200, 5, lambda n: range(n // 5, n // 5 + 3))
    path = save(tmp_path, History.of_operations(operations), form, ["f", "invoke"])
    assert codes(path, "strong-session-serializable") == [0]


@pytest.mark.integration
def test_registers_with_very_stale_reads_are_decided_without_invocations(tmp_path):
    operations = recorded(Random(0), "w", "stale", 2000, 50, lambda n: range(n // 25, n // 25 + 100), lag=200)
    made = formats.read(save(tmp_path, History.of_operations(operations), without=["invoke"]))
    assert check(made, "rw-register", isolation="serializable", budget=Budget(steps=200_000)).verdict == "valid"


def test_a_report_shows_a_history_without_invocations(tmp_path):
    records = [record | {"time": 10**7 * number} for number, record in enumerate(list_records(WRITE_SKEW))]
    page = tmp_path / "report.html"
    call(["report", str(save(tmp_path, records, without=["invoke"])), "--output", str(page)])
    assert "G2-item" in page.read_text()


@pytest.mark.parametrize("form", ["edn", "jsonl"])
def test_an_isolation_level_selects_the_model(form, tmp_path):
    registers = save(tmp_path, history("w x 1", "then r x null"), form)
    assert "model: rw-register (guessed)" in run(registers, "--isolation", "serializable").stdout
    assert "--model rw-register --isolation" in run(registers).stdout
    assert "--model rw-register" not in run(registers, "--model", "multi-register").stdout
    assert "--model rw-register --isolation" in run(save(tmp_path, history("w x 1"), form)).stdout
    assert codes(save(tmp_path, history("r x null", "r y []"), form), "serializable") == [0]


@pytest.mark.parametrize("form", ["edn", "jsonl"])
@pytest.mark.parametrize(
    ("lines", "init", "code", "message"),
    [
        (["r x 0; w x 1", "then r x 1; r y 0"], "0", 0, "valid"),
        (["r x 0; w x 1", "r x 0; w x 2"], "0", 1, "lost update"),
        (["w x 1", "then r x 0"], "0", 1, "G-single-realtime"),
        (["w y 1", "r x null"], "0", 1, "no transaction wrote null"),
        (["r x 5; r y null; w y 5"], '{"x": 5}', 0, "valid"),
        (["r x 5; r y 5; w y 6"], "{:x 5}", 1, "garbage"),
        (["r x 5"], "{:z 5}", 254, "no transaction uses its keys"),
        (["w x 0"], "0", 254, "which holds it at first"),
        (["w x 0 (failed)", "r x 0"], "0", 0, "valid"),
        (["r x 0; w x 1"], "null", 1, "give them with --init"),
        (["r x 0"], "unknown", 254, "give rw-register its initial value"),
    ],
)
def test_registers_may_have_initial_values(lines, init, code, message, form, tmp_path):
    ended = run(save(tmp_path, history(*lines), form), "--model", "rw-register", "--init", init)
    assert ended.exit_code == code
    assert message in ended.stdout + ended.stderr


@pytest.mark.integration
def test_an_initial_value_takes_the_place_of_null():
    def fill(steps):
        return steps and [(action, key, -1 if value is None else value) for action, key, value in steps]

    def summarize(result):
        return result.verdict, [(one.rule, one.rules_out) for one in result.isolation.anomalies]

    for seed in range(60):
        made = random_history(seed, "rw-register")
        if any(op.status == "ok" for op in made):
            filled, model = [replace(op, result=fill(op.result)) for op in made], models.rw_register(-1)
            expected = check(made, "rw-register", isolation="read-atomic")
            assert summarize(check(filled, model, isolation="read-atomic")) == summarize(expected)
            assert check(filled, model, engine="search").verdict is check(made, "rw-register").verdict
