"""A custom workload's failures reach every output, and `check --workload` finds them again."""

import json
import shutil

import pytest

from splitbrain import Failure, Result, Verdict
from splitbrain.harness.checks.outcome import MAX_CUSTOM_RULES, convert_failures
from splitbrain.harness.cli import call
from support.processes.check_command import history, run

SOURCE = r"""
from dataclasses import replace
from splitbrain import Failure, ObjectWorkload, Operation, Result, Verdict, check

def judge(reason="fine", failures=(), verdict=Verdict.VALID):
    return Result(verdict=verdict, reason=reason, engine="own", operations=1, failures=failures)

class Several(ObjectWorkload):
    calls = ["read"]

    def choose(self, random, thread, number):
        return "read", None

    def check(self, history, budget):
        return judge(failures=[Failure(f"rule {n % 5}", f"key {n}\n<b>proof {n}\x1b") for n in range(6)])

class Mixed(Several):
    def check(self, history, budget):
        stale = check([Operation(f="read", result=1, call_time=0, return_time=1)], "register")
        return replace(stale, failures=[Failure("extra")])

class Undecided(Several):
    def check(self, history, budget):
        return judge(failures=[Failure("extra")], verdict=Verdict.UNKNOWN)

class Promises(Several):
    has_transactions = can_be_eventual = True

    def check(self, history, budget):
        print("debugging")
        return judge(f"{self.versions} {self.isolation} {self.consistency}")

class Crashes(Several):
    def check(self, history, budget):
        raise SystemExit(0)
"""
SIM = ["--env", "sim", "--nodes", "1", "--nemesis", "none", "--time-limit", "1", "--rate", "20"]


@pytest.fixture(scope="module")
def own(tmp_path_factory):
    path = tmp_path_factory.mktemp("own") / "own.py"
    path.write_text(SOURCE)
    return path


def record(workload, store):
    assert call(["run", *SIM, "--workload", workload, "--store", str(store)]) == 1
    return (store / "latest").resolve()


@pytest.fixture(scope="module")
def recorded(own):
    return record(f"{own}:Several", own.parent / "store")


def copy_with(recorded, directory, **fields):
    copy = shutil.copytree(recorded, directory / "copy")
    (copy / "test.json").write_text(json.dumps(json.loads((copy / "test.json").read_text()) | fields))
    return copy


def read_row(directory):
    return json.loads((directory / "results.json").read_text())["checks"]["linearizable"]


def test_every_failure_is_reported_and_escaped(own, tmp_path, capsys):
    directory = record(f"{own}:Several", tmp_path)
    row, screen, page = read_row(directory), capsys.readouterr().out, (directory / "report.html").read_text()
    assert [found["violation"]["rule"] for found in (row, *row["others"])] == [f"rule {n}" for n in range(5)]
    assert (row["reason"], row["is_complete"]) == ("rule 0: key 0 (and 1 more)", True)
    again = run(directory, "--workload", f"{own}:Several", "--time-limit", 60)
    assert again.exit_code == 1
    for n in range(5):
        assert f"rule {n}: key {n}" in screen
        assert f"&lt;b&gt;proof {n}\\x1b" in page
        assert f"<b>proof {n}\\x1b" in again.stdout


def test_failures_hide_neither_a_counterexample_nor_an_unfinished_check(own, tmp_path):
    row = read_row(record(f"{own}:Mixed", tmp_path))
    assert (row["violation"]["kind"], [other["reason"] for other in row["others"]]) == ("counterexample", ["extra"])
    assert not read_row(record(f"{own}:Undecided", tmp_path))["is_complete"]


@pytest.mark.slow
def test_a_baseline_must_accept_each_failure(own, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    call(["campaign", "--name", "c", *SIM, "--workload", f"{own}:Several", "--seeds", "1..1", "--shrink-budget", "0"])
    assert call(["gate", "c", "--write-baseline", "known.json"]) == 1
    assert call(["gate", "c", "--baseline", "known.json"]) == 0
    known = json.loads((tmp_path / "known.json").read_text())
    for entries in (known["failures"][:-1], [{"signature": known["failures"][0]["signature"]}]):
        (tmp_path / "known.json").write_text(json.dumps(known | {"failures": entries}))
        assert call(["gate", "c", "--baseline", "known.json"]) == 1


def test_text_is_bounded():
    failures, is_complete = convert_failures([Failure(str(n), ("x" * 600 + "\n") * 300) for n in range(60)])
    assert (len(failures), is_complete) == (MAX_CUSTOM_RULES, False)
    assert [len(line) for line in (failures[0].reason, *failures[0].detail.split("\n"))] == [500] * 201


def test_malformed_failures_are_refused():
    for rule in (" ", "two\nlines", "x" * 201):
        with pytest.raises(ValueError, match="one line"):
            Failure(rule)
    with pytest.raises(TypeError, match="must be a list"):
        Result(verdict=Verdict.VALID, reason="", engine="", operations=1, failures=["lost"])


def test_the_workload_gets_the_promises_of_the_run(own, recorded, tmp_path):
    copy = copy_with(recorded, tmp_path, system="etcd", tuning="isolation=snapshot-isolation", consistency="eventual")
    for options, level in [([], "snapshot-isolation"), (["--isolation", "read-committed"], "read-committed")]:
        (row,) = json.loads(run(copy, "--workload", f"{own}:Promises", "--json", *options).stdout)["files"]
        assert row["reason"].startswith("counted ")
        assert row["reason"].endswith(f"{level} eventual")


def test_recorded_code_runs_only_if_it_is_named(recorded, tmp_path):
    code, marker = tmp_path / "adapter.py", tmp_path / "imported"
    code.write_text(f"from splitbrain.systems import Raft\nopen({str(marker)!r}, 'w').close()\nclass Own(Raft): pass")
    copy = copy_with(recorded, tmp_path, system=str(code), workload=str(code))
    assert f"--workload {code}" in run(copy).stderr  # reads alone fit several models
    history(copy / "history.jsonl", 1)
    (copy / "results.json").unlink()
    assert f"--workload {code}" in run(copy).stdout
    assert run(copy, "--workload", "register").exit_code == 0
    assert not marker.exists()
    assert run(copy, "--workload", "register", "--system", code).exit_code == 0


def test_files(own, tmp_path):
    good, bad, empty = history(tmp_path / "good.jsonl", 1), history(tmp_path / "bad.jsonl", 2), tmp_path / "e.jsonl"
    empty.write_text(good.read_text().splitlines(keepends=True)[0])
    assert [run(path, "--workload", "register").exit_code for path in (good, bad)] == [0, 1]
    assert run(empty, "--workload", f"{own}:Promises").exit_code == 2
    assert run(good, "--workload", f"{own}:Crashes").exit_code == 2
    bad.write_text(bad.read_text().replace('"key"', '"shard":1,"key"'))
    assert "shard" in run(bad, "--workload", "register").stderr


@pytest.mark.parametrize(
    "options",
    ["--model set", "--invariants", "--all", "--isolation serializable", "--consistency eventual", "--system raft"],
)
def test_no_option_is_ignored(tmp_path, options):
    ended = run(history(tmp_path / "h.jsonl", 1), "--workload", "register", *options.split())
    assert (ended.exit_code, ended.stderr.count("\n")) == (254, 1)
    assert options.split()[0] in ended.stderr
