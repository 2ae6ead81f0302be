"""What a stopped run has recorded is checked, and what the stop itself causes is no result."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

import pytest

from splitbrain.harness.stored_runs.files import load_row
from support import ROOT
from support.runs.campaigns import SHORT, started, summary, the_campaign

ONE_RUN = (*SHORT, "--seeds", "1", "--keep", "all")
TOY = ROOT / "tests" / "support" / "toys" / "stopping_store.py"
REAL = ("--system", TOY, "--env", "local", "--nodes", 1, "--nemesis", "none", "--rate", 100)
DEADLINE_S = 120


def stop(run, has_violation):
    """Leave the run as if its campaign had been killed in the middle of a line."""
    for path in (
        run / "row.json",
        run / "results.json",
        run.parent / "summary.json",
        *run.parents[1].glob("catalogue.*"),
    ):
        path.unlink()
    lines = (run / "history.jsonl").read_text().splitlines()
    events = [json.loads(line) for line in lines[: len(lines) // 2]]
    if has_violation:
        next(event for event in events if (event["type"], event["f"]) == ("ok", "read"))["value"] = 987654321
    (run / "history.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events) + lines[-1][:20])


@pytest.mark.integration
def test_a_violation_counts_beside_its_repeat_wherever_the_campaign_goes(splitbrain, campaign_of, tmp_path):
    campaign = campaign_of(*ONE_RUN)
    stop(campaign / "000-1", has_violation=True)
    assert "000-1" not in splitbrain("runs", "--verdict", "invalid")[1]
    assert splitbrain("gate", "campaign", "--write-baseline", "known.json")[0] == 1
    assert "000-1" in splitbrain("runs", "--verdict", "invalid")[1]

    code, out, _ = splitbrain("campaign", "--resume", "--json", "--archive", "runs.tgz")
    assert (code, [run["verdict"] for run in summary(out)["runs"]]) == (1, ["invalid", "valid"])
    assert "987654321" in (campaign / "report.html").read_text()
    assert splitbrain("merge", campaign, campaign, "--store", "merged")[0] == 1
    subprocess.run(["tar", "-xzf", "runs.tgz", "--one-top-level=download"], check=True, timeout=DEADLINE_S)
    for store in ("store", "merged", "download/store"):
        assert splitbrain("gate", "campaign", "--store", store)[0] == 1
        assert splitbrain("gate", "campaign", "--store", store, "--baseline", "known.json")[0] == 0


@pytest.mark.slow
@pytest.mark.parametrize("command", [("campaign", "--resume", "--gate"), ("merge", "campaign")])
def test_resuming_and_merging_check_a_stopped_run(splitbrain, campaign_of, command):
    stop(campaign_of(*ONE_RUN) / "000-1", has_violation=True)
    assert splitbrain(*command)[0] == 1


@pytest.mark.slow
def test_a_copy_of_a_stopped_run_stays_as_it_is(splitbrain, campaign_of):
    run = campaign_of(*ONE_RUN) / "000-1"
    stop(run, has_violation=True)
    copy = shutil.copytree(run, run.with_name("first-try"))
    before = {path: path.lstat().st_mtime_ns for path in copy.rglob("*")}
    assert splitbrain("campaign", "--resume", "--gate")[0] == 1
    assert {path: path.lstat().st_mtime_ns for path in copy.rglob("*")} == before


@pytest.mark.slow
def test_a_history_that_cannot_be_checked_keeps_the_gate_from_passing(splitbrain, campaign_of):
    run = campaign_of(*ONE_RUN) / "000-1"
    stop(run, has_violation=False)
    intact = (run / "history.jsonl").read_text()
    (run / "history.jsonl").write_text(f"damaged\n{intact}")
    assert splitbrain("campaign", "--resume", "--gate")[0] == 2
    (run / "history.jsonl").write_text(intact)
    assert splitbrain("campaign", "--resume", "--gate")[0] == 0
    assert load_row(run).verdict == "interrupted"


WORKLOAD = """
import os, signal
from pathlib import Path
from splitbrain import Operation, check
from splitbrain.harness.workloads.register import CasRegister

Path("imported").touch()

class Fragile(CasRegister):
    is_prefix_closed = True

    def check(self, history, budget):
        if Path("kill").exists():
            os.kill(os.getpid(), signal.SIGKILL)
        return check([Operation(process=0, f="read", result=1, call_time=0, return_time=1)], "register")
"""


@pytest.mark.slow
def test_a_custom_workload_is_imported_only_if_the_user_names_it(splitbrain, tmp_path):
    Path("fragile.py").write_text(WORKLOAD)
    axes = 'axes = { env = "sim", nemesis = "none", workload = "fragile.py" }'
    Path("night.toml").write_text(f"time_limit_s = 1\n{axes}\nseeds = {{ count = 1 }}\ngate = {{ max_unknown = 1 }}")
    Path("kill").touch()
    assert started("campaign", "night.toml", "--gate").wait(DEADLINE_S) == 2
    for name in ("kill", "imported"):
        Path(name).unlink()
    assert started("gate", "night").wait(DEADLINE_S) == 2
    assert not Path("imported").exists()
    assert started("gate", "night.toml").wait(DEADLINE_S) == 1


# -- real signals


def wait_until(condition):
    deadline_s = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)


def count_events(tmp_path):
    return sum(path.read_bytes().count(b"\n") for path in tmp_path.glob("store/*/[0-9]*/history.jsonl"))


def list_tree(pid):
    found = [pid]
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):
            found += [each for child in file.read_text().split() for each in list_tree(int(child))]
    return found


def send(pids, number):
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


STOPS = {
    "campaign": lambda tree: send(tree[:1], signal.SIGTERM),
    "hangup": lambda tree: send(tree[:1], signal.SIGHUP),
    "parents first": lambda tree: send(tree, signal.SIGTERM),
    "children first": lambda tree: send(tree[::-1], signal.SIGTERM),
    "kill": lambda tree: send(tree, signal.SIGKILL),
}


@pytest.fixture
def begin(tmp_path, monkeypatch):
    """Return a function that starts a command on the toy, and returns once the bug, if any, is well in the past."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TOY_BUG", str(tmp_path / "bug"))
    processes = []

    def begin(*words, bug=None):
        if bug:
            Path("bug").write_text(bug)
        # A killed run would leave its bridge in the namespace of these tests.
        processes.append(started(*words, *REAL, SPLITBRAIN_NAMESPACE=""))
        wait_until(lambda: processes[-1].poll() is not None or (count_events(tmp_path) and not Path("bug").exists()))
        assert processes[-1].poll() is None, processes[-1].communicate()
        count = count_events(tmp_path)
        wait_until(lambda: count_events(tmp_path) > count + (400 if bug else 20))
        return processes[-1]

    yield begin
    for process in processes:
        process.kill()
        process.communicate()


@pytest.mark.slow
@pytest.mark.local
@pytest.mark.parametrize(
    ("how", "bug"),
    [*((how, "line") for how in STOPS), *((how, "answer") for how in ("campaign", "parents first", "kill"))],
)
def test_the_gate_finds_a_violation_from_before_the_stop_without_the_adapter(begin, tmp_path, how, bug):
    process = begin("campaign", "--seeds", 1, "--time-limit", 100, bug=bug)
    STOPS[how](list_tree(process.pid))
    process.communicate(timeout=DEADLINE_S)
    Path("imported").unlink()
    gate = started("gate", "campaign", "--report", "junit,markdown,html,json")
    assert gate.wait(DEADLINE_S) == 1, gate.communicate()
    assert not Path("imported").exists()
    (signature,) = load_row(the_campaign(tmp_path / "store") / "000-1").signatures
    assert signature.checker == {"answer": "linearizable", "line": "log-patterns"}[bug]


@pytest.mark.slow
@pytest.mark.local
def test_a_resumed_campaign_hides_the_secrets_of_a_run_that_was_killed(begin, tmp_path):
    Path("settings.conf").write_text("password = Zq7-file-7391")
    process = begin("campaign", "--seeds", 1, "--time-limit", 8, bug="secret")
    STOPS["kill"](list_tree(process.pid))
    process.communicate(timeout=DEADLINE_S)
    reports = ("--gate", "--report", "junit,markdown,html,json", "--to", "report")
    gate = started("gate", "campaign", "--report", "junit,markdown,html,json", "--to", "report/gate")
    printed = "".join(gate.communicate(timeout=DEADLINE_S))
    assert (gate.returncode, "--resume" in printed) == (254, True), printed
    resumed = started("campaign", "--resume", "--system", TOY, *reports)
    printed += "".join(resumed.communicate(timeout=DEADLINE_S))
    assert resumed.returncode == 1, printed
    published = [*tmp_path.glob("report/**/*.*"), *tmp_path.glob("store/*/*/row.json")]
    text = printed + "".join(path.read_text() for path in published)
    assert ("$PASSWORD" in text, "Zq7" in text) == (True, False)


@pytest.mark.slow
@pytest.mark.local
def test_a_check_that_fails_just_before_the_stop_is_not_forgotten(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TOY_BUG", str(tmp_path / "bug"))
    gate = ("--gate", "--max-unknown", 1)
    started("campaign", "--seeds", 1, "--time-limit", 1, *REAL, *gate, TOY_CHECKED="1").communicate(timeout=DEADLINE_S)
    assert "broken" in load_row(the_campaign(tmp_path / "store") / "000-1").unchecked
    assert started("campaign", "--resume", "--system", TOY, *gate).wait(DEADLINE_S) == 2


@pytest.mark.local
@pytest.mark.parametrize("how", ["children first", pytest.param("parents first", marks=pytest.mark.slow)])
def test_what_a_service_manager_causes_is_no_result(begin, tmp_path, how):
    reports = ("--gate", "--report", "json,junit,html", "--to", "report", "--archive", "runs.tgz")
    process = begin("campaign", "--seeds", 1, "--time-limit", 100, *reports)
    STOPS[how](list_tree(process.pid))
    _, err = process.communicate(timeout=DEADLINE_S)
    row = load_row(the_campaign(tmp_path / "store") / "000-1")
    assert (process.returncode, row.verdict, row.awaits_check) == (130, "interrupted", False), err
    assert json.loads(Path("report/gate.json").read_text())["verdict"] == "unknown"
    assert sorted(os.listdir("report")) == ["campaign.html", "gate.json", "junit.xml"]
    assert Path("runs.tgz").exists()


@pytest.mark.slow
@pytest.mark.local
def test_a_run_is_interrupted_although_its_own_signal_comes_last(begin):
    process = begin("run", "--time-limit", 100)
    is_own = Path(f"/proc/{process.pid}/cmdline").read_bytes().__eq__
    send(
        [pid for pid in list_tree(process.pid) if not is_own(Path(f"/proc/{pid}/cmdline").read_bytes())], signal.SIGTERM
    )
    assert process.wait(DEADLINE_S) == 130


@pytest.mark.slow
@pytest.mark.local
def test_a_run_that_is_out_of_time_is_checked_at_once(begin, tmp_path):
    limits = ("--time-limit", 100, "--run-wall", 12, "--gate", "--max-unknown", 1)
    assert begin("campaign", "--seeds", 1, *limits, bug="answer").wait(DEADLINE_S) == 1
    row = load_row(the_campaign(tmp_path / "store") / "000-1")
    assert (row.verdict, row.ended) == ("invalid", "out of time")


@pytest.mark.integration
def test_the_reports_of_a_campaign_that_has_not_ended_do_not_call_it_valid(splitbrain, campaign_of):
    campaign = campaign_of(*SHORT, "--seeds", "2")
    shutil.rmtree(campaign / "000-2")
    (campaign / "summary.json").unlink()
    splitbrain("report", campaign)
    assert f"<title>{campaign.name}: unknown" in (campaign / "report.html").read_text()
