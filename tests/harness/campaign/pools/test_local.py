"""A run as a process: how it ends is told apart, and nothing of it is left."""

from __future__ import annotations

import json
import os
import resource
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from splitbrain.harness.campaign.gate.decision import evaluate_gate
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.campaign.pools import local
from splitbrain.harness.campaign.pools.local import ChildProcesses, RunLimits, Task, run_all, run_process
from splitbrain.harness.stored_runs.files import Assignment
from splitbrain.harness.stored_runs.jobs import Cell
from support.processes.waiting import eventually
from support.runs.campaigns import CELL

DEADLINE_S = 60.0
AMPLE = RunLimits(wall_s=DEADLINE_S, memory_mb=8192)
SIM = ["--env", "sim", "--nodes", "3", "--nemesis", "none", "--seed", "1", "--time-limit"]


def program(monkeypatch, text):
    """Let runs be this program instead, under the limits that they have."""
    header = "from splitbrain.harness.campaign.pools.forkserver import serve_fork_requests"
    text = f"{header}\nif serve_fork_requests(): exec({text!r})"
    monkeypatch.setattr(local, "FORK_SERVER_COMMAND", (sys.executable, "-c", text))


@pytest.fixture
def children():
    """The processes of the test's runs."""
    children = ChildProcesses()
    yield children
    children.stop()


def alive(pid):
    """Whether that process runs; one that is dead but not reaped does not."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


def parent_of(pid):
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


@pytest.mark.integration
def test_a_run_that_ends_has_its_results(tmp_path, children):
    assert run_process([*SIM, "1"], tmp_path, tmp_path / "store", AMPLE, children).ended == "ended"
    assert (tmp_path / "results.json").exists()


@pytest.mark.integration
def test_a_run_that_is_refused_says_why(tmp_path, children):
    end = run_process(["--env", "cloud"], tmp_path, tmp_path, AMPLE, children)
    assert end.ended == "refused"
    assert "cloud" in end.last_line


@pytest.mark.parametrize(
    ("text", "ended"),
    [
        ("raise SystemExit(255)", "crash"),
        ("import os; os.abort()", "crash"),
        ("x = bytearray(1 << 33)", "out of memory"),
        ("import os, signal; os.kill(os.getpid(), signal.SIGKILL)", "out of memory"),
        ("raise SystemExit(130)", "interrupted"),
        ("raise SystemExit(1)", "crash"),
        ("raise SystemExit(0)", "crash"),
    ],
)
def test_without_results_no_exit_is_a_verdict(tmp_path, monkeypatch, text, ended, children):
    program(monkeypatch, text)
    assert run_process([], tmp_path, tmp_path, RunLimits(DEADLINE_S, 512), children).ended == ended


def test_a_run_may_take_no_more_memory_than_the_campaign(tmp_path, monkeypatch, children):
    program(monkeypatch, "import resource, sys; print(resource.getrlimit(resource.RLIMIT_AS), file=sys.stderr)")
    limited = ("prlimit", f"--as={1 << 30}", *local.FORK_SERVER_COMMAND)
    monkeypatch.setattr(local, "FORK_SERVER_COMMAND", limited)
    assert run_process([], tmp_path, tmp_path, AMPLE, children).last_line == str((1 << 30, 1 << 30))


@pytest.mark.integration
def test_one_that_takes_too_long_is_ended_with_all_its_children(tmp_path, monkeypatch, children):
    program(
        monkeypatch,
        "import subprocess, sys, time, pathlib; "
        "child = subprocess.Popen([sys.executable, '-c', 'import time; time.sleep(1000)']); "
        f"pathlib.Path({str(tmp_path / 'pid')!r}).write_text(str(child.pid)); time.sleep(1000)",
    )
    end = run_process([], tmp_path, tmp_path, RunLimits(5.0, 8192), children)
    assert (end.ended, end.last_line) == ("out of time", "stopped after 5 s")
    pid = int((tmp_path / "pid").read_text())
    eventually("the child has ended", lambda: not alive(pid), DEADLINE_S)


@pytest.mark.integration
def test_one_that_will_not_end_is_killed(tmp_path, monkeypatch, children):
    monkeypatch.setattr(local, "_GRACE_S", 0.2)
    program(monkeypatch, "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); time.sleep(1000)")
    assert run_process([], tmp_path, tmp_path, RunLimits(1.0, 8192), children).ended == "out of time"


def test_stopping_ends_those_under_way_and_lets_none_begin(tmp_path, monkeypatch, children):
    program(monkeypatch, "import time; time.sleep(1000)")
    ends = []
    (tmp_path / "a").mkdir()
    thread = threading.Thread(
        target=lambda: ends.append(run_process([], tmp_path / "a", tmp_path, AMPLE, children).ended)
    )
    thread.start()
    eventually("it has begun", (tmp_path / "a" / local.OUTPUT).exists, DEADLINE_S)
    children.stop()
    thread.join(DEADLINE_S)
    assert ends == ["interrupted"]
    assert run_process([], tmp_path, tmp_path, AMPLE, children).ended == "interrupted"


_PARENT = """
import sys, threading
from pathlib import Path
from splitbrain.harness.campaign.pools.local import RunLimits, run_process
from splitbrain.harness.campaign.pools.local import ChildProcesses
run = Path(sys.argv[1])
words = ["--env", "sim", "--nodes", "3", "--nemesis", "none", "--time-limit", "100000", "--seed", "1"]
run_process(words, run, run, RunLimits(1000.0, 8192), ChildProcesses())
"""


def child_of(pid):
    return int(Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])


@pytest.mark.integration
def test_a_run_does_not_outlive_a_campaign_that_was_killed(tmp_path):
    parent = subprocess.Popen([sys.executable, "-c", _PARENT, str(tmp_path)])
    try:
        eventually("clients are at work", (tmp_path / "history.jsonl").exists, DEADLINE_S)
        starter = child_of(parent.pid)
        run = child_of(starter)
        assert alive(run)
    finally:
        parent.kill()
        parent.wait(DEADLINE_S)
    eventually("both have ended", lambda: not alive(run) and not alive(starter), DEADLINE_S)
    with suppress(ProcessLookupError):
        os.killpg(run, signal.SIGKILL)


_LEAVES_TRACES = """
import json, os, resource, signal, sys
from pathlib import Path
print(json.dumps({
    "starter": os.getppid(),
    "leads a group": os.getpgid(0) == os.getpid(),
    "memory": resource.getrlimit(resource.RLIMIT_AS),
    "files": [os.readlink(f"/proc/self/fd/{number}") for number in range(3)],
    "more files": len(os.listdir("/proc/self/fd")) - 3,
    "rest": [os.getcwd(), *sys.argv[1:2], *sorted(os.environ), str(signal.getsignal(signal.SIGTERM)), *sys.modules],
}), file=sys.stderr)
os.environ["LEFT"] = sys.modules["left"] = "behind"
os.dup(2)
os.chdir("/")
signal.signal(signal.SIGTERM, signal.SIG_IGN)
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
"""


@pytest.mark.integration
def test_a_run_finds_nothing_that_another_left(tmp_path, monkeypatch, children):
    program(monkeypatch, _LEAVES_TRACES)
    found = []
    for memory_mb in (512, 1024):
        run = tmp_path / str(memory_mb)
        run.mkdir()
        run_process([], run, tmp_path, RunLimits(DEADLINE_S, memory_mb), children)
        found.append(json.loads((run / local.OUTPUT).read_text()))
        assert found[-1].pop("leads a group")
        assert found[-1].pop("memory") == [memory_mb << 20, resource.getrlimit(resource.RLIMIT_AS)[1]]
        assert found[-1].pop("files") == [os.devnull, os.devnull, str(run / local.OUTPUT)]
    assert found[0] == found[1], "also the starter is the same"


@pytest.mark.integration
def test_a_run_whose_starter_is_killed_counts_as_killed_and_the_next_has_another(tmp_path, monkeypatch, children):
    program(monkeypatch, "import time; time.sleep(1000)")
    for _ in range(2):
        with ThreadPoolExecutor(1) as thread:
            end = thread.submit(run_process, [], tmp_path, tmp_path, AMPLE, children)
            (run,) = eventually("a run is under way", lambda: list(children._running), DEADLINE_S)
            os.kill(parent_of(run.pid), signal.SIGKILL)
            assert end.result(DEADLINE_S).ended == "out of memory"
        assert not alive(run.pid)


def test_without_a_starter_a_run_has_crashed(tmp_path, monkeypatch):
    monkeypatch.setattr(local, "FORK_SERVER_COMMAND", (sys.executable, "-c", "raise SystemExit(7)"))
    assignment = Assignment(campaign="c", job="j", cell=Cell(env="sim"), seed=1, attempt=1, began=0.0)
    (row,) = run_all([Task(store=tmp_path, run=tmp_path, assignment=assignment, limits=AMPLE)], jobs=1)
    assert (row.verdict, row.reason) == ("crash", "crash: the process that starts runs has ended with exit code 7")


def test_a_starter_may_print_while_it_starts(tmp_path, monkeypatch, children):
    program(monkeypatch, "import sys; print('begun', file=sys.stderr)")
    *command, text = local.FORK_SERVER_COMMAND
    monkeypatch.setattr(local, "FORK_SERVER_COMMAND", (*command, f"print('hello', flush=True)\n{text}"))
    assert run_process([], tmp_path, tmp_path, AMPLE, children).last_line == "begun"


@pytest.mark.integration
def test_a_starter_that_was_killed_between_runs_is_replaced(tmp_path, monkeypatch, children):
    program(monkeypatch, "import os, sys; print(os.getppid(), file=sys.stderr)")
    starter = int(run_process([], tmp_path, tmp_path, AMPLE, children).last_line)
    os.kill(starter, signal.SIGKILL)
    eventually("it has ended", lambda: not alive(starter), DEADLINE_S)
    assert int(run_process([], tmp_path, tmp_path, AMPLE, children).last_line) != starter


_IMPORTS = """
import os, sys
from importlib import import_module
from splitbrain.harness.campaign.pools.forkserver import PRELOADED_MODULES
for name in PRELOADED_MODULES:
    import_module(name)
threads, before = len(os.listdir("/proc/self/task")), set(sys.modules)
sys.modules["splitbrain.harness.cli"].call(sys.argv[1:])
lazy = {"_sha2", "fnmatch", "glob"}  # newer versions of the standard library import these on first use
print(threads, *sorted(set(sys.modules) - before - lazy))
"""


@pytest.mark.integration
def test_a_starter_has_one_thread_and_all_modules_of_a_simulated_run(tmp_path):
    command = [sys.executable, "-c", _IMPORTS, "run", *SIM, "1", "--json", "--store", str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=True)
    assert done.stdout.splitlines()[-1] == "1"


@pytest.mark.parametrize(
    ("code", "left", "passes"),
    [(1, "history.jsonl", False), (0, "results.json", False), (0, "history.jsonl", True), (1, "job.json", True)],
    ids=["invalid on a full disk", "unreadable results", "valid on a full disk", "Python did not start"],
)
def test_the_gate_tolerates_no_crash_that_may_hide_a_violation(tmp_path, monkeypatch, rows, code, left, passes):
    program(monkeypatch, f"raise SystemExit({code})")
    (tmp_path / left).touch()
    assignment = Assignment(campaign="c", job="j", cell=CELL, seed=1, attempt=1, began=0.0, version="1.0")
    (row,) = run_all([Task(store=tmp_path, run=tmp_path, assignment=assignment, limits=AMPLE)], jobs=1)
    assert row.verdict == "crash"
    assert evaluate_gate([*rows.many(99), row], Gate()).passed is passes
