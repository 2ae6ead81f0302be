"""Traces of other people's Raft: what they leave out never counts against them, and never makes them valid."""

import json

import jsonschema
import pytest

from splitbrain.checkers.raft.traces import REQUIRED, Record
from splitbrain.harness.commands.check.traces import check_traces
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.errors import UsageError
from support import ROOT

GUIDE = (ROOT / "examples" / "raft_traces" / "README.md").read_text()
SCHEMA = json.loads((ROOT / "docs" / "raft-trace.schema.json").read_text())


@pytest.fixture
def traces():
    files = (ROOT / "examples" / "raft_traces").glob("*/trace.jsonl")
    return {file.parent.name: [json.loads(line) for line in file.read_text().splitlines()] for file in files}


@pytest.fixture
def check(tmp_path, capsys):
    def last_line(traces, without=()):
        for node, records in traces.items():
            kept = [{name: value for name, value in one.items() if name not in without} for one in records]
            (tmp_path / node).mkdir(exist_ok=True)
            (tmp_path / node / "trace.jsonl").write_text("".join(json.dumps(one) + "\n" for one in kept))
        check_traces([tmp_path], Terminal(False))
        return capsys.readouterr().out.splitlines()[-1]

    return last_line


@pytest.mark.integration
def test_the_example_the_schema_and_the_guide_agree_with_the_reader(traces, check):
    assert f"```\n{check(traces)}\n```" in GUIDE
    for record in traces["a"] + traces["b"]:
        jsonschema.validate(record, SCHEMA)
    assert {*SCHEMA["properties"], "place"} == set(Record.__struct_fields__)
    rules = [(rule["if"]["properties"]["kind"]["enum"], rule["then"]["required"]) for rule in SCHEMA["allOf"]]
    assert {kind: tuple(fields) for kinds, fields in rules for kind in kinds} == REQUIRED
    for kind, fields in REQUIRED.items():
        row = next(line for line in GUIDE.splitlines() if line.startswith(f"| `{kind}` |"))
        assert f"| {', '.join(fields)} |" in row


@pytest.mark.parametrize("fields", ["seq", "boot", "boot seq", "vote", "clock", "clock time_ns"])
def test_optional_fields_may_be_left_out(traces, check, fields):
    assert check(traces, fields.split()).startswith("valid")


@pytest.mark.parametrize(
    "field",
    [*SCHEMA["required"], "index", "entry_term", "candidate", "vote_term", "time_ns", "config", "hash", "state_hash"],
)
def test_a_missing_field_is_named(traces, check, field):
    line = check(traces, [field])
    assert line.startswith("unknown")
    assert f"`{field}`" in line


@pytest.mark.parametrize("kind", ["vote", "become_leader", "append", "save", "commit", "apply"])
def test_a_missing_kind_of_record_is_named(traces, check, kind):
    line = check({node: [one for one in trace if one["kind"] != kind] for node, trace in traces.items()}, ["seq"])
    assert line.startswith("unknown")
    assert line.endswith(f"of the kind {kind}")


@pytest.mark.parametrize("names", [{"a": "a", "c": "c"}, {"a": "1", "b": "2", "c": "3"}])
def test_every_voter_needs_a_trace_under_its_name(traces, check, names):
    line = check({name: traces[node] for node, name in names.items()})
    assert line.startswith("unknown")
    assert "has no trace" in line


@pytest.mark.parametrize(("field", "without"), [("hash", ["state_hash"]), ("entry_term", ["hash", "state_hash"])])
def test_what_is_there_is_compared_although_hashes_are_missing(traces, check, field, without):
    traces["b"][-1][field] += 1
    assert "do not hold. State Machine Safety" in check(traces, without)


def test_a_term_that_falls_shows_without_a_clock(traces, check):
    traces["b"][-1]["term"] = 0
    assert "do not hold. Monotonic Term" in check(traces, ["clock", "time_ns"])


def test_a_role_by_another_name_does_not_escape_the_rules_for_leaders(traces, check):
    traces["a"][-2]["role"] = "StateLeader"
    assert check(traces).startswith("unknown")


@pytest.mark.parametrize("name", [".", "absent"])
def test_a_path_without_traces_is_bad_input(tmp_path, name):
    with pytest.raises(UsageError, match="NODE/trace"):
        check_traces([tmp_path / name], Terminal(False))
