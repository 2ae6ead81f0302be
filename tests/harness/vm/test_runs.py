"""Whole commands with `--env vm`. They share one adapter, since every image takes half a minute to build and boot."""

import json
import os
import select
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import cli
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.harness.vm import cache, machine, tools
from support import ROOT

pytestmark = pytest.mark.slow

SYSTEM = ["--system", ROOT / "tests/support/toys/guest_system.py"]
CALM = [*SYSTEM, "--nodes", 1, "--nemesis", "none", "--time-limit", 0.5, "--rate", 60]
POWER = [*SYSTEM, "--nodes", 1, "--tuning", "sync=no", "--nemesis", "disk:lose:all,clock", "--interval", 1]


@pytest.fixture(autouse=True)
def _qemu(tmp_path, monkeypatch):
    if reason := tools.why_unavailable():
        if os.environ.get("GITHUB_ACTIONS"):  # the workflows name a runner that must be able to run them
            pytest.fail(reason)
        pytest.skip(reason)
    tools.ensure_tools(print)
    monkeypatch.chdir(tmp_path)


def start(*words):
    command = [sys.executable, "-m", "splitbrain", *map(str, words), "--json"]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def call(code, *words):
    out, err = (process := start(*words)).communicate(timeout=600)
    assert process.returncode == code, out + err
    return json.loads(out) if out else err


@pytest.mark.rotated
def test_the_test_of_determinism_notices_a_qemu_that_races():
    assert machine.is_deterministic()
    assert not all(machine.is_deterministic("shift=0,sleep=off") for _ in range(30))


@pytest.mark.rotated
def test_a_native_failure_becomes_one_that_replays_from_a_new_image_and_can_be_inspected(tmp_path, monkeypatch):
    native = call(1, "run", "--env", "local", *POWER, "--time-limit", 3, "--rate", 60, "--seed", 1)["run"]
    spent = call(2, "replay", native, *SYSTEM, "--env", "vm", "--wall", 1)
    assert (spent["found"], spent["runs"]) == (None, [])
    run = Path(call(1, "replay", native, *SYSTEM, "--env", "vm")["found"])
    assert run == Path("store/latest").resolve()

    shutil.copytree(cache.cache_directory(), "cache/splitbrain/vm", True, shutil.ignore_patterns("image-*", "draft"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    replay = call(1, "replay", run, *SYSTEM)
    assert replay["digest"]["equal"]
    assert replay["versions"]["recorded"] == replay["versions"]["replayed"]

    lines = (run / "history.jsonl").read_text().splitlines()
    command = "cp -r data $OUT; redis-cli -h $ADDRESS -p $PORT ping; cat /proc/$PID/comm"
    command += f"; {shutil.copy(shutil.which('grep'), tmp_path)} -o avx2 /proc/cpuinfo"
    at = ["--at", f"{json.loads(lines[10])['time']}ns", "--exec", command]
    past = call(0, "replay", run, *SYSTEM, *at, "--out", "past")
    assert past["output"].split() == ["PONG", "redis-server", "avx2"]
    assert Path("past/history.jsonl").read_text().splitlines() == lines[:10]
    assert any(path.stat().st_size for path in Path("past/data").rglob("*.aof"))
    shutil.rmtree("cache")


def test_seeds_differ_and_a_replay_with_other_input_says_so(monkeypatch):
    """This test is long but not rotated, so that every night has a whole run in the virtual machine."""
    call(0, "campaign", "--env", "vm", *CALM, "--seeds", "1..2", "--jobs", 1)
    digests = {json.loads(path.read_text())["digest"] for path in Path("store").rglob("results.json")}
    assert len(digests) == 2
    assert call(0, "run", "--env", "vm", *CALM, "--seed", 1, "--directory", "run")["digest"] in digests
    call(254, "replay", "run", *SYSTEM, "--at", 1000, "--exec", "true")
    monkeypatch.setenv("GUEST_ACTION", "pass")
    replay = call(2, "replay", "store/latest", *SYSTEM)
    assert ["GUEST_ACTION" in cause for cause in replay["causes"]] == [True]
    assert replay["difference"]["index"] == 0
    end_s = json.loads(Path("run/history.jsonl").read_text().splitlines()[-1])["time"] / 1e9
    assert not call(2, "replay", "run", *SYSTEM, "--at", end_s, "--exec", "true")["is_prefix"]


@pytest.mark.rotated
def test_a_scenario_with_a_client_process_runs_for_pytest_and_leaves_this_machine_alone(tmp_path):
    shutil.copy(ROOT / "tests/support/toys/line_client.py", "client.py")
    options = {"client": "python3 client.py .", "scenario": ["wait 300ms"], "time_limit": 0.3, "concurrency": 2}
    run = run_case(define_case(seed=1, env="vm", system="redis", nodes=1, **options), tmp_path / "store")
    assert run.results.checks["linearizable"].verdict == "valid"
    assert run.results.operations["ok"] > 10
    assert sorted(os.listdir()) == ["client.py", "store"]  # the client keeps its registers in this directory


@pytest.mark.rotated
def test_a_file_that_the_guest_lacks_is_named_and_not_blamed_on_the_system(tmp_path, monkeypatch):
    (tmp_path / "plugin").touch()
    monkeypatch.setenv("GUEST_ACTION", f"open('{tmp_path}/plugin')")
    assert f"{tmp_path}/plugin; add" in call(2, "run", "--env", "vm", *CALM, "--startup-timeout", 2)["reason"]


@pytest.mark.rotated
def test_a_crash_before_the_cluster_forms_may_be_the_fault_of_the_image(monkeypatch):
    monkeypatch.setenv("GUEST_ACTION", "nodes[0].run('kill -SEGV $(cut -d\" \" -f1 node.pid); sleep 1')")
    call(1, "run", "--env", "local", *CALM)
    assert "extra_files" in call(2, "run", "--env", "vm", *CALM)["reason"]
    assert call(2, "replay", "store/latest", *SYSTEM)["digest"]["equal"]


@pytest.mark.rotated
@pytest.mark.parametrize(
    "action",
    ["os.kill(os.getpid(), 19)", "os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(99)); any(iter(int, 1))"],
    ids=["the harness", "the whole guest"],
)
def test_a_hang_is_unknown(monkeypatch, capsys, action):
    call(0, "run", "--env", "vm", *CALM)  # a boot is silent for longer
    monkeypatch.setenv("GUEST_ACTION", action)
    monkeypatch.setattr(machine, "SILENCE_S", 20)
    timeouts = ["--startup-timeout", 5, "--recovery-timeout", 1]
    assert cli.call([*map(str, ["run", "--env", "vm", *CALM, *timeouts, "--json"])]) == 2
    assert "hangs" in json.loads(capsys.readouterr().out)["reason"]


@pytest.mark.rotated
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGKILL, -9)])
def test_no_qemu_outlives_the_command(tmp_path, monkeypatch, number, code):
    monkeypatch.setenv("TMPDIR", str(tmp_path))  # for what SIGKILL leaves
    with start("run", "--env", "vm", *SYSTEM, "--nodes", 1, "--nemesis", "none", "--time-limit", 100) as process:
        next(line for line in process.stderr if "passed in the guest" in line)
        qemu = os.pidfd_open(int(subprocess.check_output(["pgrep", "-P", str(process.pid), "qemu"])))
        process.send_signal(number)
        assert process.wait(60) == code
    assert select.select([qemu], [], [], 60)[0]
    os.close(qemu)
