"""The benchmark of the checker measures whole processes, and compares only commands that gave the right verdicts."""

from __future__ import annotations

import importlib
import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.checkers import check, formats
from support import ROOT

BENCHMARKS = ROOT / "benchmarks"


@pytest.fixture
def load(monkeypatch):
    monkeypatch.syspath_prepend(BENCHMARKS)
    return importlib.import_module


def run_benchmark(*arguments):
    command = [sys.executable, BENCHMARKS / "checker.py", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def python_command(program):
    return [sys.executable, "-c", program]


def test_each_run_has_an_empty_home(load):
    program = "from pathlib import Path; print(list(Path.home().iterdir())); (Path.home() / 'cache').touch()"
    assert [load("timed_process").run_timed(python_command(program)).stdout for _ in range(2)] == ["[]\n", "[]\n"]


def test_a_command_is_killed_at_the_timeout(load):
    process = load("timed_process").run_timed(python_command("import signal; signal.pause()"), timeout_s=0.05)
    assert process.exit_code is None


@pytest.mark.integration
def test_a_process_that_outlives_the_command_is_counted_and_killed(load):
    program = """
import os, signal, time
readable, writable = os.pipe()
if pid := os.fork():
    os.read(readable, 1)
    print(pid)
else:
    while time.process_time() < 0.2:
        pass
    os.write(writable, b".")
    signal.pause()
"""
    process = load("timed_process").run_timed(python_command(program))
    assert process.exit_code == 0
    assert process.cpu_s >= 0.2
    assert not Path("/proc", process.stdout.strip()).exists()


@pytest.mark.parametrize(
    ("exit_code", "output", "problem"),
    [
        (0, "valid invalid", None),
        (0, "valid unknown", "1 unknown"),
        (0, "unknown valid", "wrong verdict: b is not valid"),
        (0, "unsupported", "unsupported"),
        (0, "valid yes", "failed, exit code 0"),
        (3, "valid", "failed, exit code 3"),
        (None, "valid", "timeout"),
    ],
)
def test_an_answer_is_compared_with_the_expected_verdicts(load, exit_code, output, problem):
    process = load("timed_process").TimedProcess(exit_code, output, 1, 1, 1)
    expected = {Path("a"): load("checker_cases").VALID, Path("b"): load("checker_cases").INVALID}
    assert load("checker").find_problem(process, output.split(), expected) == problem


def test_checkers_must_agree_where_either_verdict_is_possible(load):
    process, expected = load("timed_process").TimedProcess(0, "", 1, 1, 1), {Path("a"): load("checker_cases").EITHER}
    assert load("checker").find_problem(process, ["valid"], expected) is None
    assert load("checker").find_problem(process, ["invalid"], expected) == "wrong verdict: a is not invalid"


def test_a_command_with_a_problem_has_no_speed_up(load):
    checker = load("checker")
    fast, slow, killed = (checker.Measurement(*one) for one in ((1, 1, 1, None), (3, 2, 1, None), (9, 9, 1, "timeout")))
    assert checker.compute_speed_up({"splitbrain": fast, "baseline": slow}) == 3
    assert checker.compute_speed_up({"splitbrain": fast, "baseline": killed}) is None


def test_a_run_of_the_baseline_that_fills_its_cache_is_repeated(load, tmp_path):
    python, package, home = tmp_path / "python", tmp_path / "package", tmp_path / "home"
    package.mkdir()
    home.mkdir()
    python.write_text(
        f'#!/bin/sh\nif [ "$1" = -c ]; then echo "{package}"\n'
        'elif [ -e ~/cache ]; then echo "warm$PYTHONPATH"; else touch ~/cache; echo cold; fi\n'
    )
    python.chmod(0o755)
    (case,) = (case for case in load("checker_cases").list_cases(None, None) if case.model == "account")
    assert load("checker").Baseline(str(python), home).check(case, [], 60)[1] == ["warm"]


@pytest.mark.parametrize(
    ("generator", "count", "model"), [("jepsen_register", 200, "cas-register"), ("invalid_store", 5000, "kv")]
)
def test_a_generated_file_has_its_expected_verdict(load, generator, count, model, tmp_path):
    cases = load("checker_cases")
    ((path, verdicts),) = cases.generated(getattr(cases, generator), count)(tmp_path).items()
    assert {check(formats.read(path), model).verdict} == verdicts


@pytest.mark.parametrize("suffix", ["jsonl", "edn"])
def test_transactions_are_valid_in_both_formats(load, suffix, tmp_path):
    (path,) = load("checker_cases").write_list_append(100, suffix, tmp_path)
    result = check(history := formats.read(path), "list-append")
    assert (result.verdict, len(history)) == ("valid", 100)


@pytest.mark.parametrize("suffix", ["jsonl", "edn", "txt", "log"])
def test_the_register_is_valid_in_every_format(load, suffix, tmp_path):
    (path,) = load("checker_cases").write_register_as(100, suffix, tmp_path)
    result = check(history := formats.read(path), "cas-register")
    assert (result.verdict, len(history)) == ("valid", 100)


@pytest.mark.integration
def test_the_custom_model_accepts_its_histories(load, tmp_path):
    cases = load("checker_cases")
    (path,) = cases.generated(cases.account, 100)(tmp_path)
    assert subprocess.check_output([sys.executable, BENCHMARKS / "account_model.py", path], text=True) == "valid\n"


@pytest.mark.integration
@pytest.mark.parametrize(("verdict", "exit_code"), [("valid", 0), ("unknown", 0), ("invalid", 1)])
def test_a_peer_gets_the_model_and_the_files_and_must_be_right(verdict, exit_code, tmp_path):
    (log := tmp_path / "c01-ok.txt").write_text(
        '{:process 0, :type :invoke, :f :put, :key "0", :value "x"}\n'
        '{:process 0, :type :ok, :f :put, :key "0", :value "x"}\n'
    )
    peer = python_command(f"import sys; assert sys.argv[1:] == ['kv', 'null', {str(log)!r}]; print({verdict!r})")
    done = run_benchmark("kv/by-key", "--kv", tmp_path, "--peer", shlex.join(peer), "--repeat", "1", "--json")
    assert done.returncode == exit_code, done.stderr
    row = json.loads(done.stdout)["kv/by-key"]
    assert row["splitbrain"]["problem"] is None
    assert (row["peer"]["problem"] is None) == (verdict == "valid")


@pytest.mark.integration
@pytest.mark.parametrize(
    ("arguments", "message"),
    [("etcd", "need --etcd"), ("--peer /no/such/peer", "not an executable"), ("--repeat 0", "at least 1")],
)
def test_bad_arguments_are_refused(arguments, message):
    done = run_benchmark(*arguments.split())
    assert (done.returncode, message in done.stderr) == (2, True)
