"""Custom faults, custom checks and faults that logs trigger, in whole runs in every environment with real nodes."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from support import SUPPORT
from support.processes.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("own_home")]

ADAPTER = f"{SUPPORT / 'toys' / 'failpoint_store.py'}:FailpointStore"
BROKEN = f"{SUPPORT / 'toys' / 'failpoint_store.py'}:BrokenFaults"
LOCAL = ("--env", "local", "--nodes", "3")
DEADLINE_S = 180


def command(*words):
    return [sys.executable, "-P", "-m", "splitbrain", *map(str, words)]


def splitbrain(*words):
    return subprocess.run(command(*words), capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def run_words(store, nemesis, *more, system=ADAPTER, seconds=4):
    pace = ("--interval", 2, "--time-limit", seconds, "--rate", 50, "--seed", 1)
    return ["run", "--system", system, "--nemesis", nemesis, *pace, "--store", store, *more]


def read_results(run):
    return json.loads((run / "results.json").read_text())


@pytest.mark.rotated
@pytest.mark.parametrize(
    "where", ["local", *(pytest.param(name, marks=pytest.mark.docker) for name in ("docker", "attach", "ssh"))]
)
def test_custom_faults_and_checks_are_recorded_shown_and_replayed(where, request, tmp_path):
    place, store = request.getfixturevalue(where), tmp_path / "store"
    nemesis = "failpoint:one,run-command:on=/failpoint set to T[a-z]{1,3}$/"
    done = splitbrain(*run_words(store, nemesis, "--tuning", "check=fail", *place))
    run = (store / "latest").resolve()
    results = read_results(run)
    verdicts = {name: check["verdict"] for name, check in results["checks"].items() if check["verdict"] != "valid"}
    assert (done.returncode, verdicts) == (1, {"failpoints-off": "invalid"}), done.stdout
    assert "told to fail" in results["reason"]
    first = {row["fault"]: row for row in reversed(results["faults"])}
    (target,) = first["failpoint"]["nodes"]
    assert first["failpoint"]["evidence"] == {"returned": {target: {"enabled": True}}}
    assert first["run-command"]["evidence"] == {"returned": {target: {"status": 0, "output": f"ran on {target}"}}}
    assert first["run-command"]["resolved"] == f'{target}, after {target} logged "failpoint set to True"'

    assert splitbrain("report", run).returncode == 0
    page = (run / "report.html").read_text()
    assert all(text in page for text in ("run-command", f"ran on {target}", "failpoints-off", "told to fail"))

    refused = splitbrain("replay", run, "--store", tmp_path / "replays")
    assert (refused.returncode, "--system" in refused.stderr) == (254, True)
    access = place[2:] if where in ("attach", "ssh") else ()
    again = splitbrain("replay", run, "--system", ADAPTER, *access, "--store", tmp_path / "replays")
    assert again.returncode == 1, again.stdout + again.stderr
    repeated = {row["fault"]: row["nodes"] for row in reversed(read_results(tmp_path / "replays/latest")["faults"])}
    assert repeated == {name: row["nodes"] for name, row in first.items()}


@pytest.mark.rotated
@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("raises", "`start` raised ZeroDivisionError: division by zero (failpoint_store.py:"),
        ("returns-none", "`start` returned None"),
        ("returns-false", "`start` returned False"),
        ("returns-failure", "`start` returned a command that failed"),
        ("stuck", "stuck was not healed: n1: `stop` raised OSError: the valve is stuck"),
        ("hanging", "hanging was not healed: n1: `start` is still running"),
        (
            "kill:on=never logged",
            "no kill took place; no node that could be targeted logged a line that matches `never",
        ),
    ],
)
def test_a_fault_that_did_not_work_makes_the_run_inconclusive(local, tmp_path, fault, reason):
    done = splitbrain(*run_words(tmp_path, fault, "--env", "local", "--nodes", 1, system=BROKEN, seconds=1))
    assert done.returncode == 2
    assert reason in read_results(tmp_path / "latest")["reason"]


def test_a_custom_fault_is_stopped_once_its_killed_node_is_back(local, tmp_path, monkeypatch):
    monkeypatch.setenv("FAILPOINT_CALLS", str(calls := tmp_path / "calls"))
    nemesis = "failpoint:all:interval=1,kill:all:on=True:interval=6"
    done = splitbrain(*run_words(tmp_path / "store", nemesis, *local, seconds=6))
    assert done.returncode == 0, done.stdout
    failpoint, kill, *_ = read_results(tmp_path / "store/latest")["faults"]
    assert failpoint["begin"] < kill["begin"] < kill["end"] < failpoint["end"]
    methods = [line.split()[0] for line in calls.read_text().splitlines()]
    assert methods.count("start") == methods.count("stop")


@contextmanager
def run_with_active_failpoint(tmp_path, nemesis, last_fault):
    store = tmp_path / "store"
    words = command(*run_words(store, nemesis, *LOCAL, "--interval", 600, seconds=10))
    history = store / "current" / "history.jsonl"

    def has_begun():
        lines = history.read_text().splitlines() if history.exists() else []
        return any(f"start-{last_fault}" in line and "believed_ms" in line for line in lines)

    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as harness:
        try:
            eventually("the faults are active", has_begun, DEADLINE_S, harness)
            yield harness
        finally:
            harness.kill()


@pytest.mark.parametrize("other", ["pause", "kill", "clients"])
def test_stop_runs_after_ctrl_c_even_if_another_fault_hides_the_node(local, tmp_path, monkeypatch, other):
    monkeypatch.setenv("FAILPOINT_CALLS", str(calls := tmp_path / "calls"))
    with run_with_active_failpoint(tmp_path, f"failpoint:one,{other}:all:on=True", other) as harness:
        harness.send_signal(signal.SIGINT)
        assert harness.wait(DEADLINE_S) == 128 + signal.SIGINT
    started, stopped = calls.read_text().splitlines()
    assert stopped == started.replace("start", "stop")


def test_heal_lists_the_custom_faults_that_it_cannot_undo(local, tmp_path):
    with run_with_active_failpoint(tmp_path, "failpoint:all", "failpoint") as harness:
        os.kill(harness.pid, signal.SIGKILL)
    output = eventually("the run is dead", lambda: "died" in (out := splitbrain("heal").stdout) and out, DEADLINE_S)
    assert "not undone: the custom fault failpoint at n1, n2, n3" in output


@pytest.mark.rotated
def test_a_campaign_counts_custom_faults_and_all_includes_them(local, tmp_path):
    words = ["campaign", "--name", "c", "--system", ADAPTER, "--env", "local", "--nodes", 1, "--seeds", 1]
    words += ["--nemesis", "failpoint,restart:on=/set to T.ue,?/", "--nemesis", "all", "--interval", 2, "--rate", 50]
    done = splitbrain(*words, "--time-limit", 4, "--store", tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    faults = sorted(
        (
            {row["fault"] for row in read_results(path.parent)["faults"]}
            for path in tmp_path.glob("c*/[0-9]*/results.json")
        ),
        key=len,
    )
    assert faults[0] == {"failpoint", "restart"}
    assert faults[1] > {"failpoint", "run-command", "kill", "pause"}


def test_a_role_that_no_node_has_is_refused(local, tmp_path):
    done = splitbrain(*run_words(tmp_path, "kill:role=router", "--env", "local", "--nodes", 1))
    assert (done.returncode, "kill:role=router: no node has this role" in done.stderr) == (254, True)


def test_a_node_that_exits_as_the_adapter_expects_is_started_again(local, tmp_path):
    system = ADAPTER.replace("FailpointStore", "AbortsByDesign")
    done = splitbrain(*run_words(tmp_path, "abort:one:interval=60", *local, system=system))
    assert done.returncode == 0, done.stdout
    assert [row["signal"] for row in read_results(tmp_path / "latest")["exits"]] == ["SIGABRT"]


def test_a_crash_while_shutting_down_for_an_upgrade_is_a_failure(local, tmp_path):
    system = ADAPTER.replace("FailpointStore", "CrashesOnShutdown")
    done = splitbrain(*run_words(tmp_path, "upgrade", "--env", "local", "--nodes", 1, system=system))
    assert (done.returncode, "n1 crashed with SIGSEGV" in read_results(tmp_path / "latest")["reason"]) == (1, True)


def test_custom_faults_end_before_a_lasting_fault_begins(local, tmp_path):
    splitbrain(*run_words(tmp_path, "failpoint:all:interval=60,pause:one:lasting", *local, "--recovery-timeout", 3))
    failpoint, pause = read_results(tmp_path / "latest")["faults"]
    assert failpoint["end"] < pause["begin"]
