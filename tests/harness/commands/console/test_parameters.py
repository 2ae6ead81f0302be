"""No option is dropped silently: a repeated list adds up, and a value that is replaced or of no use is named."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.harness.cli import COMMANDS, build_application
from support.runs.campaigns import SHORT

RUN = ("run", "--env", "sim", "--nodes", 3, "--time-limit", 1, "--rate", 30, "--seed", 1, "--directory", "run")


def parse(command, *words):
    return build_application([command]).commands[command].make_context(command, [*words]).params


def test_a_run_has_the_faults_and_settings_of_every_flag(splitbrain):
    splitbrain(
        *RUN, "--tuning", "reads=lease", "--tuning", "snapshot-entries=7", "--nemesis", "kill", "--nemesis", "pause"
    )
    test = json.loads(Path("run/test.json").read_text())
    assert {"reads=lease", "snapshot-entries=7"} <= {*test["tuning"].split(",")}
    assert [fault["name"] for fault in test["nemesis"]] == ["kill", "pause"]


@pytest.mark.parametrize(
    ("command", "option", "values", "expected", "dropped"),
    [
        ("try", "tuning", ["a=1", "b=2,c=3"], "a=1,b=2,c=3", None),
        ("run", "tuning", ["a=1,b=2", "a=3"], "a=3,b=2", "a=1"),
        ("run", "tuning", ["a=1,a=3"], "a=3", "a=1"),
        ("run", "nemesis", ["kill", "kill"], "kill", None),
        ("run", "nemesis", ["kill", "none"], "none", "kill"),
        ("run", "seed", ["41", "7"], 7, "41"),
        ("run", "seed", ["7", "7"], 7, None),
        ("runs", "verdict", ["invalid", "unknown"], "invalid,unknown", None),
        ("campaign", "report", ["junit", "json"], "junit,json", None),
        ("campaign", "tuning", ["a=1", "b=2"], ("a=1", "b=2"), None),
        ("campaign", "nodes", ["3", "5"], "5", "3"),
    ],
)
def test_a_repeated_option_adds_up_or_names_what_it_replaces(capfd, command, option, values, expected, dropped):
    assert parse(command, *(f"--{option}={value}" for value in values))[option] == expected
    err = capfd.readouterr().err
    assert (err.count("\n"), dropped in err) == (1, True) if dropped else not err


@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_with_a_value_sees_all_of_its_values(name):
    parameters = build_application([name]).commands[name].params
    assert all(one.multiple or one.is_flag for one in parameters if one.param_type_name == "option")


@pytest.mark.parametrize(
    "words",
    [
        (*RUN, "--tuning", "random", "--tuning", "reads=lease"),
        ("campaign", *SHORT, "--seeds", 1, "--scheduler", "tcp://127.0.0.1:1"),
        ("campaign", *SHORT, "--seeds", 1, "--system", ""),
        ("campaign", *SHORT, "--seeds", 1, "--workload", ""),
    ],
)
def test_an_option_that_cannot_apply_is_refused(splitbrain, words):
    code, out, err = splitbrain(*words)
    assert (code, out, err.count("\n")) == (254, "", 1)


def test_hosts_for_a_run_that_has_none_are_not_ignored_silently(splitbrain):
    assert splitbrain(*RUN, "--nemesis", "none", "--mutant", "Q1")[0] == 1
    assert "--hosts" in splitbrain("replay", "run", "--hosts", "n1=container:a")[2]
    assert splitbrain("export", "run", "--pytest", "test_it.py", "--hosts", "n1=container:a")[0] == 254
