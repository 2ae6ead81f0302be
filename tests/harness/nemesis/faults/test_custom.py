"""Declaring custom faults, naming them and log triggers in `--nemesis`, and reading both from untrusted records."""

from __future__ import annotations

import subprocess

import msgspec
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from splitbrain import Check, Fault, FaultWindow, System
from splitbrain.harness.definition.builder import define, with_schedule
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.option import NemesisSpec, format_nemesis, list_adapter_faults, parse_nemesis
from splitbrain.harness.nemesis.selection import select_possible_faults
from splitbrain.harness.safety.untrusted import decode
from splitbrain.harness.shrink.original import _drop_triggers
from splitbrain.harness.systems.fault_methods import _convert_to_json
from support import SUPPORT

ADAPTER = f"{SUPPORT / 'toys' / 'failpoint_store.py'}:FailpointStore"


class Compact(Fault):
    def start(self, node, nodes):
        return True


def compact_with(**attributes):
    return type("Other", (Compact,), attributes)


def adapter_with(faults):
    return type("Db", (System,), {"faults": faults})


@pytest.mark.parametrize(
    ("faults", "message"),
    [
        ([Compact, "flush"], "'flush' is not a subclass of splitbrain.Fault"),
        ([type("Plain", (), {"start": print})], "is not a subclass of splitbrain.Fault"),
        ([type("Idle", (Fault,), {})], "Idle has no method `start(self, node, nodes)`"),
        ([compact_with(stop=lambda self, node: None)], "Other has no method `stop(self, node, nodes)`"),
        ([type("Agree", (Check,), {})], "is not a subclass of splitbrain.Fault"),
        ([compact_with(name="a:b")], "the name 'a:b' must be"),
        ([compact_with(timeout_s=0)], "`timeout_s` of other must be"),
        ([Compact, Compact()], "two faults are named compact"),
        ([compact_with(name="kill")], "the name kill is built in"),
        ([compact_with(name="all")], "the name all is built in"),
    ],
)
def test_a_bad_declaration_is_reported_in_one_line(faults, message):
    with pytest.raises(UsageError, match=r"^--system db: `faults`: ") as raised:
        list_adapter_faults(adapter_with(faults))
    assert message in str(raised.value)


def test_custom_faults_take_targets_and_intervals_and_are_part_of_all_but_not_of_the_default():
    def names(**options):
        return [spec.name for spec in define(Options(system=ADAPTER, env="local", **options), 1).nemesis]

    test = define(Options(system=ADAPTER, env="local", nemesis="failpoint:minority:interval=9"), 1)
    assert test.nemesis == (NemesisSpec("failpoint", {"target": "minority"}, 9.0),)
    assert names(nemesis="all")[-2:] == ["failpoint", "run-command"]
    assert set(names()) <= set(FAULTS)
    with pytest.raises(UsageError, match=r"failpoints: unknown fault; choose from partition, .*, failpoint, run-"):
        names(nemesis="failpoints")
    with pytest.raises(UsageError, match="unknown option hard; failpoint takes target"):
        names(nemesis="failpoint:hard")


@pytest.mark.parametrize(
    ("text", "given_options"),
    [
        ("kill:on=flush begins", {"on": "flush begins"}),
        (r"kill:on=/a, b: \d{1,3}/:leader", {"on": r"a, b: \d{1,3}", "target": "leader"}),
        (r"kill:on=/a\/, b/", {"on": "a/, b"}),
        ("kill:on=/var/log", {"on": "/var/log"}),
        ("partition:source:on=x=1", {"shape": "source", "on": "x=1"}),
    ],
)
def test_a_log_pattern_may_contain_separators(text, given_options):
    first, second = parse_nemesis(f"{text},pause", 1.0)
    assert (first.given, second.name) == (given_options, "pause")


@given(st.text(r"ab/\,:=on ", min_size=1, max_size=12))
def test_the_printed_command_gives_the_same_pattern_again(pattern):
    try:
        specs = parse_nemesis(f"kill:on=/{pattern}/,pause:on=b", 1.0)
    except UsageError:
        assume(False)
    assert parse_nemesis(format_nemesis(specs), 1.0) == specs


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("kill:on=(", "on= is not a regular expression"),
        ("kill:on=", "on= takes a regular expression"),
        ("kill:on=tick, now: 1", "write on=/PATTERN/"),
        ("kill:source", "needs on=PATTERN"),
        ("kill:leader:lasting:on=x", "cannot have on="),
        ("events:on=x", "events is triggered by traces"),
    ],
)
def test_a_bad_trigger_is_reported_in_one_line(text, message):
    with pytest.raises(UsageError, match=message):
        parse_nemesis(text, 1.0)


def test_a_stored_test_with_custom_faults_is_validated_without_running_the_adapter():
    test = define(Options(system=ADAPTER, env="local", nemesis="failpoint"), 1)
    window = FaultWindow("failpoint", 1, 2, {"target": "source", "on": "[a-z]+$"}, {"nodes": ["n1"], "name": "other"})
    stored = msgspec.structs.replace(with_schedule(test, (window,)), system="does-not-exist.py")
    assert validate_test(stored) == stored
    for bad in ({"fault": "../x"}, {"asked": {"target": "source"}}, {"asked": {"target": "one", "on": "\x1b"}}):
        with pytest.raises(UsageError, match="schedule: "):
            validate_test(msgspec.structs.replace(stored, schedule=(msgspec.structs.replace(window, **bad),)))
    with pytest.raises(UsageError, match="failpoint at 1e-09 s: unknown fault"):
        validate_test(msgspec.structs.replace(stored, system="raft"))


@pytest.mark.parametrize(
    ("result", "evidence"),
    [
        ({"files": (1, 2)}, {"files": [1, 2]}),
        (0, 0),
        (b"OK", "OK"),
        (subprocess.CompletedProcess([], 0, "done\n", ""), {"status": 0, "output": "done"}),
        ({"class": int}, {"class": "<class 'int'>"}),
    ],
)
def test_what_start_returns_becomes_json(result, evidence):
    assert _convert_to_json(result) == evidence


@pytest.mark.parametrize(
    "result", ["x" * 10**6, "\ud800", 10**100, {(1, 2): 3}, msgspec.json.decode("[" * 200 + "]" * 200)], ids=range(5)
)
def test_any_result_of_start_can_be_stored_and_read_back(result, tmp_path):
    stored = msgspec.json.encode(_convert_to_json(result))
    assert len(stored) < 5000
    assert decode(tmp_path, stored, object)


def test_a_pattern_or_a_role_is_not_mistaken_for_a_target():
    specs = parse_nemesis("kill:on=leader,pause:role=leader", 1.0)
    assert len(select_possible_faults(specs, set(Capability), "local", has_leader=False)[0]) == 2


@pytest.mark.parametrize("key", ["on", "at"])
def test_a_trigger_becomes_a_plain_fault_for_the_simulator(key):
    window = FaultWindow("partition", 1, 2, {"shape": "source", key: "elected"})
    assert _drop_triggers(window, key) == FaultWindow("partition", 1, 2, {"shape": "one"})
